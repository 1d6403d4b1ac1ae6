"""Decide in which databases the application's requests fail.

The log tells what has failed. The counters of pg_stat_database only tell what has succeeded, because a session that has
touched no table does not publish its counts, and because many drivers end a successful read with ROLLBACK.
"""

from collections import Counter, defaultdict, deque
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

from appliance.cluster.activity.policy import ActivityPolicy
from appliance.features.activity.rules.error_kinds import AFTERMATH, MISSING_DATABASE, Nature
from appliance.features.activity.rules.exempting import database_hint
from appliance.features.activity.rules.rejections import Rejections
from appliance.features.activity.rules.sample import Client, Counters, Failure
from appliance.features.activity.rules.summary import Rates
from appliance.ha.model.observation import Alert
from appliance.words import span

CODE = "transactions.failing"
_UNKNOWN = ""
_SUPERUSER = "postgres"
_WINDOW_S = 29.0
_SLOW_WINDOW_S = 59.0
_LEAST_FAILURES = 10
_LEAST_SLOW_FAILURES = 6
_LEAST_TIMEOUTS = 4
_MANY = 60
"""So many errors in a window are neither typed by hand nor a monitoring agent's."""
_LEAST_REPEATS = 3
_LEAST_DURATION_S = 8.0
_FITTING_SHARE = 0.7
"""The counters lag behind the log by up to a second or so."""
_POOL_SESSIONS = 3
_COMMITS_PER_VISIT = 5
_TIMEOUT_WEIGHT = 5
"""A request that times out has usually run several quick statements first, and blocks its connection for long."""
_BROKEN_WEIGHT = 3
"""A pool's ping and a SET before the statement that fails each count as a successful transaction."""
_CRITICAL_SHARE = 0.9
_STRAY_SHARE = 0.02
"""Beside the failures, so few successes are within the error of the counters."""
_OWN_COMMITS_PER_S = 0.5
_OWN_COMMITS_AT_HOME_PER_S = 3.5
"""The node's health checks visit every database, and it polls the one that it connects to."""
_COMMITS_PER_CITUS_SESSION_PER_S = 2.0
"""The node polls Citus's catalogs, and Citus looks for distributed deadlocks."""
_DATABASES_REPORTED = 12
_USERS_REMEMBERED = 10_000
_LOGINS = frozenset({Nature.LOGIN, Nature.NO_SLOT})
_HINTS = {
    Nature.TIMEOUT: (
        "`appliance activity` shows the statements that take the time:"
        " check their plans with EXPLAIN and run ANALYZE on their tables"
    ),
    Nature.LOCK_TIMEOUT: "`appliance activity` shows the session that holds the lock",
    Nature.LOGIN: "check the application's password, the role, the database and pg_hba",
    Nature.NO_SLOT: "close idle connections, or raise the connection limit that they name",
}
_ABORTED_HINT = "the application reuses connections without ROLLBACK after an error; restart it, or end these sessions"
_OTHER_HINT = "check the latest change of the schema, the privileges or the settings"


class _Use(NamedTuple):
    """What happened in one database in one interval."""

    failures: Sequence[Failure] = ()
    served: float = 0.0
    """the transactions that succeeded, or ended with an error that applications handle"""
    rollbacks: float = 0.0
    rows_written: int = 0
    working: Sequence[Client] = ()
    logins: int = 0
    has_only_pings: bool = False
    """transactions have succeeded, but hardly any has read a table"""


class _Interval(NamedTuple):
    seconds: float
    uses: Mapping[str, _Use]


class _Outage(NamedTuple):
    is_critical: bool
    failed: float
    database: str
    message: str
    hint: str


