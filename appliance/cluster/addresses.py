"""Network addresses in the form `host:port`.

`split_address` accepts any host, because stored logs depend on it. Check new input with `reachable_address`.
"""

import re
from ipaddress import ip_address

_LABEL = r"(?!-)[A-Za-z0-9_-]{1,63}"
_HOST_NAME = rf"(?=.{{1,254}}$)({_LABEL}\.)*(?![0-9]+\.?$){_LABEL}\.?"
"""The last label is not a number: the resolver would read a mistyped `10.0.1` as 10.0.0.1."""


def is_host(host: str) -> bool:
    """Return whether this is a host name or an IP address. Neither needs quoting in a configuration file."""
    try:
        ip_address(host)
    except ValueError:
        return re.fullmatch(_HOST_NAME, host) is not None
    return re.fullmatch(r"[A-Za-z0-9_.-]*", host.partition("%")[2]) is not None  # Python allows any IPv6 zone


def is_reachable(host: str) -> bool:
    try:
        address = ip_address(host)
    except ValueError:
        return is_host(host)
    return is_host(host) and not (address.is_unspecified or address.is_multicast or host == "255.255.255.255")


def reachable_address(address: str) -> tuple[str, int]:
    """Split an address to which other hosts will connect. Raises ValueError."""
    host, port = split_address(address)
    if not address.isascii() or not is_reachable(host):
        raise ValueError(f"{address!r} is not the name or IP address of one host; write for example 10.0.0.11:{port}")
    return host, port


def split_address(address: str, lowest_port: int = 1) -> tuple[str, int]:
    """Split `host:port` or `[::1]:port`, dropping the IPv6 brackets. Raises ValueError."""
    host, colon, port = address.rpartition(":")
    if not host or not colon or not port.isdecimal() or not lowest_port <= int(port) < 65536:
        raise ValueError(f"{address!r} is not host:port; write for example 10.0.0.11:7400")
    if host.startswith("[") and host.endswith("]"):
        return host[1:-1], int(port)
    if ":" in host:
        raise ValueError(f"{address!r} has an IPv6 host without brackets; write [{host}]:{port}")
    return host, int(port)


def join_address(host: str, port: int) -> str:
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def parse_address(address: str) -> tuple[str, int] | None:
    """Return None instead of raising, for example for the empty PostgreSQL address of a witness."""
    try:
        return split_address(address, lowest_port=0)  # A listener with port 0 lets the kernel choose.
    except ValueError:
        return None


def is_loopback(address: str) -> bool:
    """Return whether `host:port` is on a loopback interface. No name is resolved, so only `localhost` counts."""
    host, _ = parse_address(address) or ("", 0)
    try:
        return ip_address(host).is_loopback
    except ValueError:
        return host.lower() == "localhost"
