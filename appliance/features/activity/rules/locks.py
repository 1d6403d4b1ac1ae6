"""Build the trees of blocked sessions from pg_locks.

pg_blocking_pids() would return every earlier waiter too, which is 125,000 edges for 500 waiters on one row.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping
from typing import NamedTuple

from appliance.features.activity.rules.sample import Lock, Sample, Session
from appliance.frozen import frozen

_MODES = (
    "AccessShareLock", "RowShareLock", "RowExclusiveLock", "ShareUpdateExclusiveLock",
    "ShareLock", "ShareRowExclusiveLock", "ExclusiveLock", "AccessExclusiveLock",
)  # fmt: skip
_CONFLICT_TABLE = (".......X", "......XX", "....XXXX", "...XXXXX", "..XX.XXX", "..XXXXXX", ".XXXXXXX", "XXXXXXXX")
"""https://www.postgresql.org/docs/current/explicit-locking.html#TABLE-LOCK-COMPATIBILITY"""
CONFLICTS: Mapping[str, frozenset[str]] = {
    mode: frozenset(other for other, mark in zip(_MODES, row, strict=True) if mark == "X")
    for mode, row in zip(_MODES, _CONFLICT_TABLE, strict=True)
}
_ROWS_PER_TREE = 8


class Branch(NamedTuple):
    """One row of a tree. Waiters for the same lock that block no session share a row."""

    depth: int
    session: Session
    lock: Lock | None
    """what it waits for; None for the root"""
    count: int  # type: ignore[assignment]  # tuple.count is not needed
    blocks: int
    """the sessions that wait behind it, directly or not"""


class Wait(NamedTuple):
    session: Session
    lock: Lock
    blocker: int
    """the process directly ahead of it"""


@frozen
class Tree:
    branches: tuple[Branch, ...]
    """the root, and then the first rows below it in the order of display"""
    stuck: int
    """the application's waiters that do not wait on purpose"""
    longest: Lock | None
    """the longest wait among those"""
    waits: tuple[Wait, ...]
    """of all waiters, each after that of its blocker"""

    @property
    def root(self) -> Session:
        return self.branches[0].session


def waits_on_purpose(lock: Lock) -> bool:
    """Job queues wait for advisory locks. A concurrent index build or VACUUM waits without blocking reads or writes."""
    return lock.kind in {"advisory", "virtualxid"} or lock.mode == "ShareUpdateExclusiveLock"


def blocker_trees(sample: Sample) -> list[Tree]:
    """Return the trees, the worst first. A deadlock has no root; PostgreSQL ends it."""
    if not sample.locks:
        return []
    sessions = {session.pid: session for session in sample.sessions}
    by_target = defaultdict[str, list[Lock]](list)
    for lock in sample.locks:
        if (session := sessions.get(lock.pid)) is not None:
            by_target[lock.target].append(lock._replace(pid=session.leader) if session.leader in sessions else lock)
    waits = dict[int, Lock]()
    children = defaultdict[int, list[int]](list)
    for locks in by_target.values():
        for lock, blocker in _blockers(locks, sessions):
            if waits.setdefault(lock.pid, lock) is lock:
                children[blocker].append(lock.pid)
    trees = [_tree(root, children, waits, sessions) for root in children if root not in waits]
    return sorted(trees, key=lambda tree: (-tree.stuck, -tree.branches[0].blocks, tree.root.pid))


def _blockers(locks: list[Lock], sessions: Mapping[int, Session]) -> Iterator[tuple[Lock, int]]:
    """Yield each waiter with the oldest conflicting holder, or else the first conflicting waiter ahead of it."""
    holders = sorted((lock for lock in locks if lock.granted), key=lambda lock: (sessions[lock.pid].began, lock.pid))
    waiters = sorted((lock for lock in locks if not lock.granted), key=lambda lock: -lock.waited_s)
    ahead = list(holders)
    modes_ahead = set[str]()
    conflicting = dict[str, list[int]]()
    for lock in waiters:
        if lock.mode not in conflicting:
            conflicting[lock.mode] = [other.pid for other in ahead if other.mode in CONFLICTS.get(lock.mode, ())]
        blocker = next((pid for pid in conflicting[lock.mode] if pid != lock.pid), None)
        if blocker is not None:
            yield lock, blocker
        if lock.mode not in modes_ahead:
            modes_ahead.add(lock.mode)
            ahead.append(lock)
            conflicting.clear()


def _tree(
    root: int, children: Mapping[int, list[int]], waits: Mapping[int, Lock], sessions: Mapping[int, Session]
) -> Tree:
    members = [root]
    for pid in members:  # it grows; a chain can be too long for recursion
        members += children.get(pid, ())
    blocks = dict[int, int]()
    for pid in reversed(members):
        blocks[pid] = sum(1 + blocks[child] for child in children.get(pid, ()))
    branches = list[Branch]()
    pending = [Branch(0, sessions[root], None, 1, blocks[root])]
    while pending and len(branches) < _ROWS_PER_TREE:
        branches.append(branch := pending.pop())
        alike = defaultdict[object, list[int]](list)
        for pid in children.get(branch.session.pid, ()):
            alike[pid if blocks[pid] else (waits[pid].target, waits[pid].mode)].append(pid)
        below = [
            Branch(branch.depth + 1, sessions[first], waits[first], 1 + len(others), blocks[first])
            for first, *others in alike.values()
        ]
        pending += sorted(below, key=lambda each: each.count + each.blocks)
    stuck = [waits[pid] for pid in members[1:] if not (waits_on_purpose(waits[pid]) or sessions[pid].is_own)]
    every = tuple(Wait(sessions[pid], waits[pid], blocker) for blocker in members for pid in children.get(blocker, ()))
    return Tree(tuple(branches), len(stuck), max(stuck, key=lambda lock: lock.waited_s, default=None), every)
