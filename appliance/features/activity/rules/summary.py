"""Summarize the samples of a period. The API returns summaries, and the history stores them."""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping

from appliance.features.activity.rules.locks import Branch, Tree
from appliance.features.activity.rules.sample import FIRST_USER_OID, PREPARED, Holder, Lock, Sample, Session
from appliance.frozen import frozen
from appliance.ha.model.load import WAITS

RelationNames = Mapping[tuple[str, int], str]
"""by database and OID"""
_GROUPS_KEPT = 15
_GROUPS_COUNTED = 5000
_TREES_KEPT = 3
_OLDEST_KEPT = 5
_OLD_S = 5
_QUIET_PER_S = 10
"""The node's own checks make about three transactions per second."""


@frozen
class Group:
    """The sessions that had the same wait in the same statement."""

    sessions: float
    """on average"""
    wait: str
    database: str
    role: str
    application: str
    query_id: str
    statement: str = ""
    """only live, and only for scope `admin`"""


@frozen
class Process:
    """A session, or a prepared transaction."""

    pid: int
    """0 for a prepared transaction"""
    kind: str
    database: str
    role: str
    application: str
    address: str
    wait: str
    query_id: str
    began: int
    """the Unix time at which its transaction began; 0 outside a transaction"""
    age_s: int
    xid_age: int
    """how many transaction IDs it holds back from vacuum; -1: none"""
    xid: int = 0
    """of a prepared transaction"""
    statement: str = ""
    """its last statement, or the name of a prepared transaction; only live, and only for scope `admin`"""


@frozen
class Blocked:
    """One row of a blocker tree. A root has depth 0 and no lock."""

    depth: int
    process: Process
    sessions: int
    """how many wait in the same way; `process` is the first of them"""
    blocks: int
    lock: str = ""
    waited_s: int = 0


@frozen
class Rates:
    """Per second, including the node's own checks."""

    commits: float
    rollbacks: float
    deadlocks: float


@frozen
class Summary:
    member: str
    start_s: float
    """Unix time, by that member's clock"""
    seconds: float
    is_primary: bool
    waits: tuple[float, ...]
    """the average number of sessions for each of `wait_classes`"""
    groups: tuple[Group, ...] = ()
    """the largest ones"""
    blockers: tuple[Blocked, ...] = ()
    """when most sessions were blocked"""
    oldest: tuple[Process, ...] = ()
    connections: int | None = None
    max_connections: int | None = None
    holders: tuple[Holder, ...] = ()
    rates: Rates | None = None
    router_waiters: int = 0
    """the most clients that waited for a connection in routers"""

    @property
    def end_s(self) -> float:
        return self.start_s + self.seconds

    @property
    def is_quiet(self) -> bool:
        is_busy = self.rates is not None and self.rates.commits + self.rates.rollbacks > _QUIET_PER_S
        return not (is_busy or self.groups or self.blockers or self.oldest or self.router_waiters)


def wait_counts(sample: Sample) -> tuple[int, ...]:
    counts = Counter(session.wait_class for session in sample.sessions if session.is_load)
    return tuple(counts[name] for name in WAITS)


class Period:
    """Collects samples. Each stands for the time since the one before, because the interval varies."""

    def __init__(self, member: str, start_s: float) -> None:
        self._member = member
        self._start_s = start_s
        self.seconds = 0.0
        self._waits = [0.0] * len(WAITS)
        self._groups = dict[tuple[str, ...], float]()
        self._blockers: tuple[Blocked, ...] = ()
        self._router_waiters = 0

    def add(self, sample: Sample, seconds: float, blockers: tuple[Blocked, ...], router_waiters: int) -> None:
        self.seconds += seconds
        self._waits = [total + count * seconds for total, count in zip(self._waits, wait_counts(sample), strict=True)]
        for session in sample.sessions:
            if session.is_load and ((key := group_key(session)) in self._groups or len(self._groups) < _GROUPS_COUNTED):
                self._groups[key] = self._groups.get(key, 0.0) + seconds
        if _blocked(blockers) >= _blocked(self._blockers):
            self._blockers = blockers
        self._router_waiters = max(self._router_waiters, router_waiters)

    def summary(self, last: Sample, rates: Rates | None) -> Summary:
        totals = last.totals
        groups = (Group(round(total / self.seconds, 2), *key) for key, total in _largest(self._groups))
        return Summary(
            member=self._member,
            start_s=round(self._start_s, 1),
            seconds=round(self.seconds, 1),
            is_primary=not last.in_recovery,
            waits=tuple(round(total / self.seconds, 2) for total in self._waits),
            groups=tuple(groups),
            blockers=self._blockers,
            oldest=oldest_transactions(last),
            connections=None if totals is None else totals.connections,
            max_connections=None if totals is None else totals.max_connections,
            holders=() if totals is None else totals.holders,
            rates=rates,
            router_waiters=self._router_waiters,
        )