class Transactions:
    """Follows the errors and the counters of each database."""

    def __init__(self) -> None:
        self._last: tuple[float, Mapping[str, Counters]] | None = None
        self._clients: Mapping[int, Client] = {}
        self._window = deque[_Interval]()
        self._unpublished = dict[str, float]()
        """the failures whose rollbacks the counters do not have yet, by database"""
        self._users = set[tuple[str, str]]()
        """each database and role that has had a working session"""
        self._databases = set[str]()
        """those that exist or have existed"""
        self._roles: Collection[str] = ()
        self._judged: dict[tuple[str, float], _Outage | None] = {}
        """by database and threshold, until the next observation"""
        self._rejections = Rejections()
        self.rates: Rates | None = None

    def observe(
        self,
        counters: Iterable[Counters],
        failures: Iterable[Failure],
        now_s: float,
        *,
        clients: Sequence[Client] = (),
        closed_databases: Collection[str] = (),
        roles: Collection[str] = (),
        home: str = "postgres",
        citus_sessions: Sequence[str] = (),
    ) -> None:
        """`failures`: those in the log since the last call. `roles`: those that exist among theirs."""
        current = {each.database: each for each in counters}
        before = self._last
        self._last = (now_s, current)
        self._judged = {}
        by_pid = {each.pid: each for each in clients}
        recent_clients = {**self._clients, **by_pid}
        aborted = {pid for pid, each in self._clients.items() if each.is_aborted and recent_clients[pid].is_aborted}
        self._clients = by_pid
        self._roles = roles or self._roles  # a window's refusals outlast the interval that had them
        if len(self._users) + len(self._databases) > _USERS_REMEMBERED + len(current):
            self._users.clear()
            self._databases.clear()
        self._users |= {(each.database, each.role) for each in clients if each.is_working}
        self._databases |= current.keys()
        if before is None or now_s <= before[0]:
            return
        seconds = now_s - before[0]
        changes = {name: _change(before[1].get(name, each), each) for name, each in current.items()}
        counted = [each for name, each in changes.items() if name not in closed_databases]
        self.rates = Rates(*(round(sum(each[n] for each in counted) / seconds, 2) for n in (1, 2, 3)))  # type: ignore[misc]
        placed = _by_database(_without_aftermath(failures, aborted), recent_clients, self._users, changes)
        for name in placed.keys() & changes.keys():
            # What has succeeded in a new database is not known yet.
            is_new = name not in before[1]
            placed[name] = [] if is_new else _confirmed(placed[name], recent_clients, changes[name])
        uses = self._uses(placed, changes, seconds, home, Counter(citus_sessions))
        self._rejections.observe(placed, {name: use.served for name, use in uses.items()}, seconds)
        self._window.append(_Interval(seconds, uses))
        while sum(each.seconds for each in self._window) - self._window[0].seconds >= _SLOW_WINDOW_S:
            self._window.popleft()

    def _uses(
        self,
        placed: Mapping[str, list[Failure]],
        changes: Mapping[str, Counters],
        seconds: float,
        home: str,
        citus_sessions: Counter[str],
    ) -> dict[str, _Use]:
        working = defaultdict[str, list[Client]](list)
        for client in self._clients.values():
            if client.is_working:
                working[client.database].append(client)
        uses = dict[str, _Use]()
        unpublished = dict[str, float]()
        for name in placed.keys() | changes.keys():
            change = changes.get(name, Counters(name, 0, 0, 0))
            failures = [each for each in placed.get(name, ()) if each.kind.nature is not Nature.HANDLED]
            failures = [each for each in failures if not self._is_of_a_scanner(each, name, home)]
            failed = _total(each for each in failures if each.kind.nature not in _LOGINS)
            expected = failed + self._unpublished.get(name, 0.0)
            if failed:
                unpublished[name] = max(0.0, expected - change.rollbacks)
            own = seconds * (_OWN_COMMITS_AT_HOME_PER_S if name == home else _OWN_COMMITS_PER_S)
            own += seconds * _COMMITS_PER_CITUS_SESSION_PER_S * citus_sessions[name]
            commits = max(0.0, change.commits - change.logins - own)  # each login commits a transaction
            refused = _total(failures) - failed  # a refusal by the database itself is a rollback there
            served = commits + max(0.0, change.rollbacks - expected - refused)
            # The tables of a Citus database are on other servers.
            has_only_pings = served >= _LEAST_REPEATS and 2 * change.blocks < served and not citus_sessions[name]
            uses[name] = _Use(
                failures, served, change.rollbacks, change.rows_written, working[name], change.logins, has_only_pings
            )
        self._unpublished = unpublished
        if _UNKNOWN in uses:
            uses[_UNKNOWN] = _use_of_unknown(uses)
        return uses

    def _is_of_a_scanner(self, failure: Failure, database: str, home: str) -> bool:
        if database != _UNKNOWN and database not in self._databases:
            # Only a client that has authenticated learns that its database is missing.
            return failure.kind.name != MISSING_DATABASE
        if failure.kind.nature is not Nature.LOGIN:
            return False
        if database in {home, "template0", "template1"}:  # these names are well known
            return failure.role == _SUPERUSER or (database, failure.role) not in self._users
        return database == _UNKNOWN and failure.role == _SUPERUSER

    def alerts(self, member: str, policy: ActivityPolicy, *, in_recovery: bool) -> Iterator[Alert]:
        threshold = policy.failed_transactions_share
        if threshold is None:
            return
        names = {name for each in self._latest(_WINDOW_S) for name, use in each.uses.items() if use.failures}
        names -= set(policy.exempt_databases)
        for name in names:
            if (name, threshold) not in self._judged:
                self._judged[name, threshold] = self._outage(name, threshold)
        judged = (self._judged[name, threshold] for name in names)
        outages = sorted(filter(None, judged), reverse=True)
        reported = sorted(outages[:_DATABASES_REPORTED], key=lambda each: each.database)
        for outage in reported:
            message = outage.message
            if outage is reported[-1] and len(outages) > len(reported):
                message += f"; so do those in {len(outages) - len(reported)} more"
            hint = f"see `appliance logs --postgres --member {member} --level error`; {outage.hint}"
            if outage.database != _UNKNOWN:
                hint += f"; {database_hint(policy, outage.database)}"
            yield Alert(CODE, message, hint, outage.is_critical and not in_recovery)

    def notices(self, member: str, policy: ActivityPolicy) -> list[Alert]:
        return self._rejections.notices(member, policy)

    def _latest(self, seconds: float) -> list[_Interval]:
        latest = list[_Interval]()
        for interval in reversed(self._window):
            if sum(each.seconds for each in latest) < seconds:
                latest.insert(0, interval)
        return latest

    def _outage(self, name: str, threshold: float) -> _Outage | None:
        recent = self._evidence(name, _WINDOW_S)
        if recent.is_failing(threshold, _LEAST_FAILURES):
            return recent.outage(name, is_critical=recent.is_critical())
        # An application with few requests needs longer to show that all of them fail.
        longer = self._evidence(name, _SLOW_WINDOW_S)
        goes_on = recent.failed >= _LEAST_REPEATS - 1 and not recent.served
        if goes_on and longer.is_alone and longer.is_failing(threshold, _LEAST_SLOW_FAILURES):
            return longer.outage(name, is_critical=False)
        return None

    def _evidence(self, name: str, seconds: float) -> "_Evidence":
        intervals = self._latest(seconds)
        uses = [each.uses.get(name, _Use()) for each in intervals]
        failures = [each for use in uses for each in use.failures]
        refused = {each.role for each in failures if each.kind.nature is Nature.LOGIN}
        strays = {role for role in refused if not self._is_locked_out(name, role)}
        failures = [each for each in failures if each.kind.nature is not Nature.LOGIN or each.role not in strays]
        return _Evidence(failures, uses, sum(each.seconds for each in intervals))

    def _is_locked_out(self, database: str, role: str) -> bool:
        """Tell an application that cannot log in from a scanner, or from a stray client beside working ones."""
        uses = self._window[-1].uses
        # Where the name is misspelt, or the log does not have it, the clients of all databases count.
        rivals = [uses.get(database, _Use())] if database in self._databases else list(uses.values())
        working_roles = {client.role for use in rivals for client in use.working}
        is_served = any(use.served for use in rivals)
        if role in working_roles or (is_served and not working_roles):
            return False
        if (database, role) in self._users:
            return True
        # PostgreSQL names no role in the refusals that follow a successful authentication.
        return (role in self._roles or not role) and not is_served


