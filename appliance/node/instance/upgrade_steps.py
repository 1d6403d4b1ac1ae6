"""Perform this member's steps of an upgrade on a thread, one at a time, and record them on disk."""

import threading
from collections.abc import Callable
from contextlib import suppress

from appliance.cluster.state import ClusterState
from appliance.cluster.upgrade.values import Built
from appliance.cluster.values import NodeRole
from appliance.config.model import NodeConfig
from appliance.frozen import frozen, replace
from appliance.ha.model.upgrade import UpgradeRecord, UpgradeSeen
from appliance.ha.model.upgrade import UpgradeStep as Step
from appliance.node.runtime.clock import boottime_s
from appliance.node.runtime.event_log import EventLog
from appliance.postgres.config.last_good import LAST_START_FILE
from appliance.postgres.datadir.directory import beside
from appliance.postgres.datadir.swap import own_name
from appliance.postgres.jobs.upgrade_directory import WorkDirectory, scratch_directory
from appliance.postgres.util.binaries import Binaries, find_major, major_of
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.files import remove_durably
from appliance.postgres.util.removal import start_removal

_ATTEMPTS = 3
_RETRY_S = 0.3
_SLOW_RETRY_S = 5.0
_REPLACING = frozenset({Step.INSTALL, Step.SET_ASIDE, Step.DISCARD})


@frozen
class PerformStep:
    """A step that does not exchange data directories. The feature performs it."""

    step: Step
    state: ClusterState
    record: UpgradeRecord
    continues: Callable[[str], bool]
    """gets the progress, and returns False once the step is cancelled"""


class UpgradeSteps:
    """The control loop calls `observe`, `programs` and `start`, which never wait for a step."""

    def __init__(
        self,
        config: NodeConfig,
        delegate: Callable[[PerformStep], Built | None],
        events: EventLog,
        wake: Callable[[], None],
    ) -> None:
        self._config = config
        self._delegate = delegate
        self._events = events
        self._wake = wake
        self._work = WorkDirectory(config.postgresql.data_dir)
        record = self._work.read_record()
        self._seen = None if record is None else UpgradeSeen(record)
        """Written by the step's thread while it is `running`, and otherwise by the control loop."""
        self._cancelled = False
        self._failures = 0
        self._retry_s = self._search_s = 0.0

    def observe(self) -> UpgradeSeen | None:
        """Call this before inspecting the data directory, so that a finished step is never newer than the files."""
        seen = self._seen
        return seen and replace(seen, major=major_of(self._work.data_dir))

    def programs(self, state: ClusterState, present: Binaries) -> Binaries:
        """Return the programs for the data directory, or for the cluster's version if there is none."""
        if not state.generation.major or self._config.role is NodeRole.WITNESS:
            return present
        major = major_of(self._work.data_dir) or state.generation.major
        if major != present.major and boottime_s() >= self._search_s:
            with suppress(PostgresError):  # the observation or the clone reports the wrong version
                return find_major(major, self._config.postgresql.bin_dir, self._config.postgresql.bin_dirs)
            self._search_s = boottime_s() + _SLOW_RETRY_S
        return present

    def remove_scratch(self) -> None:
        """Remove what a killed check or rehearsal has left. A restarting primary has no time to wait for that."""
        if not (self._config.state_dir / "upgrade").exists():
            return
        scratch, trash = scratch_directory(self._work.data_dir), beside(self._work.data_dir, "trash")
        with suppress(OSError):
            if scratch.exists():
                trash.mkdir(mode=0o700, exist_ok=True)
                scratch.rename(own_name(trash / "scratch"))
            if trash.exists():
                start_removal(trash)

    def start(self, step: Step, state: ClusterState) -> None:
        seen = self._seen
        if seen is None and step is not Step.DISCARD:
            # A member that was cloned from the new version needs a record too, so that a rollback replaces its data.
            done = frozenset() if step is Step.PREPARE else frozenset({Step.INSTALL})
            source = state.members[self._config.name].incarnation
            seen = UpgradeSeen(UpgradeRecord(state.upgrades, state.recovery.number, source, done=done))
        if seen is None or step in seen.record.done:
            return
        if seen.running:
            self._cancelled |= seen.step is not step
        elif seen.step is not step or boottime_s() >= self._retry_s:
            self._failures = self._failures if seen.step is step else 0
            self._seen = seen = replace(seen, step=step, running=True, error="")
            self._cancelled = False
            threading.Thread(target=self._run, args=(seen, step, state), name="upgrade", daemon=True).start()

    def _run(self, seen: UpgradeSeen, step: Step, state: ClusterState) -> None:
        began_s, record, error = boottime_s(), replace(seen.record, begun=seen.record.begun | {step}), ""
        try:
            if step in _REPLACING and major_of(self._work.data_dir) != state.generation.major:
                remove_durably(self._config.state_dir / LAST_START_FILE)  # it has the other version's settings
            if step is Step.DISCARD:  # it needs no free disk space
                self._work.discard(state.generation.major)
            else:
                self._work.write_record(record)
                self._seen = replace(seen, record=record)
                built = self._perform(step, state, record) or record.built
                self._work.write_record(done := replace(record, done=record.done | {step}, built=built))
                record = done
        except Exception as raised:  # noqa: BLE001  any failure must be reported, or the cluster would stay frozen
            error = str(raised) or type(raised).__name__
        seconds = round(boottime_s() - began_s, 3)
        self._events.emit("upgrade.step_ended", "warning" if error else "info", step=step, error=error, seconds=seconds)
        self._failures = self._failures + 1 if error else 0
        exhausted, serves = self._failures >= _ATTEMPTS, state.upgrade is not None and state.upgrade.opened
        self._retry_s = boottime_s() + (_SLOW_RETRY_S if exhausted or serves else _RETRY_S)
        failed = {**seen.failed, step: error} if exhausted else seen.failed
        ended = UpgradeSeen(record, step=step, error=error, failed=failed)
        self._seen = None if step is Step.DISCARD and not error else ended
        self._wake()

    def _perform(self, step: Step, state: ClusterState, record: UpgradeRecord) -> Built | None:
        match step:
            case Step.INSTALL:
                self._work.install()
            case Step.REMOVE_OLD:
                self._work.remove_old()
            case Step.SET_ASIDE:
                self._work.remove_new()
                self._work.set_aside()
            case _:
                return self._delegate(PerformStep(step, state, record, self._continues))
        return None

    def _continues(self, progress: str) -> bool:
        self._seen = self._seen and replace(self._seen, progress=progress)
        return not self._cancelled