def group_key(session: Session) -> tuple[str, str, str, str, str]:
    return session.wait, session.database, session.role, session.application or _kind(session), session.query_id


def _kind(session: Session) -> str:
    return "" if session.kind == "client backend" else session.kind


def _largest(groups: Mapping[tuple[str, ...], float]) -> list[tuple[tuple[str, ...], float]]:
    """Merge the applications if there are too many groups: some clients give every session a name of its own."""
    if len(groups) > _GROUPS_KEPT:
        alike = dict[tuple[str, ...], list[tuple[str, float]]]()
        for (wait, database, role, application, query_id), total in groups.items():
            alike.setdefault((wait, database, role, query_id), []).append((application, total))
        groups = {
            (*key[:3], each[0][0] if len(each) == 1 else f"({len(each)} names)", key[3]): sum(t for _, t in each)
            for key, each in alike.items()
        }
    return sorted(groups.items(), key=lambda item: -item[1])[:_GROUPS_KEPT]


def _blocked(rows: Iterable[Blocked]) -> int:
    return sum(row.blocks for row in rows if not row.depth)


def oldest_transactions(sample: Sample) -> tuple[Process, ...]:
    """A session that waits for a lock is in the blocker trees instead."""
    old = [
        session
        for session in sample.sessions
        if sample.age_s(session) >= _OLD_S and not session.leader and session.wait_type != "Lock"
    ]
    return tuple(process_of(sample, each) for each in sorted(old, key=lambda each: each.began)[:_OLDEST_KEPT])


def process_of(sample: Sample, session: Session) -> Process:
    return Process(
        pid=max(0, session.pid),
        kind=session.kind,
        database=session.database,
        role=session.role,
        application=session.application,
        address=session.address,
        wait=session.wait,
        query_id=session.query_id,
        began=session.began,
        age_s=sample.age_s(session),
        xid_age=session.xid_age,
        xid=-session.pid if session.kind == PREPARED else 0,
    )


def shown_branches(trees: Iterable[Tree]) -> Iterator[Branch]:
    for tree in list(trees)[:_TREES_KEPT]:
        yield from tree.branches


def blocker_rows(sample: Sample, trees: Iterable[Tree], names: RelationNames) -> tuple[Blocked, ...]:
    return tuple(
        Blocked(
            depth=branch.depth,
            process=process_of(sample, branch.session),
            sessions=branch.count,
            blocks=branch.blocks,
            lock="" if branch.lock is None else describe_lock(branch.lock, branch.session, names),
            waited_s=0 if branch.lock is None else int(branch.lock.waited_s),
        )
        for branch in shown_branches(trees)
    )


def describe_lock(lock: Lock, waiter: Session, names: RelationNames) -> str:
    kind = "relation" if lock.relation >= FIRST_USER_OID else "system catalog"
    relation = names.get((waiter.database, lock.relation), f"{kind} {lock.relation}")
    if lock.kind == "transactionid" and waiter.kind == "walsender":
        return "the end of its transaction, to create a replication slot"
    if lock.kind in {"tuple", "transactionid"}:
        return f"a row of {relation}" if lock.relation else "a row or a unique key"
    if lock.kind == "relation":
        return f"{lock.mode} on {relation}"
    return {"advisory": "an advisory lock", "virtualxid": "the end of its transaction"}.get(
        lock.kind, f"{lock.mode} of type {lock.kind}"
    )
