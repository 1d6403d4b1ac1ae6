"""Sample the local server, and turn the samples into summaries and the member's `Load`."""

import math
from collections import deque
from collections.abc import Callable, Iterable
from contextlib import suppress

from appliance.cluster.activity.policy import ActivityPolicy
from appliance.features.activity import catalogs, sql
from appliance.features.activity.blind_spots import blind_spots
from appliance.features.activity.log_errors import is_client_error, read_failures
from appliance.features.activity.rules import failures, findings, words
from appliance.features.activity.rules.error_kinds import Nature
from appliance.features.activity.rules.exempting import without_exempt_roles
from appliance.features.activity.rules.locks import Tree, blocker_trees
from appliance.features.activity.rules.queues import LockQueues
from appliance.features.activity.rules.sample import FIRST_USER_OID, Failure, Sample, Totals
from appliance.features.activity.rules.summary import (
    Blocked,
    Period,
    RelationNames,
    Summary,
    blocker_rows,
    shown_branches,
    wait_counts,
)
from appliance.ha.model.load import Load
from appliance.node.runtime.clock import boottime_s
from appliance.postgres.client.monitor import Monitor
from appliance.postgres.log.follower import LogReader, ServerLog
from appliance.postgres.util.cgroups import usable_cores
from appliance.postgres.util.errors import PostgresError

PERIOD_S = 10.0
BUSY_PAUSE_S = 1.0
IDLE_PAUSE_S = 5.0
_WAIT_FACTOR = 100
"""Sampling takes about this fraction of the time, one part in so many, until the pause is that of an idle server."""
_GAP_S = 15.0
_NAME_AFTER_S = 2.0
_NAMES_KEPT_S = 60.0
_LINES_REPORTED = 8
_SCARCE_SHARE = 0.75


class Names:
    """Looks up the relations that sessions wait for. Any thread may use it."""

    def __init__(self, monitor: Monitor) -> None:
        self._monitor = monitor
        self._cleared_s = 0.0
        self._tried: set[tuple[str, int]] = set()
        self._known: dict[tuple[str, int], str] = {}

    def of(self, trees: Iterable[Tree], after_s: float) -> RelationNames:
        if boottime_s() - self._cleared_s > _NAMES_KEPT_S:
            self._cleared_s = boottime_s()
            self._tried = set()
            self._known = {}
        wanted = {
            (branch.session.database, branch.lock.relation)
            for branch in shown_branches(trees)
            if branch.lock is not None and branch.lock.relation >= FIRST_USER_OID and branch.lock.waited_s >= after_s
        }
        missing = wanted - self._tried
        for database in {database for database, _ in missing}:
            with suppress(PostgresError):  # the OID stands in for the name
                found = catalogs.relation_names(self._monitor, database, [o for d, o in missing if d == database])
                self._known = self._known | {(database, oid): name for oid, name in found.items()}
        self._tried = self._tried | missing
        return self._known


