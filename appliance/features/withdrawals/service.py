"""Keep the record of roles on every member, and apply it before clients reach restored data (R33)."""

import zlib
from collections.abc import Iterator, Sequence
from contextlib import closing, suppress
from functools import partial

from appliance.cluster.access.commands import RolesChecked
from appliance.cluster.records import Phase
from appliance.cluster.state import ClusterState
from appliance.cluster.values import Position
from appliance.features.withdrawals import catalog, identity, journal, rules, stored
from appliance.features.withdrawals.rules import AskRolesRecord, Prediction, PredictWithdrawals, Record, Statement
from appliance.frozen import replace
from appliance.ha.model.observation import Alert
from appliance.ha.model.reports import Report
from appliance.node.features.service import IsCurrent, Job, Node, Runtime, Service
from appliance.node.runtime.clock import boottime_s, wall_time
from appliance.postgres.client.monitor import Monitor
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.files import read_text, write_atomically
from appliance.status.snapshot import NodeSnapshot, is_primary
from appliance.words import escaped

FILE = "roles.json"
UNDO_FILE = "roles-undo-{epoch}.sql"
EVERY_S = 10.0
_RETRY_S = 0.5
_ASK_LIMIT_S = 2.0
_LAST_READ_S = 2.0
"""How long the stop for a restore or a rollback waits for the last reading."""
_PIECE_BYTES = 256 << 10
_NO_RECORD = "no member has recorded the earlier roles, so check their passwords and logins"
_OUTDATED = "the record of roles is older than the restored data, so check their passwords and logins"


