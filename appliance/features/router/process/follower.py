"""Turn the members' views into the routes of the PgBouncers, and confirm a drain once these are in force."""

import socket
import time
import zlib
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path

from appliance import __version__
from appliance.features.router.messages import Directory, Hello, Status, Usage, View
from appliance.features.router.process.channel import Channel
from appliance.features.router.process.config import Route
from appliance.features.router.process.endpoint import Endpoint
from appliance.features.router.process.store import Options, Stored, log
from appliance.features.router.process.updates import UpdateWatch
from appliance.features.router.rules import offers, routing
from appliance.features.router.rules.pause import Pause
from appliance.features.router.rules.routing import READS, SESSIONS, WRITES, Heard
from appliance.features.router.token import why_outdated
from appliance.frozen import replace
from appliance.node.routing.control import MOST_BACKENDS
from appliance.node.routing.sessions import Sessions
from appliance.postgres.util.files import read_text

_SETTLE_S = 10.0
_UNFIT_S = 5.0
"""A pinned reader stays on an unfit standby for this long. Every standby is unfit for a moment in an election."""


class Follower:
    def __init__(
        self, options: Options, stored: Stored, endpoints: Sequence[Endpoint], on_change: Callable[[], None]
    ) -> None:
        self._options, self.stored, self._endpoints, self._on_change = options, stored, endpoints, on_change
        name, machine = f"{socket.gethostname()}:{options.port}", read_text(Path("/etc/machine-id"))
        place = zlib.crc32(ascii((name, machine, options.directory)).encode())  # the directory may be a copy
        self._hello = Hello(
            stored.token.id, stored.token.secret, f"{stored.instance}{place:x}", name, reports_usage=True
        )
        self.channels: dict[tuple[str, str], Channel] = {}
        self._pause = Pause(options.pause_timeout_s)
        self._updates = UpdateWatch()
        self._reader = ""
        self._has_heard = False
        self._outdated: tuple[object, str] = (None, "")
        self._sessions = {stored.primary: stored.sessions}
        """by server: what it offered when that was last known"""
        self._cluster_offer: Sessions | None = None
        self._pinned: dict[str, frozenset[int]] = {}
        self._began_s = self._elected_s = self._small_share_s = time.monotonic()
        self._unfit_since_s: dict[str, float] = {}
        self._stops_until_s = 0.0
        """the end of the pause for the router's own stop; 0 while it runs"""
        self._followed: Mapping[str, Route] = {}
        self.drain_timeout_s = View().drain_timeout_s
        self._logged: dict[str, str] = {}
        self.problem = ""

    def step(self) -> None:
        self._connect()
        now_s = time.monotonic()
        heard = [channel.heard(now_s) for channel in self.channels.values()]
        is_starting = now_s - self._began_s < routing.FRESH_S and not self._stops_until_s
        if is_starting and any(channel.problem for channel in self.channels.values()):
            return  # running PgBouncers keep their routes until the members have had time to answer
        if (home := routing.primary_site(heard, self.stored.home)) in self.stored.directory.sites:
            self.stored = replace(self.stored, home=home)
        if (best := routing.best_informed(heard, self.stored.home)) is not None:
            self._learn(best, heard, now_s)
            self.drain_timeout_s = best.view.drain_timeout_s
        self._learn_sessions(best)
        draining = frozenset(each.place.postgres for each in heard if each.view.drain and each.age_s <= routing.FRESH_S)
        view = best.view if best is not None else None
        self._pause.observe(replace(view or View(), primary="") if self.stored.primary in draining else view, now_s)
        if self.stored.directory.verifiers is not None and self.stored.primary:
            self._followed = routes = self._routes(heard, draining, now_s)
            for endpoint in self._endpoints:
                endpoint.follow(routes[endpoint.name])
            self._report(heard, routes)

    def prepare_stop(self) -> None:
        """From the next step on, hold new transactions, and have the members close sessions and pinned clients."""
        self._stops_until_s = time.monotonic() + self.drain_timeout_s + _SETTLE_S

    def may_stop(self, endpoint: Endpoint) -> bool:
        """Return whether its PgBouncer has no transaction left, or cannot be drained."""
        route = self._followed.get(endpoint.name)
        return route is None or bool(endpoint.problem) or endpoint.has_applied(route)

    def _connect(self) -> None:
        before, self.channels = self.channels, {}
        for cluster, site in self.stored.directory.sites.items():
            for member, place in site.members.items():
                channel = before.pop((cluster, member), None)
                channel = channel or Channel(cluster, member, place, site.member_ca, self._hello, self._on_change)
                channel.place, channel.ca = place, site.member_ca
                self.channels[cluster, member] = channel
        for channel in before.values():
            channel.close()

    def _learn(self, best: Heard, heard: Sequence[Heard], now_s: float) -> None:
        stored, view, new = self.stored, best.view, self.channels[best.cluster, best.member].directory
        self._elected_s = now_s if view.elected else self._elected_s
        # A standby may have older passwords.
        is_reliable = view.elected or stored.directory.verifiers is None or now_s - self._elected_s > _SETTLE_S
        if new is not None and stored.home in new.sites and is_reliable:
            stored = replace(stored, directory=replace(self._roles(best, heard), sites=new.sites))
        if view.primary or not stored.primary:
            stored = replace(stored, primary=view.primary or best.place.postgres, needs_primary=view.needs_primary)
        if view.primary and is_reliable:
            stored = replace(stored, refuses_writes=view.refuses_writes)
        # The share grows only later, because a restarted member does not know all routers yet.
        shares = (each.view.connections for each in heard if each.current and each.cluster == stored.home)
        share = min(filter(None, shares), default=stored.connections)
        if share <= stored.connections or not stored.connections or now_s - self._small_share_s > _SETTLE_S:
            stored, self._small_share_s = replace(stored, connections=share), now_s
        self.stored = stored

    def _roles(self, best: Heard, heard: Sequence[Heard]) -> Directory:
        """Return the directory with the verifiers and settings to use. Any are better than none."""
        known = self.stored.directory
        source = best if known.verifiers is None else routing.password_source(heard, best, self._options.max_lag_s)
        offered = None if source is None else self.channels[source.cluster, source.member].directory
        return known if offered is None or offered.verifiers is None else offered

    def _learn_sessions(self, best: Heard | None) -> None:
        self._cluster_offer = None if best is None else offers.offer_in(best.view)
        for channel in self.channels.values():
            if not channel.problem and (offer := offers.offer_in(channel.view)) is not None:
                self._sessions[channel.place.postgres] = offer
            self._pinned[channel.place.postgres] = channel.pinned.pids
        self.stored = replace(self.stored, sessions=self._offer_of(self.stored.primary))

    def _offer_of(self, server: str) -> Sessions:
        return offers.for_server(self._sessions.get(server), self._cluster_offer, self.stored.sessions)

    def _routes(self, heard: Sequence[Heard], draining: frozenset[str], now_s: float) -> dict[str, Route]:
        stored, options = self.stored, self._options
        route = Route(
            server=stored.primary,
            ca="".join(site.ca for _, site in sorted(stored.directory.sites.items())),
            verifiers=stored.directory.verifiers or {},
            settings=stored.directory.settings,
            refuses_writes=stored.refuses_writes,
            needs_primary=stored.needs_primary,
            wait_s=self._pause.wait_s(now_s),
            paused_until_s=self._pause.until_s(now_s),
            draining=draining,
            lost=routing.lost(heard),
            drain_timeout_s=self.drain_timeout_s,
        )
        self._reader = routing.reader(
            heard, stored.home, self._reader, options.max_lag_s, options.zone, stored.instance
        )
        reads = replace(route, server=self._reader, on_standby=True, paused_until_s=0.0) if self._reader else route
        reads = replace(reads, abandons=self._unfit_for_reads(heard, now_s))
        routes = {WRITES: route, READS: reads, SESSIONS: route}
        if self._stops_until_s:
            servers = frozenset(filter(None, (stored.primary, *(each.place.postgres for each in heard))))
            routes = {
                name: replace(each, paused_until_s=self._stops_until_s, draining=servers, abandons=servers)
                for name, each in routes.items()
            }
        return {name: self._with_offer(name, each) for name, each in routes.items()}

    def _unfit_for_reads(self, heard: Sequence[Heard], now_s: float) -> frozenset[str]:
        unfit = routing.unfit_for_reads(heard, self.stored.home, self.stored.primary, self._options.max_lag_s)
        self._unfit_since_s = {address: self._unfit_since_s.get(address, now_s) for address in unfit}
        return frozenset(address for address, since_s in self._unfit_since_s.items() if now_s - since_s > _UNFIT_S)

    def _with_offer(self, name: str, route: Route) -> Route:
        """Add what the route's own server offers. Without its grant, the endpoint keeps the last one."""
        offered = self._offer_of(route.server)
        if name == READS and not self.stored.sessions.has_module:  # otherwise each move would change the pool mode
            offered = replace(offered, has_module=False)
        route = replace(
            route,
            sessions=offered,
            pinned=self._pinned.get(route.server, frozenset()),
        )
        # Every member computes the grants for the primary, so another stands in while its node process restarts.
        usable = (
            each for each in self.channels.values() if each.place.postgres == route.server or not route.on_standby
        )
        connected = [each for each in usable if not each.problem]
        source = min(connected, key=lambda each: each.place.postgres != route.server, default=None)
        self._has_heard = self._has_heard or source is not None
        if not self._has_heard or (source is not None and not source.view.grants):
            part = routing.fixed_part(name, self.stored.connections, on_standby=route.on_standby)
            return replace(route, connections=part)
        grant = source.grant if source is not None else None
        if grant is None:
            return route
        return replace(
            route,
            connections=grant.connections.get(name),
            returns_idle=name in grant.return_idle,
        )

    def _report(self, heard: Sequence[Heard], routes: Mapping[str, Route]) -> None:
        endpoints = self._endpoints
        self._updates.step(tuple(each.pid for each in endpoints))
        status = Status(
            state=self._state(routes[WRITES]),
            primary=self.stored.primary,
            clients=sum(each.clients for each in endpoints),
            waiting=sum(each.waiting for each in endpoints),
            version=__version__,
            pgbouncer=".".join(map(str, endpoints[0].version)),
            problem=next(filter(None, self._problems(routes[WRITES])), ""),
            unprotected="pooled_sessions is off" if self.stored.sessions.mode == "off" else "",
            not_pooled=next(filter(None, (each.not_pooled for each in endpoints)), ""),
            blocked=any(each.is_blocked for each in endpoints),
            client_sslmode=endpoints[0].client_sslmode,
            pinned=sum(each.usage.pinned for each in endpoints),
            pgbouncer_update=self._updates.update.value,
            pgbouncer_patched=self._updates.is_patched,
        )
        drained = routes[WRITES].draining if all(each.has_applied(routes[each.name]) for each in endpoints) else ()
        for each in heard:
            address = each.place.postgres
            channel = self.channels[each.cluster, each.member]
            number = each.view.drain if address in drained else 0
            abandoned = [pid for endpoint in endpoints for pid in endpoint.abandoned.get(address, ())]
            usage = self._usage_for(address, routes)
            channel.report(replace(status, drained=number, usage=usage, abandoned=tuple(abandoned[:MOST_BACKENDS])))
            self._log(f"{each.member} of {each.cluster}", channel.problem or "connected")
        for name in (WRITES, READS):
            self._log(name, "holding" if routes[name].paused_until_s else f"to {routes[name].server}")
        if all(each.version for each in endpoints):
            self._log("pooled ports", _pooling(status))
        if status.problem or "problem" in self._logged:
            self._log("problem", status.problem or "none")

    def _state(self, writes: Route) -> str:
        if writes.paused_until_s:
            return "holding"
        if not all(each.version for each in self._endpoints):
            return "starting"
        return "refused" if any(each.refusal for each in self._endpoints) else "routing"

    def _problems(self, writes: Route) -> Iterator[str]:
        """Yield them with the most serious first. An empty text is none."""
        for each in sorted(self._endpoints, key=lambda each: not each.is_blocked):
            yield each.problem or each.refusal or each.warning
        yield self.problem
        if not writes.verifiers:
            yield "none of the token's roles can log in"
        if self._outdated[0] is not (sites := self.stored.directory.sites):
            self._outdated = (sites, why_outdated(self.stored.token, sites))
        if reason := self._outdated[1]:
            yield f"{reason}, so a router with an empty directory may not find the primary; give it a new token"

    def _usage_for(self, address: str, routes: Mapping[str, Route]) -> dict[str, Usage]:
        """Every member hears of the connections to the primary, so that it has grants ready when it is promoted."""
        return {
            each.name: replace(each.usage, on_standby=route.on_standby)
            for each in self._endpoints
            if not (route := routes[each.name]).on_standby or route.server == address
        }

    def _log(self, subject: str, text: str) -> None:
        if self._logged.get(subject) != text:
            self._logged[subject] = text
            log(f"{subject}: {text}")


def _pooling(status: Status) -> str:
    if status.not_pooled:
        return f"each client gets its own server connection, because {status.not_pooled}"
    if status.unprotected:
        return f"clients share their settings, role and locks, because {status.unprotected}"
    return "each client keeps its own settings"
