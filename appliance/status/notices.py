"""Findings that `status` and `doctor` show without changing the health status or an exit code."""

from collections.abc import Iterator
from ipaddress import ip_address

from appliance.cluster.addresses import parse_address
from appliance.status.current import CurrentStatus
from appliance.status.server_certificates import server_certificate_notices
from appliance.status.snapshot import Finding


def notices(present: CurrentStatus) -> Iterator[Finding]:
    yield from server_certificate_notices(present)
    addresses = {name: member.raft for name, member in present.state.members.items()}
    addresses |= {name: peer.address for name, peer in present.published.raft.members.items()}
    reports = {name: seen.report for name in addresses if (seen := present.report(name)) is not None}
    plain = sorted(name for name, report in reports.items() if report.certificate is None)
    if plain and not all(map(is_loopback, addresses.values())):
        message = (
            f"Raft traffic of {', '.join(plain)} is unencrypted and unauthenticated:"
            " any host that reaches the Raft port can take over the cluster"
        )
        hint = "enable TLS member by member (docs/how-to/tls-and-passwords.md); until then, firewall the Raft port"
        yield Finding("raft.unencrypted", "advice", "", message, hint)


def is_loopback(address: str) -> bool:
    """Return whether `host:port` is on a loopback interface. No name is resolved, so only `localhost` counts."""
    host, _ = parse_address(address) or ("", 0)
    try:
        return ip_address(host).is_loopback
    except ValueError:
        return host.lower() == "localhost"
