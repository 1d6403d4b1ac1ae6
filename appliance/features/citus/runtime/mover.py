"""On the coordinator's primary: point pg_dist_node at each new primary, and hold statements during a switchover."""

import time
from collections.abc import Mapping
from concurrent.futures import Future
from contextlib import closing
from queue import SimpleQueue

from appliance.cluster.addresses import join_address
from appliance.cluster.citus.groups import open_primary
from appliance.cluster.citus.policy import HOLD_GRACE_S, HOLD_PAUSE_S
from appliance.cluster.citus.values import COORDINATOR
from appliance.features.citus.rules.rows import Move, primary_moves, rows_of
from appliance.features.citus.runtime import catalog, locks
from appliance.features.citus.runtime.duty import Duty, Round, Shared
from appliance.features.citus.runtime.session import Session
from appliance.features.link.messages import AskHold
from appliance.frozen import frozen
from appliance.ha.model.linked.citus import HoldSeen
from appliance.postgres.client.primary_session import reason
from appliance.postgres.util.errors import PostgresError

_EVERY_S = 5.0
_MOVE_LIMIT_S = 5.0
_UPDATE = "UPDATE pg_dist_node SET nodename = $2, nodeport = $3 WHERE nodeid = $1"
_UNSYNCED = "UPDATE pg_dist_node SET metadatasynced = false WHERE hasmetadata AND metadatasynced AND groupid <> 0"


@frozen
class _Hold:
    group: int
    epoch: int
    others: Mapping[int, int]
    """the epochs of the other groups"""
    answer: HoldSeen
    databases: tuple[str, ...]
    since_s: float
    until_s: float