class _Evidence:
    """The failures of one database in a window, and what has succeeded there."""

    def __init__(self, failures: Sequence[Failure], uses: Sequence[_Use], seconds: float) -> None:
        self._seconds = seconds
        self._failures = _without_typos(failures)
        self.served = sum(each.served for each in uses)
        self._rows_written = sum(each.rows_written for each in uses)
        self._logins = sum(each.logins for each in uses)
        pids = {each.pid for each in failures}
        working = uses[-1].working
        self._failing_sessions = [each for each in working if each.pid in pids]
        others = len(working) - len(self._failing_sessions)
        self.is_alone = 2 * others <= len(self._failing_sessions) or pids == {0}
        """hardly any session works without errors"""
        self._by_nature = Counter[Nature]()
        for each in self._failures:
            self._by_nature[each.kind.nature] += each.times  # type: ignore[assignment]
        self.failed = _total(self._failures) - self._under_savepoints(sum(each.rollbacks for each in uses), others)
        self._share = self.failed / max(1.0, self.failed + self.served)
        # One such interval is enough, because autovacuum and the node read catalogs in others.
        has_only_pings = any(each.has_only_pings and each.failures for each in uses)
        self._pings = min(self.served, (_BROKEN_WEIGHT - 1) * self.failed) if has_only_pings else 0.0

    def _under_savepoints(self, rollbacks: float, other_sessions: int) -> float:
        """Count the errors after which the transaction has gone on to commit.

        A session publishes its commits and its rollbacks together. So if the commits are those of the sessions with the
        errors, the rollbacks are complete too.
        """
        errors = sum(count for nature, count in self._by_nature.items() if nature not in _LOGINS)
        committing = sum(each.has_committed for each in self._failing_sessions)
        # Sessions that are too short to be seen may have made the commits, unless the errors are theirs too.
        may_be_of_visitors = bool(self._failing_sessions) and self.served <= _COMMITS_PER_VISIT * self._logins
        has_rivals = other_sessions or may_be_of_visitors
        are_their_commits = not has_rivals or 2 * committing > len(self._failing_sessions)
        if are_their_commits and 10 * self.served >= errors and 2 * rollbacks < errors:
            return errors - rollbacks
        return 0.0

    def is_failing(self, threshold: float, least: int) -> bool:
        if not self.failed:
            return False
        total = self.failed + self.served
        timeouts = min(self.failed, self._by_nature[Nature.TIMEOUT])
        if timeouts >= _LEAST_TIMEOUTS and timeouts * _TIMEOUT_WEIGHT / total >= threshold:
            return True
        times_s = [each.seen_s for each in self._failures]
        is_brief = max(times_s) - min(times_s) < _LEAST_DURATION_S
        # A switchover refuses every login for a moment.
        if self.failed < least or (is_brief and (self.failed < _MANY or self._is_mostly(Nature.LOGIN))):
            return False
        some_succeed = self.served > 0 and self._rows_written > 0
        if self._is_mostly(Nature.DATA) or (self._is_mostly(Nature.WRITTEN_DATA) and some_succeed):
            return self._share >= max(threshold, _CRITICAL_SHARE)  # bad input is normal while good input succeeds
        # A request that wrote before it timed out has left a row in the count too.
        is_contest = some_succeed and self.is_alone and self._rows_written < self.served + self.failed / 2
        if self._is_mostly(Nature.LOCK_TIMEOUT) and is_contest:  # those that get the lock do the work
            return False
        if self._is_mostly(Nature.LOGIN):  # the role is locked out, whatever other roles do
            return True
        return self._share * (_BROKEN_WEIGHT if self.is_alone else 1) >= threshold

    def is_critical(self) -> bool:
        is_of_a_pool = len(self._failing_sessions) >= _POOL_SESSIONS and self.failed >= _LEAST_FAILURES
        if self.failed < _MANY and not is_of_a_pool:
            return False
        may_be_expected = any(map(self._is_mostly, (Nature.DATA, Nature.WRITTEN_DATA, Nature.LOCK_TIMEOUT)))
        if may_be_expected and self.served > _STRAY_SHARE * self.failed:
            return False
        return self.failed >= _CRITICAL_SHARE * (self.failed + self.served - self._pings) and self.is_alone

    def _is_mostly(self, nature: Nature) -> bool:
        return self._by_nature.most_common(1)[0][0] is nature

    def outage(self, database: str, *, is_critical: bool) -> _Outage:
        names = Counter[str]()
        for each in self._failures:
            names[each.kind.name] += each.times  # type: ignore[assignment]
        causes = ", ".join(name for name, _ in names.most_common(2))
        nature = self._by_nature.most_common(1)[0][0]
        hint = _HINTS.get(nature, _OTHER_HINT)
        if names.most_common(1)[0][0] == AFTERMATH.name:
            hint = _ABORTED_HINT
        place = f"database {database}"
        if database == _UNKNOWN:
            place = "an unknown database"
            hint += "; add %d to log_line_prefix to have the database named"
        count = f"{self.failed:.0f} in {span(self._seconds)}, {self._share:.0%} of its transactions"
        return _Outage(is_critical, self.failed, database, f"requests in {place} fail: {causes} ({count})", hint)


