"""Run the health checks in turn, at a cost that does not depend on the number of databases."""

import re
from collections import Counter, deque
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from dataclasses import field
from functools import partial
from typing import Any

from appliance.cluster.redaction import hidden_message
from appliance.config.model import NodeConfig
from appliance.frozen import frozen, replace
from appliance.ha.model.health import Fault, Health
from appliance.ha.model.observation import Alert, FailedLogins
from appliance.node.health import installation, limits
from appliance.node.health.damage import Damage, cleared_s
from appliance.node.health.databases import GONE, UNLOGGED_NAMED, Database, examine, unusable
from appliance.node.health.logins import TOO_MANY_CONNECTIONS, Logins
from appliance.node.health.reference import Reference
from appliance.node.health.subscriptions import subscription_alerts
from appliance.node.health.suspects import reports_damage
from appliance.node.runtime.clock import boottime_s
from appliance.postgres.client.monitor import Monitor
from appliance.postgres.datadir.tablespaces import NotMountedError, check_mounted
from appliance.postgres.log.entries import Entry
from appliance.postgres.log.follower import LogReader, ServerLog
from appliance.postgres.util.errors import PostgresError

ROUND_S = 4.0
"""One database is checked in each round."""
_SCAN_BYTES_PER_S = 512 << 10
"""A database with a larger catalog of indexes skips rounds."""
_SERVER_S = 10.0
_BURST_S = 0.5
"""After a start or a change of the host, all databases are checked in bursts and pauses of this length."""
_CONFIRM_S = 3.0
_LASTING_S = 30.0
_FAULTS_REPORTED = 8
_INTERRUPTED = re.compile("canceling (the )?wait for synchronous replication")
_BUSY = (TOO_MANY_CONNECTIONS, "57", "55P03", "40", "42704")
"""Also timeouts, shutdowns, conflicts with recovery, and dropped collations. The previous result stands."""


@frozen
class Server:
    pid: int
    major: int
    leads: bool
    """it is the primary or the standby leader"""
    reference: Mapping[str, str] | None = None
    """from the leader's report"""


@frozen
class Result:
    pid: int = 0
    health: Health = Health()
    alerts: tuple[Alert, ...] = ()
    logins: FailedLogins | None = None
    lasting: frozenset[str] = frozenset()
    """the subjects of the faults that have made statements fail for some time"""
    problem: str = ""
    """why a check could not run"""
    unlogged_bytes: int = 0
    dead_rows: Mapping[str, int] = field(default_factory=dict)


def interrupts_wait(entry: Entry) -> bool:
    """Recognize the warning about a commit that has stopped waiting for a standby."""
    is_raised = entry.part("CONTEXT").partition("\n")[0].endswith(" at RAISE")
    return entry.level == "WARNING" and not is_raised and _INTERRUPTED.match(entry.message) is not None


def _some_of_each(faults: list[Fault]) -> list[Fault]:
    """Limit the number of faults, so that many of one kind hide none of another."""
    counts, ranks = Counter[str](), dict[str, int]()
    for fault in faults:
        ranks[fault.subject] = counts[fault.code]
        counts[fault.code] += 1
    return sorted(faults, key=lambda fault: ranks[fault.subject])[:_FAULTS_REPORTED]