class Mover(Duty):
    name = "update pg_dist_node"

    def __init__(self, shared: Shared) -> None:
        super().__init__(shared)
        self.hold: _Hold | None = None
        self._asked = SimpleQueue[tuple[int, AskHold, Future[HoldSeen | None]]]()
        self._ended: dict[int, str] = {}
        """by group: the operation of its last hold, which a repeated request must not take again"""
        self._ended_s = float("-inf")

    def ask(self, group: int, request: AskHold) -> Future[HoldSeen | None]:
        """Callable from any thread. None means that another group has the hold, or has just had it."""
        self._asked.put((group, request, answer := Future[HoldSeen | None]()))
        self.wake()
        return answer

    def rest(self) -> None:
        super().rest()
        self._end("failed")

    def step(self, now: Round, failures: list[str]) -> float:
        if now.policy.group != COORDINATOR:
            return _EVERY_S
        asked = [self._asked.get() for _ in range(self._asked.qsize())]
        now = self.shared.now() or now  # with the cards that these requests have brought
        if self.hold is not None:
            self._settle(now, self.hold)
        for database in now.databases if self.hold is None else ():
            self._follow(now, database, failures)
        for group, request, answer in asked:
            if answer.set_running_or_notify_cancel():
                answer.set_result(self._answer(now, group, request))
        return _EVERY_S if self.hold is None else self.hold.until_s - time.monotonic()

    def _follow(self, now: Round, database: str, failures: list[str]) -> None:
        wanted = now.wanted(database)
        for group in wanted:
            with self.sessions.attempt(f"group {group} in database {database}", failures):
                session = self.sessions[database]
                if moves := primary_moves(catalog.node_rows(session), wanted, group):
                    locks.begin(session, _MOVE_LIMIT_S)
                    self._commit(session, moves, now.policy.cooldown_s)

    def _commit(self, session: Session, moves: tuple[Move, ...], cooldown_s: float) -> None:
        """Do what citus_update_node() does, without its wait for the sessions that have used the old primary.

        They cannot commit, but even when terminated they keep their locks while they try to reach a lost host. The
        lock taken here excludes only changes of the catalog, and a metadata sync that has read the old rows.
        """
        from_s, lock = time.monotonic() + cooldown_s, "LOCK TABLE pg_dist_node IN SHARE ROW EXCLUSIVE MODE"
        if moves:
            locks.forced(self.shared, session, lock, from_s=from_s, until_s=from_s + _MOVE_LIMIT_S)
            session.ask(_UNSYNCED)
        for move in moves:
            session.ask(_UPDATE, move.row.id, *move.to)
        session.ask("COMMIT")
        for row, to in {move.row: move.to for move in moves}.items():
            about = {"database": row.database, "group": row.group, "role": row.role, "address": join_address(*to)}
            self.shared.events.emit("citus.row_moved", "info", **about)
        self.shared.rows_changed()

    def _settle(self, now: Round, hold: _Hold) -> None:
        """End the hold when the cards show its outcome. Until then, send nothing that would restart its timeout."""
        card = now.cards.get(hold.group)
        if time.monotonic() >= hold.until_s or card is None or card.citus is None:
            self._release("timed out")
        elif open_primary(card) and card.epoch > hold.epoch:
            for database in hold.databases:
                session = self.sessions[database]
                self._commit(session, primary_moves(catalog.node_rows(session), now.wanted(database), hold.group), 0)
            self._end("switched over")
        elif open_primary(card) and card.citus.switchover != hold.answer.operation:
            self._release("the switchover has ended")
        elif _epochs(now, hold.group).items() - hold.others.items():
            self._release("another group has a new primary")

    def _release(self, outcome: str) -> None:
        self.sessions.close()
        self._end(outcome)

    def _end(self, outcome: str) -> None:
        hold, self.hold = self.hold, None
        if hold is not None:
            self._ended[hold.group], self._ended_s = hold.answer.operation, time.monotonic()
            seconds = round(self._ended_s - hold.since_s, 3)
            self.shared.events.emit("citus.hold_ended", group=hold.group, outcome=outcome, seconds=seconds)

    def _answer(self, now: Round, group: int, request: AskHold) -> HoldSeen | None:
        card, operation = now.cards.get(group), request.card.citus.switchover if request.card.citus else ""
        is_current = card and card.citus and (card.epoch, card.citus.switchover) == (request.card.epoch, operation)
        if not (operation and is_current) or self._ended.get(group) == operation:
            return HoldSeen(operation, False, "the request is outdated")
        if self.hold is not None:
            return self.hold.answer if self.hold.group == group else None
        since_s = time.monotonic()
        if since_s < self._ended_s + HOLD_PAUSE_S:
            return None
        try:
            answer = HoldSeen(operation, True, self._take(now, group, request))
        except PostgresError as error:
            self.sessions.close()
            return HoldSeen(operation, False, reason(error))
        times = since_s, time.monotonic() + request.timeout_s
        self.hold = _Hold(group, request.card.epoch, _epochs(now, group), answer, now.databases, *times)
        self.shared.events.emit("citus.hold_started", group=group, detail=answer.detail)
        return answer

    def _take(self, now: Round, group: int, request: AskHold) -> str:
        """Lock the tables before the shards, because a statement that waits for a shard has locked its table."""
        sessions, began_s = [self.sessions[name] for name in now.databases], time.monotonic()
        if any(map(catalog.running_job, sessions)):
            raise PostgresError("a rebalance is running; see `appliance citus status`")
        from_s = began_s + request.cooldown_s
        holds_reads = request.reads and self._lock_tables(sessions, group, request)
        for session in sessions:
            if not request.reads:
                _begin(session, request)
            for row in rows_of(catalog.node_rows(session), group, "primary"):
                pause = "SELECT citus_pause_node_within_txn($1)"
                locks.forced(self.shared, session, pause, row.id, from_s=from_s, until_s=from_s + HOLD_GRACE_S / 2)
        for session in sessions:  # this fails if one has ended meanwhile
            session.set_local("idle_in_transaction_session_timeout", request.timeout_s)
        if holds_reads:
            return "the coordinator holds reads and writes"
        return f"the coordinator holds writes{' only, because it could not lock the tables' if request.reads else ''}"

    def _lock_tables(self, sessions: list[Session], group: int, request: AskHold) -> bool:
        if not sessions:
            return True
        has_all = True
        with closing(locks.DeadlockWatcher(self.shared.config, sessions[0].database)) as watcher:
            until_s = time.monotonic() + request.cooldown_s / 2  # the watcher's login must not use up this time
            for session in sessions:
                _begin(session, request)
                has_all &= locks.lock_tables(session, watcher, catalog.tables_on(session, group), until_s)
            if not watcher.is_connected:
                self.shared.events.emit("citus.hold_unwatched", "warning", group=group)
        return has_all


def _begin(session: Session, request: AskHold) -> None:
    """The session is idle while the other databases wait for their locks."""
    locks.begin(session, request.cooldown_s + HOLD_GRACE_S + request.timeout_s)


def _epochs(now: Round, but: int) -> dict[int, int]:
    return {group: card.epoch for group, card in now.cards.items() if group != but and open_primary(card)}