class Sampler:
    """One job calls `step`. Other threads read the attributes, which are replaced whole."""

    def __init__(self, member: str, monitor: Monitor, log: ServerLog, on_summary: Callable[[Summary], None]) -> None:
        self._member = member
        self._monitor = monitor
        self._log = log
        self._errors = LogReader(log, is_client_error)
        self._on_summary = on_summary
        self._period: Period | None = None
        self._last: Sample | None = None
        self._totals: Totals | None = None
        self._busy_s = -math.inf
        self._costs_s = deque[float](maxlen=3)
        self._queues = LockQueues()
        self.subscriptions = findings.Subscriptions()
        self._follows_log = False
        self._failures = list[Failure]()
        """those in the log since the last totals"""
        self.transactions = failures.Transactions()
        self.names = Names(monitor)
        self.recent: tuple[tuple[Sample, float], ...] = ()
        """the samples of the last period, each with the seconds that it stands for"""
        self.databases: tuple[str, ...] = ()
        self.missing_roles: list[str] = []
        """the exempted ones that do not exist"""
        self.sampled_s = -math.inf
        self.primary_since_s = math.inf
        """the time of the first complete sample outside recovery"""
        self.load = Load()
        self._cores = usable_cores()

    def step(self, major: int, policy: ActivityPolicy, router_waiters: int) -> float:
        """Take a sample, and return the pause. Raises PostgresError."""
        began_s = boottime_s()
        if began_s - self.sampled_s > _GAP_S:
            self.interrupt()
        closes = self._period is None or self._period.seconds + began_s - self.sampled_s > PERIOD_S - 0.5
        sample = sql.read_sample(self._monitor, major, totals=closes, locks=bool(self._last and self._last.locks))
        trees = blocker_trees(sample)
        self._costs_s.append(boottime_s() - began_s)
        seconds = began_s - self.sampled_s
        is_lasting = any(self._queues.duration_s(tree) >= _NAME_AFTER_S for tree in trees)
        names = self.names.of(trees, 0.0 if is_lasting else _NAME_AFTER_S)
        intents = sql.read_intents(self._monitor, self._queues.unexplained(trees, policy))
        self._queues.observe(sample, trees, intents, names, policy, began_s)
        rows = blocker_rows(sample, trees, names)
        if sample.totals is not None:
            self._monitor.release_reserve()
            self._totals = sample.totals
            closed = sample.totals.closed_databases
            self.databases = tuple(each.database for each in sample.totals.counters if each.database not in closed)
            self.subscriptions.observe(sample.totals.subscriptions, began_s)
        self._follow_failures(sample, policy, began_s)
        self._summarize(sample, seconds, rows, router_waiters)
        self.load = self._load(sample, trees, names, rows, policy)
        if sample.totals is not None and not sample.in_recovery:
            self.primary_since_s = min(self.primary_since_s, began_s)
        self.sampled_s = began_s
        if any(self.load.sessions):
            self._busy_s = began_s
        if began_s - self._busy_s > PERIOD_S:
            pause_s = IDLE_PAUSE_S
        else:
            pause_s = min(max(BUSY_PAUSE_S, min(self._costs_s) * _WAIT_FACTOR), IDLE_PAUSE_S)
        assert self._period is not None
        return min(pause_s, max(BUSY_PAUSE_S, PERIOD_S - self._period.seconds))

    def _follow_failures(self, sample: Sample, policy: ActivityPolicy, now_s: float) -> None:
        """Read the log with every sample, so that a flood in one database leaves some of another's errors in view."""
        was_following = self._follows_log
        # Without the counters, any error would seem to be all that a database does.
        has_counters = self._totals is not None and self._totals.logging.tracks_counts
        self._follows_log = has_counters and policy.failed_transactions_share is not None
        if self._totals is not None and self._follows_log:
            databases = {*self.databases, *self._totals.closed_databases}
            news = read_failures(self._errors, self._totals.logging, databases, now_s)
            self._failures += news if was_following else ()  # otherwise they can be of any age
        if (totals := sample.totals) is None:
            return
        found, clients = without_exempt_roles(policy, self._failures, totals.clients)
        self._failures = []
        self.missing_roles = sorted(set(policy.exempt_roles) - sql.existing_roles(self._monitor, policy.exempt_roles))
        refused = {each.role for each in found if each.kind.nature is Nature.LOGIN}
        self.transactions.observe(
            totals.counters,
            found,
            now_s,
            clients=clients,
            closed_databases=totals.closed_databases,
            roles=sql.existing_roles(self._monitor, refused),
            home=self._monitor.database,
            citus_sessions=totals.citus_sessions,
        )

    def interrupt(self) -> None:
        """Keep what was sampled. The time until the next sample is a gap."""
        if self._period is not None and self._period.seconds and self._last is not None:
            self._on_summary(self._period.summary(self._last, None))
        self._period = None
        self.recent = ()

    def _summarize(self, sample: Sample, seconds: float, rows: tuple[Blocked, ...], router_waiters: int) -> None:
        self._last = sample
        if self._period is not None:
            self._period.add(sample, seconds, rows, router_waiters)
            kept = [*self.recent, (sample, seconds)]
            while sum(each_s for _, each_s in kept[1:]) >= PERIOD_S:
                del kept[0]
            self.recent = tuple(kept)
            if sample.totals is None:
                return
            self._on_summary(self._period.summary(sample, self.transactions.rates))
        self._period = Period(self._member, sample.unix_s)

    def _load(
        self, sample: Sample, trees: list[Tree], names: RelationNames, rows: tuple[Blocked, ...], policy: ActivityPolicy
    ) -> Load:
        alerts = (
            *self._queues.alerts(self._member, sample, names, policy),
            *self.transactions.alerts(self._member, policy, in_recovery=sample.in_recovery),
            *findings.old_transaction_alerts(self._member, sample, policy),
            *self.subscriptions.alerts(self._member, policy),
        )
        totals = self._totals
        is_scarce = totals is not None and totals.connections + 5 >= _SCARCE_SHARE * totals.max_connections
        waits = self._queues.waits_s()
        counts = wait_counts(sample)
        # Waits of a moment are normal, and would only make the display flicker.
        has_lasted = any(row.waited_s for row in rows) or any(self._queues.duration_s(tree) >= 1 for tree in trees)
        return Load(
            sessions=counts if any(counts) else (),
            alerts=alerts,
            notices=tuple(self.transactions.notices(self._member, policy)),
            blind_spots=tuple(blind_spots(totals.logging, self._log.problem, policy)) if totals is not None else (),
            cores=self._cores,
            blockers=tuple(map(words.tree_line, rows[:_LINES_REPORTED])) if has_lasted else (),
            holders=words.describe_holders(totals.holders) if totals is not None and is_scarce else "",
            lock_waiters=len(waits),
            lock_wait_s=int(max(waits, default=0)),
            snapshot_age_s=max(map(sample.age_s, findings.snapshot_holders(sample, policy)), default=0),
            prepared_age_s=max(map(sample.age_s, findings.prepared_transactions(sample, policy)), default=0),
        )
