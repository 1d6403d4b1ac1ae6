"""A member's side of the routers: admit them, send them its view, and let them drain before a planned stop."""

import json
import math
import socket
import ssl
import time
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, closing, suppress
from hmac import compare_digest

from appliance.cluster import router_tokens
from appliance.cluster.commands import SetRouterToken
from appliance.cluster.joint.roles import drains
from appliance.cluster.json_values import to_json
from appliance.cluster.records import Order, RouterToken
from appliance.cluster.state import ClusterState
from appliance.features.link.token import digest
from appliance.features.router import messages
from appliance.features.router.budget import Budget, SessionCount, plausible
from appliance.features.router.hub import MOST_ROUTERS, RECORD_BYTES, Hub, Peer
from appliance.features.router.messages import (
    HEARTBEAT_S,
    AskRouters,
    Directory,
    Hello,
    Pinned,
    Refusal,
    RouterView,
    encode,
)
from appliance.features.router.rules.routing import ENDPOINTS
from appliance.features.router.rules.shares import floor_of
from appliance.features.router.view import sites_of, view_of
from appliance.frozen import replace
from appliance.ha.model.reports import Report, RoutersSeen
from appliance.node.features.majority_clock import MajorityClock
from appliance.node.features.service import IsCurrent, Job, Node, Runtime, Service
from appliance.node.routing.control import PAUSE_TAKES_S
from appliance.node.routing.drain import close_backends
from appliance.node.routing.logins import read_settings_digest, read_verifiers
from appliance.node.routing.targets import drain_timeout_s, planned_stop, stop_reason
from appliance.node.runtime.clock import boottime_s, wall_time
from appliance.postgres.client.monitor import Monitor
from appliance.postgres.client.session_clients import read_pinned_pids
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.files import read_text
from appliance.status.current import CurrentStatus
from appliance.status.snapshot import NodeSnapshot

_ROLES_S = 2.0
_GRANT_S = 0.1
_EXPIRY_S = 5.0
_INVITE = "run `appliance router invite --user ROLE`"
_RECONNECT_S = 1.0
"""Routers connect to a new node process within this time."""
_BUDGET = """
SELECT sum(setting::int * CASE name WHEN 'max_connections' THEN 0.8 ELSE -1 END)::int
FROM unnest('{max_connections,superuser_reserved_connections,reserved_connections}'::text[]) name,
  current_setting(name, true) setting
"""
_SESSIONS = """
SELECT count(*) FILTER (WHERE usename IN (SELECT json_array_elements_text($1::json))), count(*),
  current_setting('max_connections')
FROM pg_stat_activity WHERE backend_type = 'client backend'
"""
_BACKENDS_OF_ROLES = """
SELECT pid FROM pg_stat_activity
WHERE pid::text IN (SELECT json_array_elements_text($1::json))
  AND usename IN (SELECT json_array_elements_text($2::json))
"""


