"""How clients that know one address reach the right member: virtual IPs, and the PgBouncer of this host.

No safety rule rests on any of it: who reaches a primary of the past gets no commit acknowledged (R4, R9).
"""