def _total(failures: Iterable[Failure]) -> float:
    return sum(each.times for each in failures)


def _sessions(failures: Iterable[Failure]) -> int:
    return len({each.pid for each in failures if each.pid})


def _without_typos(failures: Sequence[Failure]) -> Sequence[Failure]:
    """An application repeats its error, and a person makes a new one each time."""
    if _total(failures) >= _MANY:
        return failures
    repeats = defaultdict[int, float](float)
    for each in failures:
        repeats[each.message_hash] += each.times
    return [each for each in failures if repeats[each.message_hash] >= _LEAST_REPEATS - 1]


def _without_aftermath(failures: Iterable[Failure], aborted: Collection[int]) -> list[Failure]:
    """Keep it only for a session that has stayed in one failed transaction. `aborted`: at both ends of the interval."""
    failures = list(failures)
    stuck = set(aborted) - {each.pid for each in failures if each.kind != AFTERMATH}
    return [each for each in failures if each.kind != AFTERMATH or each.pid in stuck]


def _confirmed(failures: list[Failure], clients: Collection[int], change: Counters) -> list[Failure]:
    """Drop the errors of sessions that cannot have existed. One that has ended has published its rollbacks.

    PostgreSQL writes the role of a refused login into log_line_prefix unescaped, so that it can imitate any error.
    """

    def is_unseen(failure: Failure) -> bool:
        return bool(failure.pid) and failure.pid not in clients and failure.kind.nature not in _LOGINS

    unseen = _total(each for each in failures if is_unseen(each) and each.kind.nature is not Nature.HANDLED)
    if change.logins and 2 * change.rollbacks >= unseen:
        return failures
    return [each for each in failures if not is_unseen(each)]


