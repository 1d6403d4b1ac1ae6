"""Parse `host:port` addresses (IPv6 hosts in brackets) and set up TCP sockets."""

from __future__ import annotations

import contextlib
import errno
import os
import re
import socket
import struct

from raft.errors import ListenError, ReplicaError

_LIMIT = 255
"""Maximum length of a member's address, in characters."""
_ADDRESS = re.compile(
    r"(?:(?P<host>[A-Za-z0-9._*-]*)|\[(?P<inner>[0-9A-Fa-f:.]+(?:%[A-Za-z0-9._-]+)?)\]):(?P<port>[0-9]{1,5})"
)
"""Printable characters only: addresses also come from other members, and end up in logs and certificates."""
_TCP_THIN_LINEAR_TIMEOUTS = 16
"""Delays the doubling of the retransmission timeout: https://docs.kernel.org/networking/tcp-thin.html"""
_TCP_INFO = struct.Struct("=100xI112xI")
"""tcpi_total_retrans and tcpi_dsack_dups of struct tcp_info in linux/tcp.h"""


def parse(address: str) -> tuple[str, int]:
    """Return the host, without IPv6 brackets, and the port."""
    found = _ADDRESS.fullmatch(address) if len(address) <= _LIMIT else None
    if found is None or not 0 < int(found["port"]) < 65536:
        raise ReplicaError(f"{address!r:.300} is not a valid address: use host:port, with an IPv6 host in brackets")
    return found["inner"] or found["host"] or "", int(found["port"])


def listener(address: str) -> socket.socket:
    """Open a listening socket. An empty host or `*` means all IPv4 and IPv6 addresses."""
    host, port = parse(address)
    try:
        if host in {"", "*"}:
            if socket.has_dualstack_ipv6():
                return socket.create_server(("", port), family=socket.AF_INET6, dualstack_ipv6=True)
            return socket.create_server(("", port))
        family, *_, place = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)[0]
        return socket.create_server(place, family=family)  # `place` includes the IPv6 zone, if any
    except OSError as error:
        raise ListenError(f"cannot listen on {address}: {reason(error)}; {_remedy(error)}") from error


def reason(error: Exception) -> str:
    """Describe an error without the errno and the address that Python adds."""
    if not isinstance(error, OSError) or error.errno is None:
        return str(error)
    return os.strerror(error.errno) if error.errno > 0 else error.strerror or str(error)


def _remedy(error: OSError) -> str:
    match error.errno:
        case errno.EADDRINUSE:
            return "stop the process that uses the port, or choose another port"
        case errno.EACCES:
            return "choose a port above 1023"
        case _:
            return "use an address of this host, or 0.0.0.0 for all addresses"


def tune(connection: socket.socket, silence_s: float) -> None:
    """Disable Nagle's algorithm, and make the kernel drop a peer that acknowledges nothing for `silence_s`."""
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, 1)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, 1)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPCNT, max(1, int(silence_s)))
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, int(silence_s * 1000))
    with contextlib.suppress(OSError):  # an emulated kernel may lack it
        connection.setsockopt(socket.IPPROTO_TCP, _TCP_THIN_LINEAR_TIMEOUTS, 1)


def retransmitted(connection: socket.socket) -> int:
    """Count the packets that were sent again, without those that were only late. Return 0 if that is unknown."""
    try:
        resent, needless = _TCP_INFO.unpack(connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_INFO.size))
    except (OSError, struct.error):  # closed, or a kernel with fewer fields
        return 0
    return max(0, int(resent - needless))


def shut(connection: socket.socket) -> None:
    """Shut down both directions, which wakes any thread that is blocked on the socket."""
    with contextlib.suppress(OSError):  # already disconnected
        connection.shutdown(socket.SHUT_RDWR)
