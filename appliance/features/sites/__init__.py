"""Two linked sites: site switchover, forced promotion, and automatic failover with an arbiter (R25, R26)."""
