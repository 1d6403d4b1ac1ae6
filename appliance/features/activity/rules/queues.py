"""Decide which lock queues keep an application's requests waiting.

Programs also wait for locks on purpose: the instances of a deployment, candidates for a leadership, overlapping jobs.
The lock, the waiter's statement and the blocker's state tell these from an outage (docs/decisions/0096).
"""

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from enum import Enum, auto
from typing import NamedTuple

from appliance.cluster.activity.policy import ActivityPolicy
from appliance.features.activity.rules import exempting, intents, words
from appliance.features.activity.rules.intents import Intent
from appliance.features.activity.rules.locks import CONFLICTS, Tree, Wait, waits_on_purpose
from appliance.features.activity.rules.sample import CLIENT, PREPARED, STARTING, Sample, Session
from appliance.features.activity.rules.summary import RelationNames, describe_lock, process_of
from appliance.ha.model.observation import Alert
from appliance.words import counted, span

_CRITICAL_WAITERS = 3
_ROOT_MEMORY_S = 15.0
"""Waiters that time out leave a blocker without a queue until they retry."""
_STALLED_S = 5.0
"""A program that works is idle in its transaction for a shorter time between two statements."""
_IDLE = frozenset({"idle", "idle in transaction"})
_NOT_READ = Intent()
Intents = Mapping[int, Intent]
"""by process"""


class Purpose(Enum):
    PLANNED = auto()
    """no finding"""
    UNCLEAR = auto()
    """a finding, but never a critical one"""
    REQUEST = auto()


class Blocker(NamedTuple):
    pid: int
    is_stalled: bool
    """no statement has run for a while"""
    migrates: bool
    is_in_transaction: bool = True


class Queue(NamedTuple):
    """The waiters of one tree and one database that do not wait on purpose."""

    tree: Tree
    database: str
    blocker: Blocker
    waits: tuple[Wait, ...]
    requests: int


