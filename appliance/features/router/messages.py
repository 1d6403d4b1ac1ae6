"""Router protocol 1: `LINK` and the protocol's name in clear text, then TLS 1.3, then one JSON message per line.

Unknown fields and unknown messages are ignored, so routers and members can be upgraded in any order.
"""

import json
from collections.abc import Mapping
from dataclasses import field

from appliance.cluster.json_values import from_json, to_json
from appliance.frozen import frozen
from appliance.node.routing.sessions import Sessions

PROTOCOL = "router-protocol1"
HEARTBEAT_S = 0.5
REPORT_S = 2.0
SILENCE_S = 5.0


@frozen
class Place:
    raft: str
    postgres: str = ""
    zone: str = ""


@frozen
class Site:
    ca: str
    """verifies its PostgreSQL servers"""
    members: Mapping[str, Place]
    own_ca: str = ""
    """set if `ca` also has the CAs of tls.server_ca, which must not vouch for a member"""

    @property
    def member_ca(self) -> str:
        return self.own_ca or self.ca


@frozen
class Directory:
    """What changes rarely. A router stores it."""

    sites: Mapping[str, Site]
    """by cluster name"""
    verifiers: Mapping[str, str] | None = field(default=None, repr=False)
    """None: unknown"""
    settings: str = ""
    """changes with the settings that PgBouncer caches"""


@frozen
class View:
    """What one member knows now. It is sent on each change, and as a heartbeat."""

    current: bool = False
    """it has a reason to believe that this is up to date"""
    term: int = 0
    site: str = ""
    """the cluster that owns this site term"""
    order: tuple[int, ...] = ()
    """the quorum recovery and the epoch"""
    elected: bool = False
    """it is the elected primary or standby leader"""
    primary: str = ""
    """the address that accepts writes; empty: none, or it is suspected"""
    refuses_writes: bool = False
    stale_s: int | None = None
    """None: it serves no reads as a standby"""
    drain: int = 0
    """it is about to stop, and waits for this number in a Status"""
    drain_timeout_s: float = 3.0
    """the cluster's, which also applies to a router's own stop"""
    progresses: bool = False
    """the shutdown, start or promotion of the primary advances"""
    longer_s: float = 0.0
    """extends a pause, in a major upgrade"""
    hung: bool = False
    """its PostgreSQL has not answered for long"""
    unreachable: tuple[str, ...] = ()
    connections: int = 0
    """an equal share of max_connections, for the routers and members that know no Grant"""
    grants: bool = False
    """it answers a Status with a Grant"""
    sessions: Sessions | None = Sessions()
    """what its own PostgreSQL offers; None: not known yet"""
    lacks_module: bool = False
    """set only by a member of 0.6.0: it lacks the module, although `sessions` claims one"""
    needs_primary: bool = False
    """false in a standby cluster, whose write ports lead to the standby leader"""


@frozen
class Usage:
    """The server connections of one of a router's PgBouncers."""

    open: int = 0
    wanted: int = 0
    limit: int = 0
    """the grant that is in force"""
    on_standby: bool = False
    """they lead to the member that gets this; otherwise to the primary"""
    pinned: int = 0
    """those of `open` and `wanted` that pinned clients keep"""


@frozen
class Grant:
    """The server connections that a router may have, by endpoint. It is sent on each change."""

    connections: Mapping[str, int]
    return_idle: tuple[str, ...] = ()
    """the endpoints whose unused connections another router waits for"""


@frozen
class Pinned:
    """The pinned backends of the token's roles on this member. It is sent on each change."""

    pids: frozenset[int] = frozenset()


@frozen
class Refusal:
    reason: str
    revoked: bool = False


@frozen
class Hello:
    token: str
    secret: str = field(repr=False)
    instance: str
    name: str
    reports_usage: bool = False


@frozen
class Status:
    drained: int = 0
    state: str = "starting"
    """starting, routing, holding, refused or stopped"""
    primary: str = ""
    clients: int = 0
    waiting: int = 0
    version: str = ""
    pgbouncer: str = ""
    problem: str = ""
    unprotected: str = "the router has not reported it"
    """why its pooled ports pass session state between clients; empty if they do not"""
    usage: Mapping[str, Usage] = field(default_factory=dict)
    """by endpoint, without the reads that go to another standby"""
    abandoned: tuple[int, ...] = ()
    """backends of the member that gets this, which it is to close between two transactions"""
    client_sslmode: str = ""
    """its PgBouncers' client_tls_sslmode; empty: unknown"""
    pinned: int | None = None
    pgbouncer_update: str = "unknown"
    """a value of `pgbouncer_updates.Update`"""
    not_pooled: str = ""
    """why its pooled ports give each client its own server connection"""
    blocked: bool = False
    """one of its ports does not serve its clients; `problem` says why"""
    pgbouncer_patched: bool = False
    """the result of `pgbouncer_updates.is_patched`"""


@frozen
class AskRouters:
    """Between members. The answer is a JSON list of RouterView."""

    invitation: bool = False
    """asks for the Directory of a new token instead"""


@frozen
class RouterView:
    name: str
    token: str
    address: str
    state: str
    """starting, routing, holding, refused or lost"""
    primary: str
    clients: int
    waiting: int
    version: str
    pgbouncer: str
    problem: str
    unprotected: str = "the member has not reported it"
    """why its pooled ports pass session state between clients; empty if they do not"""
    client_sslmode: str = ""
    """its PgBouncers' client_tls_sslmode; empty: unknown"""
    pinned: int | None = None
    """its clients that have been pinned for a few seconds"""
    pgbouncer_update: str = "unknown"
    """restart: its program file was replaced; offered: apt has an update; none: apt has none; or unknown"""
    not_pooled: str = ""
    """why its pooled ports give each client its own server connection; empty if they pool by transaction"""
    pgbouncer_patched: bool = False
    """the distribution has fixed CVE-2026-145683 in its PgBouncer"""


_KINDS: Mapping[str, type] = {kind.__name__: kind for kind in (Directory, View, Grant, Pinned, Refusal, Hello, Status)}


def encode(message: object) -> bytes:
    return json.dumps([type(message).__name__, to_json(message)], separators=(",", ":")).encode() + b"\n"


class Reader:
    def __init__(self, limit_bytes: int) -> None:
        self._rest, self._limit_bytes = b"", limit_bytes

    def feed(self, data: bytes) -> list[object]:
        """Return the messages that the result of a `recv` completes. Raises ConnectionError."""
        if not data:
            raise ConnectionResetError("the connection was closed")
        if len(self._rest) + len(data) > self._limit_bytes:
            raise ConnectionError("a message is too long")
        *lines, self._rest = (self._rest + data).split(b"\n")
        try:
            return [from_json(_KINDS[kind], body) for kind, body in map(json.loads, lines) if kind in _KINDS]
        except (ValueError, TypeError, OverflowError, RecursionError):
            raise ConnectionError("a message is unreadable") from None
