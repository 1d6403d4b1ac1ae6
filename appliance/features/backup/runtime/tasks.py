"""Run this member's part of a backup, a drill or a restore as a job beside the control loop, and report the result."""

import zlib
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from appliance.cluster.backup.commands import (
    BackupCommand,
    EndTask,
    EndTaskWithCause,
    KeepArtifact,
    RestoreStaged,
    RestoreVerified,
)
from appliance.cluster.backup.values import SECOND_SUFFIX, Artifact, Attempt
from appliance.cluster.causes import Failure
from appliance.cluster.integrity.copies import is_damaged_everywhere
from appliance.cluster.records import RECOVERY_TASKS, Operation, OperationKind, Phase
from appliance.features.backup.errors import KILLED, for_second
from appliance.features.backup.host import prepare
from appliance.features.backup.jobs import specs
from appliance.features.backup.jobs.space import available_bytes
from appliance.features.backup.recovery import keeper
from appliance.features.backup.rules.messages import ServeBackup
from appliance.features.backup.runtime.context import Context, listing_of
from appliance.features.backup.second import of_repository
from appliance.frozen import replace
from appliance.ha.agent.restore import is_given_up
from appliance.ha.leader.backup_members import archiving_primary
from appliance.ha.model.disk.free_space import most_data_bytes, spare_bytes
from appliance.ha.model.observation import JobSeen
from appliance.node.features.majority_clock import MajorityClock
from appliance.node.runtime.clock import boottime_s, wall_s
from appliance.node.runtime.local_state import new_incarnation
from appliance.postgres.datadir.layout import storage_links
from appliance.postgres.datadir.swap import is_offered, new_copy
from appliance.postgres.jobs.runner import Job
from appliance.postgres.util import disk_space
from appliance.postgres.util.errors import PostgresError
from appliance.status.snapshot import NodeSnapshot, is_primary

_JOB = "task"
_SERVER_LIMIT_S = 8.0
_TRANSFER_LIMIT_S = 86400.0
_COPY_KEPT_S = 3600.0
_RESTARTS = 3
_GRACE_S = 3.0
"""A backup fails when its primary stops. If that shows within this time, the next primary takes it again."""


@dataclass(slots=True)
class _Run:
    key: tuple[object, ...]
    operation: Operation | None
    """None for the removal of leftovers"""
    job: Job | None = None
    fetching: bool = False
    """the transfer of a dump to the primary, which precedes its load"""
    fetched: tuple[int, int] = (0, 0)
    fetch_began_s: float = 0.0
    fetch_problem: str | None = None
    """None until the transfer has ended"""
    abandoned: bool = False
    restarts: int = 0
    outcome: BackupCommand | None = None
    report_s: float = 0.0
    """when the outcome is proposed"""

    def continues(self, done_bytes: int, total_bytes: int) -> bool:
        self.fetched = done_bytes, total_bytes
        return not self.abandoned