class LockQueues:
    """A queue lasts if one session waits for long, or if one transaction keeps blocking sessions that give up."""

    def __init__(self) -> None:
        self._roots: dict[tuple[int, int], tuple[float, float]] = {}
        """by process and transaction, the first and the last time at which it was seen blocking"""
        self._queues: list[Queue] = []

    def unexplained(self, trees: Iterable[Tree], policy: ActivityPolicy) -> list[Tree]:
        """Return the trees whose statements `observe` needs. Waits of a moment are too frequent to read them."""
        if policy.lock_wait_s is None:
            return []
        after_s = min(1.0, policy.lock_wait_s)
        return [
            tree
            for tree in trees
            if tree.stuck or tree.root.state in _IDLE
            if _key(tree) in self._roots or any(wait.lock.waited_s >= after_s for wait in tree.waits)
        ]

    def observe(
        self,
        sample: Sample,
        trees: Iterable[Tree],
        known: Intents,
        names: RelationNames,
        policy: ActivityPolicy,
        now_s: float,
    ) -> None:
        stalled_s = min(_STALLED_S, policy.lock_wait_s or 0.0)
        # Some tools hold their lock in one connection, and change the schema in another.
        migrating = {
            (each.database, each.role)
            for each in sample.sessions
            if each.state == "active" and each.wait_type != "Lock" and known.get(each.pid, _NOT_READ).changes_schema
        }
        self._queues = [
            queue
            for tree in trees
            for queue in _queues(tree, _blocker(tree.root, known, migrating, stalled_s), known, names, policy)
            if queue.database not in policy.exempt_databases
        ]
        roots = {key: times for key, times in self._roots.items() if now_s - times[1] <= _ROOT_MEMORY_S}
        for queue in self._queues:
            first_s, _ = roots.get(_key(queue.tree), (now_s, now_s))
            roots[_key(queue.tree)] = (first_s, now_s)
        self._roots = roots

    def waits_s(self) -> list[float]:
        """Return how long each session has waited that does not wait on purpose."""
        return [wait.lock.waited_s for queue in self._queues for wait in queue.waits]

    def duration_s(self, tree: Tree) -> float:
        """Return how long the root has been blocking, for display."""
        longest_s = 0.0 if tree.longest is None else tree.longest.waited_s
        return max(longest_s, self._blocking_s(tree))

    def _blocking_s(self, tree: Tree) -> float:
        first_s, last_s = self._roots.get(_key(tree), (0.0, 0.0))
        return last_s - first_s

    def _lasted_s(self, queue: Queue) -> float:
        return max(self._blocking_s(queue.tree), *(wait.lock.waited_s for wait in queue.waits))

    def alerts(self, member: str, sample: Sample, names: RelationNames, policy: ActivityPolicy) -> list[Alert]:
        """Return one for each database, so that the load of another cannot outweigh its queue."""
        lasting = defaultdict[str, list[Queue]](list)
        for queue in sorted(self._queues, key=lambda each: (-each.requests, -len(each.waits))):
            if policy.lock_wait_s is not None and self._lasted_s(queue) >= policy.lock_wait_s:
                lasting[queue.database].append(queue)
        found = [self._alert(member, sample, queues, names, policy) for queues in lasting.values()]
        return words.worst(found)

    def _alert(
        self, member: str, sample: Sample, queues: Sequence[Queue], names: RelationNames, policy: ActivityPolicy
    ) -> Alert:
        queue = queues[0]
        first = _first_wait(queue)
        message = (
            f"{words.describe(process_of(sample, queue.tree.root))} has blocked {counted(len(queue.waits), 'session')}"
            f" in database {queue.database} for {span(self._lasted_s(queue))};"
            f" the first waits for {describe_lock(first.lock, first.session, names)}"
        )
        if len(queues) > 1:
            message += f"; the database has {len(queues)} such queues"
        hint = f"{_way_out(member, sample, queue, first)}; {exempting.database_hint(policy, queue.database)}"
        requests = sum(each.requests for each in queues)
        # Sessions that wait for something else, such as the workers of a job queue, do not show that requests succeed.
        others = sum(
            each.is_load and each.database == queue.database and each.wait_type != "Lock" for each in sample.sessions
        )
        critical = requests >= _CRITICAL_WAITERS and requests >= others and not sample.in_recovery
        root = queue.tree.root
        can_terminate = root.kind == CLIENT and not root.is_own and root.wait_event != "SyncRep"
        terminate = (root.pid, root.began) if can_terminate and not _ends_by_itself(queue) else None
        return Alert("locks.queue", message, hint, critical, terminate=terminate)


def _key(tree: Tree) -> tuple[int, int]:
    return tree.root.pid, tree.root.began


def _blocker(root: Session, known: Intents, migrating: set[tuple[str, str]], stalled_s: float) -> Blocker:
    if root.kind == PREPARED:
        return Blocker(root.pid, is_stalled=True, migrates=False)
    intent = known.get(root.pid, _NOT_READ)
    is_idle = root.state in _IDLE and intent.idle_s >= stalled_s
    migrates = (
        intent.changes_schema
        or intent.has_changed_schema
        or intent.table is intents.Table.MIGRATIONS
        or intents.MIGRATION_TOOL.search(root.application) is not None
        or (root.database, root.role) in migrating
    )
    is_stalled = is_idle and root.application != "pg_dump"
    return Blocker(root.pid, is_stalled=is_stalled, migrates=migrates, is_in_transaction=root.state != "idle")


def _queues(
    tree: Tree, blocker: Blocker, known: Intents, names: RelationNames, policy: ActivityPolicy
) -> Iterator[Queue]:
    # For each row, one session waits for the transaction, and the others wait behind that session.
    rows = sum(wait.lock.kind == "transactionid" and wait.blocker == blocker.pid for wait in tree.waits)
    purposes = dict[int, Purpose]()
    by_database = defaultdict[str, list[Wait]](list)
    for wait in tree.waits:
        intent = known.get(wait.session.pid, _NOT_READ)
        if wait.session.is_own:
            purpose = Purpose.PLANNED
        elif wait.lock.kind == "advisory":
            purpose = _advisory_purpose(wait, intent, blocker, purposes)
        else:
            relation = names.get((wait.session.database, wait.lock.relation))
            if relation is not None:  # more exact than the statement, which may only call a function
                intent = intent._replace(table=intents.table_kind(relation))
            purpose = _purpose(wait, intent, blocker, is_one_row=rows <= 1)
        purposes[wait.session.pid] = purpose
        if purpose is not Purpose.PLANNED and wait.session.role not in policy.exempt_roles:
            by_database[wait.session.database or tree.root.database].append(wait)  # a login has no database yet
    for database, waits in by_database.items():
        requests = sum(purposes[wait.session.pid] is Purpose.REQUEST for wait in waits)
        yield Queue(tree, database, blocker, tuple(waits), requests)