class WithdrawalService(Service):
    """One job does all the work, so that the record has one writer."""

    def __init__(self, node: Node, runtime: Runtime) -> None:
        super().__init__(node, runtime)
        self._file = node.config.state_dir / FILE
        self._record: Record | None = None
        self._packed = b""
        self._digest = ""
        self._unchanged_at: Position | None = None
        """of the last reading that found the roles of the record"""
        self._done: list[Statement] = []
        self._undo = ""
        """the SQL that gives back what the check in progress has withdrawn"""
        self._problem = ""
        self._last_read: tuple[int, float] | None = None
        """the epoch whose primary is about to stop, and since when it has waited"""
        self._last_read_epoch = 0
        with suppress(OSError, ValueError):  # another member has a copy
            self._take(stored.decode(self._file.read_bytes()))

    def plan(self, snapshot: NodeSnapshot) -> Iterator[Job]:
        state = snapshot.state
        if self._record is not None and self._record.cluster_id != snapshot.raft.cluster_id:
            self._record = None
            self._packed = b""
        if not (snapshot.policy.backup.enabled or state.upgrade or state.access.unchecked_epoch):
            return
        newer = self._newer_members(snapshot)
        if is_primary(snapshot):
            key = (state.epoch, state.access.unchecked_epoch, snapshot.report.passwords_at, self._last_read)
            yield Job("record", partial(self._on_primary, snapshot), 120.0, key)
        elif newer:
            yield Job("record", partial(self._on_standby, snapshot, newer), 120.0, newer)

    def amend(self, report: Report) -> Report:
        return report if self._record is None else replace(report, roles_record=self._record.version)

    def alerts(self) -> Iterator[Alert]:
        snapshot = self.runtime.snapshot
        if self._problem and snapshot is not None and snapshot.state.access.unchecked_epoch:
            message = f"cannot withdraw the access that older data have brought back: {self._problem}"
            yield Alert("roles.unchecked", message, "correct that role with `appliance psql --superuser`")

    def delays_stop(self, state: ClusterState) -> bool:
        replaces_data = state.restore_in(Phase.STOPPING) is not None or state.frozen
        if not replaces_data or state.primary != self.node.config.name:
            return False
        if self._last_read is None or self._last_read[0] != state.epoch:
            self._last_read = state.epoch, boottime_s()
            self.node.wake()
        return self._last_read_epoch != state.epoch and boottime_s() - self._last_read[1] < _LAST_READ_S

    def answer(self, _peer: str, question: AskRolesRecord | PredictWithdrawals) -> bytes | Prediction:
        if isinstance(question, PredictWithdrawals):
            return self._predict(question.target)
        return self._packed[question.offset : question.offset + _PIECE_BYTES]

    def _predict(self, target: Position) -> Prediction:
        """Include the changes since the last reading, but leave it to the job to store them."""
        snapshot, record = self.runtime.snapshot, self._record
        if snapshot is None or record is None or record.cluster_id != snapshot.raft.cluster_id:
            return Prediction()
        if is_primary(snapshot) and not snapshot.state.access.unchecked_epoch:
            section = self.node.config.postgresql
            with closing(Monitor(section.socket_dir, section.port)) as monitor:
                record = self._next_record(snapshot, record, _current(snapshot, monitor))
        return journal.predict(record, snapshot.state, target, self._matching(snapshot, record).configured)

    def _newer_members(self, snapshot: NodeSnapshot) -> tuple[str, ...]:
        own = self._record.version if self._record is not None else ()
        versions = {name: seen.report.roles_record for name, seen in snapshot.reports.items() if name != snapshot.node}
        return tuple(sorted(name for name, version in versions.items() if version > own))

    def _on_standby(self, snapshot: NodeSnapshot, newer: tuple[str, ...], _: IsCurrent) -> float:
        self._fetch(snapshot, newer)
        return _ASK_LIMIT_S

    def _on_primary(self, snapshot: NodeSnapshot, is_current: IsCurrent) -> float:
        section = self.node.config.postgresql
        state = snapshot.state
        if self._record is not None and _is_from_the_future(self._record, state):
            self._record = None
            self._packed = b""
        is_last = self._last_read is not None and self._last_read[0] == state.epoch
        try:
            with closing(Monitor(section.socket_dir, section.port)) as monitor:
                if state.access.unchecked_epoch:
                    self._check(snapshot, monitor, is_current)
                    return _RETRY_S  # the plan changes as soon as the log has the result
                self._fetch(snapshot, self._newer_members(snapshot))
                self._read(snapshot, monitor, always=is_last)
        except PostgresError as error:
            self._problem = str(error).partition("\n")[0][:200]
            return _RETRY_S if state.access.unchecked_epoch else EVERY_S
        if is_last:
            self._last_read_epoch = state.epoch
            self.node.wake()
        return EVERY_S

    def _read(self, snapshot: NodeSnapshot, monitor: Monitor, *, always: bool) -> None:
        digest, lsn = catalog.digest_and_lsn(monitor)
        state, record = snapshot.state, self._record
        assert state.appointment is not None
        is_new = record is None or digest != self._digest or record.generation != state.generation.number
        # Each timeline needs a reading of its own, or the record would count as outdated after a restore.
        is_new_timeline = record is not None and record.position.timeline != state.appointment.timeline
        if is_new or is_new_timeline or always:
            self._store(self._next_record(snapshot, record, _current(snapshot, monitor)))
            self._digest = digest
        self._unchanged_at = Position(state.appointment.timeline, lsn)

    def _next_record(
        self, snapshot: NodeSnapshot, previous: Record | None, current: Record, *, went_back: bool = False
    ) -> Record:
        former_names: dict[str, str] = {}
        if previous is not None:
            matching = replace(self._matching(snapshot, previous), went_back=went_back)
            former_names = identity.recorded_names(previous, current.roles, matching)
            previous = identity.aligned(previous, current.roles, matching)
        current = rules.following(previous, current, went_back=went_back)
        return journal.extended(previous, current, self._unchanged_at, former_names)

    def _matching(self, snapshot: NodeSnapshot, record: Record) -> identity.Matching:
        state = snapshot.state
        configured = set(snapshot.policy.roles)
        if (application := self.node.config.bootstrap.application) is not None:
            configured.add(application.user)
        doubtful = identity.doubtful(record, state, rules.restored_end(record, state))
        return identity.Matching(doubtful, frozenset(configured))

    def _check(self, snapshot: NodeSnapshot, monitor: Monitor, is_current: IsCurrent) -> None:
        """Every step can be repeated. The record of this epoch is stored only after the last statement."""
        state = snapshot.state
        epoch = state.access.unchecked_epoch
        self._fetch(snapshot, tuple(name for name, m in state.members.items() if m.postgres and name != snapshot.node))
        record = self._record
        if record is None or (record.recovery, record.epoch) < (state.recovery.number, epoch):
            went_back = record is not None and rules.is_ahead(record, state)
            if record is None:
                summary = _NO_RECORD
            elif rules.is_outdated(record, state):
                summary = _OUTDATED
            else:
                summary = self._withdraw(snapshot, monitor, record) if went_back else ""
            current = replace(_current(snapshot, monitor), summary=summary)
            record = self._next_record(snapshot, record, current, went_back=went_back)
            self._store(record)
            self._done = []
            self._undo = ""
        self._problem = ""
        if is_current():
            self.node.cluster.propose(RolesChecked(epoch, record.summary, wall_time()), _ASK_LIMIT_S)

    def _withdraw(self, snapshot: NodeSnapshot, monitor: Monitor, record: Record) -> str:
        """Apply the record, and return the summary."""
        file = self._file.with_name(UNDO_FILE.format(epoch=snapshot.state.access.unchecked_epoch))
        with suppress(OSError):  # an earlier node process may have run some of the statements
            self._undo = self._undo or read_text(file) or ""

        def keep_undo(planned: Sequence[Statement]) -> None:
            self._undo += "".join(f"{sql}\n" for sql in rules.undo_statements(planned) if sql not in self._undo)
            if self._undo:
                with suppress(OSError):  # a full disk must not keep clients out, and the log has each undo too
                    write_atomically(file, self._undo)

        catalog.withdraw(monitor, record, self._on_change, self._matching(snapshot, record), keep_undo)
        return rules.summary(self._done, self._undo, f"{file} on {snapshot.node}" if file.exists() else "")

    def _on_change(self, statement: Statement) -> None:
        self._done.append(statement)
        undo = "".join(rules.undo_statements([statement]))
        self.node.events.emit(
            "roles.withdrawn",
            "warning",
            role=escaped(statement.role),
            change=escaped(statement.what),
            undo=escaped(undo),
        )

    def _fetch(self, snapshot: NodeSnapshot, members: tuple[str, ...]) -> None:
        """Take the newest record of these members. One that does not answer is left out."""
        for member in members:
            record = self._record_of(member)
            if record is None or record.cluster_id != snapshot.raft.cluster_id:
                continue
            if is_primary(snapshot) and _is_from_the_future(record, snapshot.state):
                continue
            if self._record is None or _rank(record) > _rank(self._record):
                self._store(record)
                self._unchanged_at = None
                self._digest = ""

    def _record_of(self, member: str) -> Record | None:
        packed = b""
        while isinstance(piece := self.node.cluster.fetch(member, AskRolesRecord(len(packed)), _ASK_LIMIT_S), bytes):
            packed += piece
            if len(piece) < _PIECE_BYTES:
                with suppress(ValueError, zlib.error):  # it has none, or another one since the first piece
                    return stored.decode(zlib.decompress(packed))
                break
        return None

    def _store(self, record: Record) -> None:
        text = self._take(record)
        with suppress(OSError):  # a full disk must not keep clients out, and the other members get a copy
            write_atomically(self._file, text)
        self.node.wake()

    def _take(self, record: Record) -> str:
        text = stored.encode(record)
        self._packed = zlib.compress(text.encode())
        self._record = record
        return text


def _rank(record: Record) -> tuple[tuple[int, ...], bool]:
    return record.version, bool(record.roles.origins)


def _is_from_the_future(record: Record, state: ClusterState) -> bool:
    """Such a record would pass for the result of every check. Only the primary is sure to know the present epoch."""
    return (record.recovery, record.epoch) > (state.recovery.number, state.epoch)


def _current(snapshot: NodeSnapshot, monitor: Monitor) -> Record:
    state = snapshot.state
    assert state.appointment is not None
    # The position is read first. A record must never seem newer than data that have a role which it lacks.
    position = Position(state.appointment.timeline, catalog.digest_and_lsn(monitor)[1])
    roles, _ = catalog.read_roles(monitor)
    epoch = state.appointment.epoch
    return Record(snapshot.raft.cluster_id, state.recovery.number, epoch, state.generation.number, position, roles)