class TaskRunner:
    """Used by one thread. `progress` is read by the control loop."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._run: _Run | None = None
        self._adopted = Job.adopt(context.config.backup_dir / _JOB)
        self._removal = keeper.Removal()
        self._leftovers = True
        """a restored copy may lie beside the data directory"""
        self._restored_s = boottime_s()
        """when a restore last ran here, or the node started"""
        self.progress: JobSeen | None = None

    @property
    def busy(self) -> bool:
        return self._run is not None or self._removal.running

    def step(self) -> None:
        snapshot = self._context.snapshot
        operation, key = _assigned(snapshot)
        if (job := self._adopted) is not None:
            if snapshot.observation.contact_s is None or not self._context.is_current(snapshot):
                return  # the log may not have been replayed up to the job's operation yet
            self._run, self._adopted = _Run(key if job.label == self._label(key) else job.label, operation, job), None
        run = self._run
        if run is not None and run.key != key:
            run.abandoned = True
            if run.fetching and run.fetch_problem is None:
                return
            if run.job is not None:
                run.job.kill()
            self._run = run = None
        waits = self._removal.running and (operation is None or operation.kind is not OperationKind.BACKUP)
        idle = run is None and not waits and self._context.is_current(snapshot)
        if idle and operation is not None and _may_start(snapshot, operation):
            self._leftovers |= operation.kind is not OperationKind.BACKUP
            self._run = run = self._start(snapshot, operation, key)
        elif idle and operation is None and self._leftovers and _may_clean(snapshot) and not self._keeps_copy(snapshot):
            self._run = run = self._clean_up(key)
        self.progress = None
        if run is not None:
            self._watch(run)
        if self._context.is_current(snapshot):
            keeper.tidy(self._context, snapshot, operation, self._removal)

    def _label(self, key: tuple[object, ...]) -> tuple[object, ...]:
        """A job is not adopted after node.yml has got another repository or data directory."""
        config = self._context.config
        places = config.backup and (config.backup.repository, config.backup.second), config.postgresql.data_dir
        return *key, zlib.crc32(ascii(places).encode())

    def _start(self, snapshot: NodeSnapshot, operation: Operation, key: tuple[object, ...]) -> _Run:
        run = _Run(key, operation)
        try:
            plan, second = operation.task and operation.task.plan, snapshot.state.backups.task_in_second
            prepare(self._context.config, second=plan.stanza.endswith(SECOND_SUFFIX) if plan else second)
            dump = next((a for a in snapshot.state.backups.artifacts if a.operation == operation.id and a.files), None)
            if dump is not None and dump.member != snapshot.node:
                run.fetching, run.fetch_began_s = True, boottime_s()
                self._context.run_once("transfer", partial(self._fetch, run, dump), _TRANSFER_LIMIT_S)
            elif operation.kind in RECOVERY_TASKS:
                run.job = self._context.start(_JOB, _recovery_spec(snapshot, operation))
            else:
                run.job = self._context.start(_JOB, self._spec(of_repository(snapshot, second=second), operation))
                run.job.make_adoptable(*self._label(key))
        except (PostgresError, OSError) as error:
            self._fail(run, str(error), 0.0)
        return run

    def _keeps_copy(self, snapshot: NodeSnapshot) -> bool:
        """Return whether a restore has failed, and left a copy with which the next one continues."""
        place, restores = self._context.site.restored_dir, OperationKind.RESTORE
        place = new_copy(place) if is_offered(place) else place
        last = next((each for each in reversed(snapshot.state.operations) if each.kind is restores), None)
        if last is None or last.task is None or last.task.delta or not place.exists():
            return False
        recent = boottime_s() - self._restored_s < _COPY_KEPT_S
        has_space = all(map(available_bytes, (place, *storage_links(place))))
        return (last.phase, last.target) == (Phase.FAILED, snapshot.node) and recent and has_space

    def _clean_up(self, key: tuple[object, ...]) -> _Run | None:
        site = self._context.site
        places = (site.restored_dir, site.drill_dir)
        if not any(found for place in places for found in place.parent.glob("*") if found.name.startswith(place.name)):
            self._leftovers = False
            return None
        return _Run(key, None, self._context.start(_JOB, specs.CleanUp()))

    def _spec(self, snapshot: NodeSnapshot, operation: Operation) -> specs.Spec:
        state, task, listing = snapshot.state, operation.task, listing_of(snapshot.state, snapshot.reports)
        assert task is not None
        if operation.kind is OperationKind.DRILL:
            return specs.Drill(listing)
        if operation.kind is OperationKind.RESTORE:
            assert task.plan is not None
            incarnation, allowed = new_incarnation(state.recovery.number), state.backups.damage_allowed
            return specs.Stage(operation.id, task.plan, task.timeline, incarnation, task.delta, allowed)
        if operation.kind is OperationKind.EXPIRE:
            return expiry_of(snapshot, self._context.clock, task.key)
        if operation.kind in {OperationKind.PIN, OperationKind.UNPIN}:
            return specs.Pin(expiry_of(snapshot, self._context.clock, task.key), operation.kind is OperationKind.PIN)
        if operation.kind is OperationKind.BACKUP_VERIFY:
            return specs.Verify(listing)
        expiry = expiry_of(snapshot, self._context.clock)
        spec = specs.TakeBackup(
            listing,
            task.key,
            task.full,
            expiry.keep_days,
            expired_stanzas=expiry.stanzas,
            holds_expiry=expiry.held,
            boot_unix_s=expiry.boot_unix_s,
            document=state.config.document,
        )
        if state.primary == snapshot.node:
            return spec
        tls = self._context.config.tls
        if tls is None:
            raise PostgresError("backup.from: standby needs the section `tls` in node.yml; set it to primary")
        answer = self._context.ask(state.primary or "", ServeBackup(operation.id), _SERVER_LIMIT_S)
        if answer.server is None:
            raise PostgresError(f"the primary {state.primary} cannot serve the backup: {answer.problem}")
        return replace(spec, server=answer.server, client=(str(tls.cert), str(tls.key)))

    def _watch_recovery(self, run: _Run, operation: Operation) -> None:
        if run.job is not None and keeper.lacks_space(self._context.site):
            run.job.kill()
            run.job = None
            self._fail(run, f"{keeper.LOW_SPACE}; free some space, or choose another --member", 0.0)
        elif run.fetching and run.fetch_problem is None:
            seconds = boottime_s() - run.fetch_began_s
            self.progress = JobSeen(operation.kind.value, True, False, seconds, 0.0, "fetching the dump", *run.fetched)
        elif run.fetching:
            if run.fetch_problem:
                self._fail(run, run.fetch_problem, 0.0)
            else:
                run.job = self._context.start(_JOB, _recovery_spec(self._context.snapshot, operation))
            run.fetching = False

    def _watch_copy(self, run: _Run, operation: Operation, job: Job) -> None:
        """End a drill or a restore that fills the server's disk: replay can add more than its check foresees."""
        restores = operation.kind is OperationKind.RESTORE
        if not restores and operation.kind is not OperationKind.DRILL:
            return
        site, seen = self._context.site, job.poll()
        copy = new_copy(site.restored_dir if restores else site.drill_dir)
        self._restored_s = boottime_s() if restores else self._restored_s
        beside_server = seen.running and self._context.snapshot.observation.postmaster is not None and copy.exists()
        if beside_server and any(
            _is_filling(place, seen.done_bytes or 0, seen.total_bytes or 0) for place in (copy, *storage_links(copy))
        ):
            job.kill()
            run.job = None
            self._fail(run, f"{keeper.LOW_SPACE}; free some space", seen.seconds)

    def _restarts(self, run: _Run, error: str, cause: Failure | None) -> bool:
        """Continue a restore of which a process was killed, for example for lack of memory."""
        assert run.operation is not None
        if run.operation.kind is not OperationKind.RESTORE:
            return False
        Job.kill_leftovers(self._context.config.backup_dir / _JOB)
        killed = cause is Failure.KILLED or KILLED.search(error)
        if run.restarts >= _RESTARTS or not killed:
            return False
        self._run = self._start(self._context.snapshot, run.operation, run.key)
        self._run.restarts = run.restarts + 1
        return True

    def _fetch(self, run: _Run, dump: Artifact) -> None:
        problem = "the transfer of the dump failed"
        try:
            keeper.fetch_files(self._context, dump, run.continues)
            problem = ""
        except (PostgresError, OSError) as error:
            problem = str(error)
        finally:
            run.fetch_problem = problem

    def _watch(self, run: _Run) -> None:
        if run.operation is not None and run.operation.kind in RECOVERY_TASKS:
            self._watch_recovery(run, run.operation)
        elif run.operation is not None and run.job is not None:
            self._watch_copy(run, run.operation, run.job)
        if run.job is not None:
            seen = run.job.poll()
            if seen.running:
                kind = "cleanup" if run.operation is None else run.operation.kind.value
                self.progress = JobSeen(
                    kind,
                    True,
                    False,
                    seen.seconds,
                    0.0,
                    seen.phase,
                    seen.done_bytes,
                    seen.total_bytes,
                    earlier_s=seen.earlier_s,
                )
                return
            run.job = None
            if run.operation is None:
                self._run, self._leftovers = None, False
            elif seen.ok and run.operation.kind in RECOVERY_TASKS and not _needs_primary(run.operation):
                run.outcome = _kept(self._context, run.operation, self._context.result(_JOB))
            elif seen.ok:
                run.outcome = _succeeded(run.operation, self._context.result(_JOB))
            elif not self._restarts(run, seen.error or "", seen.cause):
                self._fail(run, seen.error or "no reason was given", seen.seconds, seen.cause)
        joint = self._context.snapshot.state.joint
        waits = isinstance(run.outcome, RestoreStaged) and joint and not joint.ended and joint.standing.waiting
        if run.outcome is not None and boottime_s() >= run.report_s and not waits:
            self._context.propose(run.outcome)
            run.report_s = boottime_s() + 1.0  # again, unless the state shows the result by then

    def _fail(self, run: _Run, error: str, seconds: float, cause: Failure | None = None) -> None:
        assert run.operation is not None
        untouched = "; the cluster keeps its data" if run.operation.kind is OperationKind.RESTORE else ""
        error = for_second(error) if self._context.snapshot.state.backups.task_in_second else error
        attempt = Attempt(False, wall_s(), seconds, f"{self._context.config.name}: {error}{untouched}")
        run.outcome = EndTask(run.operation.id, attempt)
        if cause is not None:
            run.outcome = EndTaskWithCause(run.operation.id, attempt, cause=cause)
        run.report_s = boottime_s() + (_GRACE_S if _needs_primary(run.operation) else 0.0)