def _by_database(
    failures: Iterable[Failure],
    clients: Mapping[int, Client],
    users: Iterable[tuple[str, str]],
    changes: Mapping[str, Counters],
) -> dict[str, list[Failure]]:
    """Where the log does not name the database, find it by the process, by the role of a login, or by the rollbacks."""
    placed = defaultdict[str, list[Failure]](list)
    databases_of = defaultdict[str, list[str]](list)
    for database, role in users:
        databases_of[role].append(database)
    for failure in failures:
        if failure.database:
            database = failure.database
        elif failure.pid in clients:
            database = clients[failure.pid].database
        elif failure.kind.nature in _LOGINS and len(databases_of[failure.role]) == 1:
            database = databases_of[failure.role][0]
        else:
            database = _UNKNOWN
        placed[database].append(failure)
    unplaced = [each for each in placed.get(_UNKNOWN, ()) if each.kind.nature not in _LOGINS]
    # These sessions have ended, and with that published their rollbacks. Two databases that fit prove nothing.
    count = _total(unplaced)
    unexplained = {name: each.rollbacks - _total(placed.get(name, ())) for name, each in changes.items()}
    sessions = _sessions(unplaced)
    fitting = [
        name
        for name, rollbacks in unexplained.items()
        if rollbacks >= _FITTING_SHARE * count and changes[name].logins >= _FITTING_SHARE * sessions
    ]
    if unplaced and len(fitting) == 1 and unexplained[fitting[0]] <= 2 * count:
        placed[fitting[0]] += unplaced
        placed[_UNKNOWN] = [each for each in placed[_UNKNOWN] if each.kind.nature in _LOGINS]
    return placed


def _use_of_unknown(uses: Mapping[str, _Use]) -> _Use:
    """Compare errors without a database with the work of the databases that can have had them."""
    failures = uses[_UNKNOWN].failures
    has_ended = _sessions(failures) > 0
    suspects = [use for use in uses.values() if use.rollbacks > _total(use.failures) and (use.logins or not has_ended)]
    served = max(0.0, sum(use.served for use in suspects) - _total(failures))
    return _Use(failures, served, sum(use.rollbacks for use in suspects), sum(use.rows_written for use in suspects))


def _change(before: Counters, after: Counters) -> Counters:
    if after.commits < before.commits or after.rollbacks < before.rollbacks:  # the statistics were reset
        return after
    return Counters(after.database, *(max(0, new - old) for old, new in zip(before[1:], after[1:], strict=True)))
