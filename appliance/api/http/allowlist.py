"""`http.allowlist`: the addresses from which changes are accepted over TCP, like Patroni's `restapi.allowlist`.

Host names are resolved in separate threads, so a slow DNS server delays only the changes that depend on it.
"""

import asyncio
import socket
import time
from collections.abc import Iterable
from contextlib import suppress
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network, ip_address, ip_network
from threading import Thread
from urllib.parse import urlsplit

from appliance.cluster.addresses import parse_address
from appliance.cluster.values import Member

RESOLVE_LIMIT_S = 2.0
RESOLVE_AGAIN_S = 30.0
_POLL_S = 0.01


class _Name:
    """A host name and its last known addresses, which stay in use while DNS is unavailable."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._thread: Thread | None = None
        self._due_s = 0.0
        self.addresses: frozenset[IPv4Address | IPv6Address] = frozenset()

    @property
    def resolving(self) -> bool:
        return self._thread is not None and self._thread.is_alive()

    def refresh(self) -> None:
        if not self.resolving and time.monotonic() >= self._due_s:
            # A daemon thread, because the event loop's executor would make the process wait for DNS at exit.
            self._thread = Thread(target=self._resolve, name="api-resolver", daemon=True)
            self._thread.start()

    def _resolve(self) -> None:
        try:
            found = socket.getaddrinfo(self._name, None, type=socket.SOCK_STREAM)
        except (OSError, UnicodeError) as error:
            if getattr(error, "errno", None) == socket.EAI_NONAME:
                self.addresses = frozenset()
            return
        self.addresses = frozenset(_address(str(entry[4][0])) for entry in found)
        self._due_s = time.monotonic() + RESOLVE_AGAIN_S


class Allowlist:
    """Use it only on the API's event loop."""

    def __init__(self, entries: tuple[str, ...], *, include_members: bool) -> None:
        self._entries = entries
        self._include_members = include_members
        self._names: dict[str, _Name] = {}

    async def admits(self, client: str, members: Iterable[Member]) -> bool:
        if not (self._entries or self._include_members):
            return True
        hosts = {*self._entries, *(_hosts(members) if self._include_members else ())}
        address, networks = _address(client), {host: _network(host) for host in hosts}
        if any(network is not None and address in network for network in networks.values()):
            return True
        self._names = {host: self._names.get(host) or _Name(host) for host in hosts if networks[host] is None}
        return await _resolves_to(address, tuple(self._names.values()))


async def _resolves_to(address: IPv4Address | IPv6Address, names: tuple[_Name, ...]) -> bool:
    for name in names:
        name.refresh()
    until_s = time.monotonic() + RESOLVE_LIMIT_S
    while any(name.resolving for name in names) and time.monotonic() < until_s:
        if any(not name.resolving and address in name.addresses for name in names):
            return True
        await asyncio.sleep(_POLL_S)
    return any(address in name.addresses for name in names)


def _hosts(members: Iterable[Member]) -> set[str]:
    hosts = set[str]()
    for member in members:
        with suppress(ValueError):
            hosts.add(urlsplit(member.api_url).hostname or "")
        hosts.add((parse_address(member.raft) or ("", 0))[0])
    return hosts - {""}


def _address(text: str) -> IPv4Address | IPv6Address:
    """Parse an address. A socket that listens on `[::]` reports IPv4 clients as `::ffff:10.0.0.1`."""
    address = ip_address(text.partition("%")[0])
    return (address.ipv4_mapped or address) if isinstance(address, IPv6Address) else address


def _network(host: str) -> IPv4Network | IPv6Network | None:
    """Parse an address or a network. Return None for a host name."""
    try:
        return ip_network(host, strict=False)
    except ValueError:
        return None