def _is_filling(place: Path, done_bytes: int, total_bytes: int) -> bool:
    """pgBackRest reports only whole files, and one file can exceed the space of a copy that relies on compression."""
    place = disk_space.nearest(place)
    space = disk_space.measure(place)
    if not space.compresses:
        return done_bytes > 0 and not space.spare_bytes
    if total_bytes - done_bytes > space.spare_bytes:
        disk_space.settle(place)
    return not available_bytes(place)


def _needs_primary(operation: Operation) -> bool:
    """Return whether it is a backup or the load of an extract, which a new primary starts again."""
    loads = operation.kind is OperationKind.EXTRACT and operation.task is not None and not operation.task.member
    return loads or operation.kind is OperationKind.BACKUP


def _recovery_spec(snapshot: NodeSnapshot, operation: Operation) -> specs.RecoverySpec:
    task, selection = operation.task, snapshot.state.backups.selection
    if task is None or task.plan is None:
        own = of_repository(snapshot, second=snapshot.state.backups.task_in_second)
        return specs.Find(operation.id, listing_of(own.state, own.reports), selection)
    if operation.kind is OperationKind.OPEN:
        return specs.Open(task.plan, selection, task.timeline)
    if task.member:
        return specs.Dump(operation.id, task.plan, selection)
    disks = (
        seen.report.storage.data for seen in snapshot.reports.values() if seen.report.storage and seen.report.running
    )
    # The primary ends a session that is about to fill its own disk or a standby's.
    spare = (
        most_data_bytes(spare_bytes(disk.free_bytes or 0, disk.total_bytes), compresses=disk.compresses)
        for disk in disks
        if disk.total_bytes
    )
    return specs.Load(operation.id, selection, min(spare, default=None))