class RouterService(Service):
    def __init__(self, node: Node, runtime: Runtime) -> None:
        super().__init__(node, runtime)
        self._hub, self._began_s = Hub(), boottime_s()
        self._monitor = Monitor(node.config.postgresql.socket_dir, node.config.postgresql.port)
        self._verifiers: Mapping[str, str] | None = None
        self._settings = ""
        self._server_ca = self._read_server_ca()
        self._budget = Budget()
        self._pinned: Mapping[str, Pinned] = {}
        """by token; empty until PostgreSQL has answered"""
        self._clock = MajorityClock()
        self._share = 0
        self._granted_s = 0.0
        self._granted_for: object = None
        self._directories: tuple[object, dict[str, bytes]] = (None, {})
        self._summary = RoutersSeen()
        self._drain = self._drained = 0
        """the number of the running drain, and of the last one that all routers have confirmed"""
        self._drain_reason: object = None
        self._drain_began_s = self._stop_asked_s = 0.0
        self._abandoned: frozenset[int] = frozenset()

    def observe(self, snapshot: NodeSnapshot) -> None:
        state = snapshot.state
        if state.primary == snapshot.node and (drains(state) or state.catches_up):
            self.delays_stop(state)
        elif self._drain_reason is not None:
            if self._drain_reason != planned_stop(state):
                self._drain, self._drain_reason = 0, None
        elif not snapshot.report.ending and boottime_s() - self._stop_asked_s > _ROLES_S:
            self._drain = 0

    def plan(self, snapshot: NodeSnapshot) -> Iterator[Job]:
        if self._hub.peers or _valid(snapshot.state):
            self._hub.wake()
            yield Job("hub", self._serve, math.inf, autonomous=True)
            if snapshot.report.running:
                yield Job("roles", self._read_roles, 30.0)
                yield Job("abandoned", self._close_abandoned, 30.0)
            if any(terms.expires_unix_s is not None for terms in snapshot.state.router_token_terms.values()):
                yield Job("expiry", self._revoke_expired, 30.0)

    def delays_stop(self, state: ClusterState) -> bool:
        """Delay only planned work. The stop of a standby may be needed for an election."""
        snapshot, now_s, is_primary = self.runtime.snapshot, boottime_s(), state.primary == self.node.config.name
        reason = planned_stop(state) if is_primary else None
        if snapshot is None or not _valid(state):
            return False
        if stop_reason(state, snapshot.node, ending=snapshot.report.ending) is None:
            return False
        if not self._drain or (reason is not None and reason != self._drain_reason):
            self._drain, self._drain_reason, self._drain_began_s = int(now_s * 1000) + 1, reason, now_s
            self._hub.wake()
        self._stop_asked_s = now_s
        limit_s = PAUSE_TAKES_S + drain_timeout_s(state, self.node.config.pgbouncer)
        return self._drained != self._drain and now_s - self._drain_began_s < limit_s

    def amend(self, report: Report) -> Report:
        return replace(report, routers=self._summary)

    def answer(self, _peer: str, question: AskRouters) -> bytes:
        if question.invitation:
            return encode(self._directory(self.node.cluster.view().state, None))
        described = map(_describe, self._hub.peers.values())
        return json.dumps([to_json(each) for each in described]).encode()

    def accept(self, plain: socket.socket) -> None:
        """Authenticate a router, on the connection's own thread. Raises OSError."""
        tls, context = self.node.config.tls, ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        assert tls is not None
        context.minimum_version, context.num_tickets = ssl.TLSVersion.TLSv1_3, 0
        context.load_cert_chain(tls.cert, tls.key, password="")
        plain.settimeout(messages.SILENCE_S)
        with ExitStack() as stack:
            secured = stack.enter_context(context.wrap_socket(plain, server_side=True))
            hello = next(iter(messages.Reader(RECORD_BYTES).feed(secured.recv(RECORD_BYTES))), None)
            if not isinstance(hello, Hello):
                raise ConnectionError("a router has sent no token")
            if (refusal := self._refusal(hello)) is not None:
                secured.sendall(encode(refusal))
                raise ConnectionError(f"router at {secured.getpeername()[0]}: {refusal.reason}")
            self._hub.add(Peer(replace(hello, secret=""), secured.getpeername()[0], secured, boottime_s()))
            stack.pop_all()

    def _refusal(self, hello: Hello) -> Refusal | None:
        state = self.node.cluster.view().state
        token = next((each for each in state.router_tokens if each.id == hello.token), None)
        if token is None or not compare_digest(token.digest, digest(hello.secret)):
            return Refusal(f"the token is unknown; {_INVITE}")
        if token.revoked:
            return Refusal(f"router token {token.name} is revoked or has expired; {_INVITE}", True)
        if router_tokens.has_expired(state, token, time.time()):  # one member's clock must not end a router
            return Refusal(f"router token {token.name} has expired; {_INVITE}")
        if len(self._hub.peers) >= MOST_ROUTERS and (hello.token, hello.instance) not in self._hub.peers:
            return Refusal(f"the limit of {MOST_ROUTERS} routers is reached")
        return None

    def _read_server_ca(self) -> str:
        served = self.node.config.server_tls
        return "" if served is None or served.linked_ca is None else read_text(served.ca) or ""

    def _read_roles(self, _: IsCurrent) -> float:
        self._server_ca = self._read_server_ca()
        with suppress(PostgresError):
            self._budget.total = max(1, int(self._monitor.execute(_BUDGET)[0][0] or 0))
            verifiers = read_verifiers(self._monitor, self.node.cluster.view().state.system_identifier)
            self._settings, self._verifiers = read_settings_digest(self._monitor), verifiers
            self._count_sessions()
            self._read_pinned()
        return _ROLES_S / 2 if self._summary.lost else _ROLES_S

    def _read_pinned(self) -> None:
        snapshot = self.runtime.snapshot
        module = None if snapshot is None else snapshot.report.session_module
        if module is None or not self._hub.peers:
            return
        by_role = read_pinned_pids(self._monitor) if module.pins else {}
        self._pinned = {
            key: Pinned(frozenset(pid for role in token.roles for pid in by_role.get(role, ())))
            for key, token in _valid(self.node.cluster.view().state).items()
        }

    def _count_sessions(self) -> None:
        if not (peers := list(self._hub.peers.values())):
            return
        roles = {role for token in _valid(self.node.cluster.view().state).values() for role in token.roles}
        (row,) = self._monitor.execute(_SESSIONS, [json.dumps(sorted(roles))])
        of_roles, of_all, most = (int(each or 0) for each in row)
        snapshot = self.runtime.snapshot
        is_standby = snapshot is not None and snapshot.state.leader != snapshot.node
        self._budget.measure(peers, SessionCount(of_roles, of_all, most), is_standby=is_standby)

    def _close_abandoned(self, _: IsCurrent) -> float | None:
        """Close the backends that routers have named. A router is not trusted, so they must be of its own roles."""
        tokens, section = _valid(self.node.cluster.view().state), self.node.config.postgresql
        peers = [peer for peer in self._hub.peers.values() if peer.socket is not None and peer.status.abandoned]
        if not peers:
            return None
        with suppress(PostgresError), closing(Monitor(section.socket_dir, section.port)) as monitor:
            for peer in peers:
                roles = tokens[peer.hello.token].roles if peer.hello.token in tokens else ()
                found = monitor.execute(
                    _BACKENDS_OF_ROLES, [json.dumps(peer.status.abandoned), json.dumps(list(roles))]
                )
                close_backends(monitor, (int(pid or 0) for (pid,) in found))
        return _ROLES_S

    def _notice_abandoned(self, connected: list[Peer]) -> None:
        before = self._abandoned
        self._abandoned = frozenset(pid for peer in connected for pid in peer.status.abandoned)
        if not self._abandoned <= before:
            self.runtime.run_soon("abandoned")

    def _revoke_expired(self, _: IsCurrent) -> float:
        """A revocation stops the routers, and also reaches a linked site that does not know the expiry."""
        view, snapshot = self.node.cluster.view(), self.runtime.snapshot
        now_s = None if snapshot is None else self._clock.now_s(snapshot)
        if now_s is None or not view.is_leader:
            return _EXPIRY_S
        for token in _valid(view.state).values():
            if router_tokens.has_expired(view.state, token, now_s):
                order = Order(self.node.config.name, "it has expired", wall_time())
                self.node.cluster.propose(SetRouterToken(replace(token, revoked=True), order), _EXPIRY_S)
        return _EXPIRY_S

    def _serve(self, is_current: IsCurrent) -> float:
        beat_s, own = 0.0, messages.View()
        while is_current() and self.runtime.snapshot is not None:
            self._hub.receive(beat_s - boottime_s())
            drain, now_s = self._drain, boottime_s()
            status = CurrentStatus.at(self.runtime.snapshot, now_s)
            if beats := now_s >= beat_s:
                beat_s = now_s + HEARTBEAT_S
                self._share = self._budget.equal_share(list(self._hub.peers.values()))
                self._review(_valid(self.node.cluster.view().state))
            peers = [peer for peer in self._hub.peers.values() if peer.socket is not None]
            own = view_of(status, drain, self._share, own)
            view, directories = encode(own), self._encoded_directories(status.state)
            for peer in peers:
                directory = directories.get(peer.hello.token, b"")
                if beats or peer.view != view or peer.directory != directory:
                    self._hub.send(peer, directory * (peer.directory != directory) + view)
                    peer.view, peer.directory = view, directory
            if beats:
                self._send_pinned(peers)
            self._grant(peers, now_s, always=beats)
            self._notice_abandoned(peers)
            is_due = drain not in {0, self._drained} and now_s - self._began_s > _RECONNECT_S
            # A router that has just disconnected may be restarting.
            awaited = (peer for peer in self._hub.peers.values() if now_s - peer.heard_s < messages.SILENCE_S)
            if is_due and all(peer.status.drained == drain for peer in awaited):
                self._drained = drain
                self.node.wake()
        return HEARTBEAT_S

    def _send_pinned(self, connected: list[Peer]) -> None:
        for peer in connected:
            if (pinned := self._pinned.get(peer.hello.token)) is not None and pinned != peer.pinned:
                peer.pinned = pinned
                self._hub.send(peer, encode(pinned))

    def _grant(self, connected: list[Peer], now_s: float, *, always: bool) -> None:
        knows_all_routers = now_s - self._began_s > 2 * _RECONNECT_S
        if not (self._budget.total and knows_all_routers and (always or now_s - self._granted_s > _GRANT_S)):
            return
        usage = [peer.status.usage for peer in connected]
        if usage == self._granted_for and not always:
            return
        self._granted_s = now_s
        self._granted_for = usage
        grants = self._budget.grant(list(self._hub.peers.values()))
        for peer in connected:
            if (grant := grants.get(peer.key)) is not None and grant != peer.grant:
                peer.grant = grant
                self._hub.send(peer, encode(grant))

    def _review(self, tokens: Mapping[str, RouterToken]) -> None:
        self._hub.expire(lambda peer: peer.hello.token in tokens)
        peers = self._hub.peers.values()
        connected = [peer.status for peer in peers if peer.socket is not None]
        roles = sum(len(tokens[peer.hello.token].roles) for peer in peers if peer.socket is not None)
        self._summary = RoutersSeen(
            connected=len(connected),
            lost=len(peers) - len(connected),
            failing=sum(bool(status.problem) for status in connected),
            clients=sum(plausible(status.clients) for status in connected),
            waiting=sum(plausible(status.waiting) for status in connected),
            over_budget=0 < self._budget.total < roles * sum(map(floor_of, ENDPOINTS)),
            unprotected=sum(bool(status.unprotected) for status in connected if status.state != "starting"),
            blocked=sum(status.blocked for status in connected),
            not_pooled=sum(bool(status.not_pooled) for status in connected),
        )

    def _encoded_directories(self, state: ClusterState) -> Mapping[str, bytes]:
        snapshot = self.runtime.snapshot
        loaded = snapshot and snapshot.report.config_version
        inputs = state, self._verifiers, self._settings, self.node.site_lease.authorities(), loaded, self._server_ca
        if inputs != self._directories[0]:
            self._directories = (
                inputs,
                {key: encode(self._directory(state, each)) for key, each in _valid(state).items()},
            )
        return self._directories[1]

    def _directory(self, state: ClusterState, token: RouterToken | None) -> Directory:
        """Without a token, name the roles that one may have, but give no verifiers."""
        own, known, snapshot = self.node.site_lease.authorities(), self._verifiers, self.runtime.snapshot
        if token is None:
            known = self._usable_roles()
        elif known is not None:
            known = {role: known[role] for role in token.roles if role in known}
        loaded = (snapshot and snapshot.report.config_version) or state.config.version
        sites = sites_of(state, self.node.config.cluster, own.pem) if own is not None else {}
        if token is not None and self._server_ca:
            sites = {name: replace(site, ca=site.ca + self._server_ca, own_ca=site.ca) for name, site in sites.items()}
        return Directory(sites, known, f"{self._settings} {loaded}")

    def _usable_roles(self) -> Mapping[str, str] | None:
        section = self.node.config.postgresql
        with suppress(PostgresError), closing(Monitor(section.socket_dir, section.port)) as monitor:
            return {role: "" for role, verifier in read_verifiers(monitor).items() if verifier.startswith("SCRAM-")}
        return None


def _valid(state: ClusterState) -> dict[str, RouterToken]:
    return {token.id: token for token in state.router_tokens if not token.revoked}


def _describe(peer: Peer) -> RouterView:
    """A router is not trusted, so limit what it has sent."""

    def text(sent: str, length: int = 80) -> str:
        return "".join(each if each.isprintable() else "?" for each in sent[:length])

    status = peer.status
    return RouterView(
        name=text(peer.hello.name),
        token=peer.hello.token,
        address=peer.address,
        state="lost" if peer.socket is None else text(status.state),
        primary=text(status.primary),
        clients=plausible(status.clients),
        waiting=plausible(status.waiting),
        version=text(status.version),
        pgbouncer=text(status.pgbouncer),
        problem=text(status.problem, 300),
        unprotected=text(status.unprotected, 300),
        client_sslmode=text(status.client_sslmode),
        pinned=None if status.pinned is None else plausible(status.pinned),
        pgbouncer_update=text(status.pgbouncer_update),
        pgbouncer_patched=status.pgbouncer_patched is True,
        not_pooled=text(status.not_pooled, 300),
    )