class Checker:
    """Used by one thread."""

    def __init__(
        self, config: NodeConfig, monitor: Monitor, log: ServerLog, clock: Callable[[], float] = boottime_s
    ) -> None:
        self._monitor, self._clock, self._data_dir = monitor, clock, config.postgresql.data_dir
        self._managed = {config.tls.ca, config.server_tls.cert} if config.tls and config.server_tls else set()
        self._state_dir = config.state_dir
        self._reference = Reference(config.state_dir / "sort_orders.json")
        self._damage = Damage(config.name, config.state_dir, self._data_dir)
        self._server, self._logins = Server(0, 0, leads=False), Logins(monitor, clock)
        self._damage_errors = LogReader(log, reports_damage)
        self._interruptions = LogReader(log, interrupts_wait)
        self._interrupted = 0
        self._facts: dict[str, Any] = {}
        self._server_due_s = self._round_due_s = 0.0
        self._turn, self._urgent = deque[str](), dict[str, None]()
        self._found: dict[str, Database] = {}
        self._due_s: dict[str, float] = {}
        self._unchecked: set[str] = set()
        self._suspects: dict[str, bool] = {}
        """The databases with a fault, in the order of their next check, and whether it was seen twice."""
        self._since_s: dict[str, float] = {}
        self._alerts: tuple[Alert, ...] = ()
        self._connections = deque[Alert | None]([None], maxlen=2)
        self._problem, self._server_unknown = "", False
        self.result = Result()

    def step(self, server: Server) -> float:
        """Run the checks that are due, and update `result`. Return the seconds until the next step."""
        before, self._server, now_s = self._server, server, self._clock()
        if server.pid != before.pid:
            self._logins, self._facts = Logins(self._monitor, self._clock), {}
            self._since_s = dict.fromkeys(self._since_s, now_s - _CONFIRM_S)
        if (server.pid, server.leads) != (before.pid, before.leads):
            self._server_due_s, self._urgent = 0.0, dict.fromkeys(self._turn)
        if now_s >= self._server_due_s:
            self._check_server()
        if now_s >= self._round_due_s and self._turn and server.pid == before.pid:
            self._round_due_s = now_s + ROUND_S
            self._turn.rotate()
            self._due_s = {name: due_s for name, due_s in self._due_s.items() if due_s > now_s + ROUND_S}
            for name in {
                *({self._turn[0]} - self._due_s.keys()),
                *list(self._suspects)[:1],
                *list(self._unchecked)[:1],
            }:
                self._visit(name)
        until_s = self._clock() + _BURST_S
        while self._urgent and self._clock() < until_s:
            self._visit(next(iter(self._urgent)))
        self.result = self._summary()
        return _BURST_S if self._urgent else ROUND_S

    def _check_server(self) -> None:
        leads = self._server.leads
        for home in (self._monitor.database, "template1"):
            try:
                with self._logins.session(home) as ask:
                    facts = ask(limits.SERVER, self._facts.get("digest", ""), str(cleared_s(self._state_dir)))
            except PostgresError as error:
                self._problem = str(error)
                if error.sqlstate == TOO_MANY_CONNECTIONS:
                    self._connections.append(limits.connections_alert(None, leads=leads))
                if not error.sqlstate or error.sqlstate.startswith(_BUSY):
                    break
                continue
            if facts["databases"] is not None:
                self._list({name for name in facts["databases"] if "\N{REPLACEMENT CHARACTER}" not in name})
            self._facts = facts
            self._server_unknown = False
            self._connections.append(limits.connections_alert(facts, leads=leads))
            self._alerts = (
                *(limits.wraparound_alerts(facts, self._logins, home) if leads else ()),
                *(subscription_alerts(facts["restored"], self._logins, home) if leads else ()),
                *limits.certificate_alerts(facts, self._data_dir, self._managed, leads=leads),
            )
            self._check_log(facts)
            break
        else:
            self._server_unknown = True
        self._server_due_s = self._clock() + _SERVER_S * bool(self._facts)

    def _check_log(self, facts: Mapping[str, Any]) -> None:
        context = facts["log_line_prefix"], set(self._turn)
        self._interrupted += sum(len(batch.entries) for batch in self._interruptions.news(*context))
        logged = [entry for batch in self._damage_errors.news(*context) for entry in batch.entries]
        with suppress(OSError):  # the probe reports a broken disk
            self._damage.check(logged, facts, self._logins, self._clock())

    def _list(self, names: set[str]) -> None:
        added = sorted(names.difference(self._turn))
        self._turn = deque([*added, *(name for name in self._turn if name in names)])
        self._urgent = {name: None for name in (*added, *self._urgent) if name in names}
        self._found = {name: found for name, found in self._found.items() if name in names}
        self._suspects = {name: twice for name, twice in self._suspects.items() if name in names}
        self._unchecked = self._unchecked & names if self._facts else names

    def _visit(self, name: str) -> None:
        self._urgent.pop(name, None)
        before = self._found.get(name, Database())
        try:
            found = examine(self._logins, name)
        except PostgresError as error:
            if (fault := unusable(name, error)) is None:
                self._problem = f"database {name}: {error}"
                if error.sqlstate and not error.sqlstate.startswith(_BUSY):
                    self._unchecked.add(name)
                return
            found = replace(before, faults=(fault,))
            if error.sqlstate in GONE:
                self._server_due_s = 0.0
        self._found[name], was_confirmed = found, self._suspects.pop(name, False)
        self._due_s[name] = self._clock() + found.scanned_bytes / _SCAN_BYTES_PER_S
        self._unchecked.discard(name)
        if found.faults:
            self._suspects[name] = bool(before.faults)
        values = {order.key: order.value for order in before.orders}
        resorted = any(values.get(order.key, order.value) != order.value for order in found.orders)
        if (resorted or (was_confirmed and not found.faults)) and not self._urgent:
            self._urgent = dict.fromkeys(self._turn)

    def _summary(self) -> Result:
        now_s, facts = self._clock(), self._facts
        complete = bool(facts) and not self._unchecked and not self._server_unknown
        certain = [
            *self._damage.faults,
            *(fault for name, twice in sorted(self._suspects.items()) if twice for fault in self._found[name].faults),
        ]
        found = {fault.subject: fault for fault in (*certain, *self._host_faults(complete=complete))}
        self._since_s = {subject: self._since_s.get(subject, now_s) for subject in found}
        ages_s = {subject: now_s - since_s for subject, since_s in self._since_s.items()}
        confirmed = {fault.subject for fault in certain} | {s for s, age_s in ages_s.items() if age_s >= _CONFIRM_S}
        reported = _some_of_each([found[subject] for subject in sorted(confirmed)])
        faults = tuple(replace(fault, message=hidden_message(fault.message)) for fault in reported)
        was_checked = self.result.pid == self._server.pid and self.result.health.checked
        xid_age, multixact_age = (facts[key][0] // 10**6 * 10**6 if facts else None for key in ("xid", "multixact"))
        unlogged_tables = sorted(table for each in self._found.values() for table in each.unlogged_tables)
        health = Health(
            checked=complete and (was_checked or bool(faults) or not (found or self._suspects)),
            faults=faults,
            reference=self._reference.values if self._server.leads else {},
            no_checksums=facts.get("no_checksums", False),
            interrupted_waits=self._interrupted,
            xid_age=xid_age,
            multixact_age=multixact_age,
            suspects_damage=self._damage.is_suspected,
            unlogged=tuple(unlogged_tables[:UNLOGGED_NAMED]),
        )
        earlier, latest = self._connections[0], self._connections[-1]
        alerts = (*self._alerts, *([latest] if earlier and latest else []))
        lasting = frozenset(f.subject for f in faults if f.blocks and ages_s[f.subject] >= _LASTING_S)
        problem, unlogged = "" if complete else self._problem, sum(each.unlogged_bytes for each in self._found.values())
        dead_rows = {name: each.dead_rows for name, each in self._found.items() if each.dead_rows is not None}
        return Result(self._server.pid, health, alerts, self._logins.failed, lasting, problem, unlogged, dead_rows)

    def _host_faults(self, *, complete: bool) -> Iterator[Fault]:
        server, facts, databases = self._server, self._facts, self._found.values()
        try:
            with suppress(OSError):
                check_mounted(self._data_dir, server.major)
        except NotMountedError as error:
            yield Fault("member.data_missing", error.subject, error.problem, error.hint, blocks=True)
        files: dict[str, str] = {}
        if facts:
            directories, path = facts["directories"], facts["settings"]["dynamic_library_path"].split(":")
            check = partial(installation.library_faults, libdir=directories["PKGLIBDIR"], path=path)
            for in_sessions, listed in sorted(facts["preloaded"]):
                names = {name.strip(' "') for name in listed.split(",")} - {""}
                yield from check({(name, frozenset()) for name in names}, blocks=in_sessions)
            yield from check({library for each in databases for library in each.libraries}, blocks=True)
            names = set[str]().union(*(each.search_files for each in databases))
            files, missing = installation.search_files(names, directories["SHAREDIR"])
            yield from missing
        orders = [(name, order) for name, each in self._found.items() for order in each.orders]
        if server.leads:
            self._reference.lead(orders, files, complete=complete and not self._urgent)
        elif server.reference:
            self._reference.follow(server.reference)
        yield from self._reference.faults(orders, files, leads=server.leads)