def _kept(context: Context, operation: Operation, result: specs.Result) -> KeepArtifact:
    snapshot = context.snapshot
    now_s = context.clock.now_s(snapshot) or wall_s()
    selection = snapshot.state.backups.selection
    artifact = Artifact(operation.id, "files", snapshot.node, now_s + selection.keep_s, result.files)
    if result.dsn:
        artifact = replace(artifact, kind="copy", plan=result.plan, database=selection.database, dsn=result.dsn)
    return KeepArtifact(artifact, result.message)


def expiry_of(snapshot: NodeSnapshot, clock: MajorityClock, label: str = "") -> specs.Expire:
    keep_days, retired = snapshot.policy.backup.keep_days, snapshot.state.backups.retired
    stanzas = tuple(old.name for old in retired if clock.has_reached(snapshot, old.since_s + keep_days * 86400))
    return specs.Expire(
        listing_of(snapshot.state, snapshot.reports),
        keep_days,
        stanzas,
        label,
        held=is_damaged_everywhere(snapshot.state),
        boot_unix_s=clock.boot_unix_s(snapshot) or 0.0,
    )


def _succeeded(operation: Operation, result: specs.Result) -> BackupCommand:
    if result.staged is not None:
        return RestoreVerified(operation.id, result.staged, reached=result.reached)
    dumped = f"; {operation.marks[-1].detail}" if operation.kind is OperationKind.EXTRACT else ""
    attempt = Attempt(True, wall_s(), round(result.seconds, 3), result.message + dumped, result.size_bytes)
    return EndTask(operation.id, attempt, result.catalog)


def _assigned(snapshot: NodeSnapshot) -> tuple[Operation | None, tuple[object, ...]]:
    """Return the task that this member runs, and a key that changes when it must start over."""
    state, operation = snapshot.state, snapshot.state.running_task()
    if operation is None or operation.task is None or operation.kind is OperationKind.REINIT:
        return None, ()
    if (operation.task.member or state.primary) != snapshot.node or operation.phase is not Phase.RUNNING:
        return None, ()
    if not _needs_primary(operation):
        return operation, (operation.id,)
    moving = state.running_operation()
    seen = snapshot.reports.get(state.primary or "")
    down = seen is not None and not seen.report.running  # a new Raft leader has no report at first
    stopped = down or (moving is not None and moving.phase is not Phase.REQUESTED)
    return operation, (operation.id, state.epoch, stopped)


def _may_start(snapshot: NodeSnapshot, operation: Operation) -> bool:
    assert operation.task is not None
    if snapshot.observation.contact_s is None:
        return False  # the log may already hold the end of this operation
    if operation.kind is OperationKind.BACKUP:
        instance = snapshot.observation.instance
        ready = instance is not None and instance.gets_wal and snapshot.state.running_operation() is None
        return ready and bool(archiving_primary(snapshot.state, snapshot.reports))
    if _needs_primary(operation):
        return is_primary(snapshot) and snapshot.state.running_operation() is None
    return not operation.task.delta or is_given_up(snapshot.state, snapshot.observation)


def _may_clean(snapshot: NodeSnapshot) -> bool:
    """Return whether the log is certain never to refer to a restored directory on this host (R19)."""
    state, appointment = snapshot.state, snapshot.state.appointment
    if snapshot.observation.contact_s is None or appointment is None or state.restore_in(*Phase) is not None:
        return False
    restored_here = appointment.node == snapshot.node and appointment.timeline == state.backups.restored_timeline
    return not restored_here or appointment.incarnation == snapshot.observation.directory.incarnation