def _advisory_purpose(wait: Wait, intent: Intent, blocker: Blocker, ahead: Mapping[int, Purpose]) -> Purpose:
    if wait.blocker == blocker.pid:
        is_stuck = blocker.is_stalled and not blocker.migrates
    else:
        is_stuck = ahead[wait.blocker] is Purpose.REQUEST
    if not is_stuck:
        return Purpose.PLANNED
    if wait.blocker == blocker.pid and not blocker.is_in_transaction:
        # Candidates for a leadership ask for the leader's kind of lock. Transactions wait for one that has leaked.
        return Purpose.UNCLEAR if intent.locks_for_transaction else Purpose.PLANNED
    # A leader holds a session's lock permanently, and its driver may have opened a transaction for that.
    return Purpose.UNCLEAR if intent.locks_for_session else Purpose.REQUEST


def _purpose(wait: Wait, intent: Intent, blocker: Blocker, *, is_one_row: bool) -> Purpose:
    lock = wait.lock
    if waits_on_purpose(lock) or intent.table is intents.Table.MIGRATIONS:
        return Purpose.PLANNED
    is_for_row = lock.kind in {"tuple", "transactionid"}
    takes_turn = _blocks_writes(wait) or (is_for_row and is_one_row and intent.locks_row)
    is_mutex = intent.table is intents.Table.LOCKS and (takes_turn or is_for_row)
    is_job = intent.table is intents.Table.JOBS and takes_turn
    if intent.changes_schema or is_mutex or is_job or (takes_turn and blocker.migrates):
        return Purpose.UNCLEAR if blocker.is_stalled else Purpose.PLANNED
    if takes_turn and not blocker.is_stalled:
        return Purpose.UNCLEAR
    # The first copy of a subscription, for example, waits for every running transaction.
    return Purpose.REQUEST if wait.session.kind in {CLIENT, STARTING} else Purpose.UNCLEAR


def _blocks_writes(wait: Wait) -> bool:
    """Reads and writes ask for no such lock. DDL and LOCK TABLE do."""
    return wait.lock.kind == "relation" and "RowExclusiveLock" in CONFLICTS.get(wait.lock.mode, ())


def _first_wait(queue: Queue) -> Wait:
    """Return the wait for the root that has most of the queue at or behind it."""
    first_of = dict[int, Wait]()
    for wait in queue.tree.waits:
        first_of[wait.session.pid] = first_of.get(wait.blocker, wait)
    sizes = Counter(first_of[wait.session.pid].session.pid for wait in queue.waits)
    return first_of[max(sizes, key=sizes.__getitem__)]


def _ends_by_itself(queue: Queue) -> bool:
    return not queue.requests and (queue.blocker.migrates or not queue.blocker.is_stalled)


def _way_out(member: str, sample: Sample, queue: Queue, first: Wait) -> str:
    if _ends_by_itself(queue):
        return (
            "the sessions seem to take turns, as in a deployment or a job, and continue when the first has finished;"
            " `appliance activity` shows their statements"
        )
    hint = words.way_to_end(member, process_of(sample, queue.tree.root))
    if _blocks_writes(first) and queue.requests and any(wait.blocker == first.session.pid for wait in queue.waits):
        cancel = words.signal_command("cancel", member, process_of(sample, first.session))
        hint = f"{hint}; or {cancel} cancels the statement behind which the others wait"
    return hint
