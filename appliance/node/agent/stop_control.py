"""The questions and actions that the node's shutdown needs beside the control loop's iterations."""

from appliance.cluster.adoption.values import AdoptionPhase
from appliance.cluster.values import Position
from appliance.ha.agent.startup import clean_end
from appliance.ha.model.actions import StopPostgres
from appliance.node.agent.loop import ControlLoop
from appliance.postgres.datadir.directory import postmaster_pid
from appliance.status.snapshot import NodeSnapshot


class StopControl:
    """Used by the control loop's thread only, apart from `wake`."""

    def __init__(self, loop: ControlLoop) -> None:
        self._loop = loop
        self.intent = loop.shutdown

    @property
    def snapshot(self) -> NodeSnapshot | None:
        return self._loop.snapshots.latest

    def wake(self) -> None:
        self._loop.wakeups.wake()

    def keep_lease(self) -> None:
        self._loop.renewer.keep_lease()

    def note_stop(self, action: StopPostgres) -> None:
        self._loop.executor.note_stop(action)

    def said_restarting(self) -> bool:
        """Return whether the Raft leader has acknowledged a report that announced the restart."""
        answered = self._loop.reporter.answered
        return answered is not None and answered.restarting

    def clean_end(self) -> Position | None:
        """Return the end of WAL of a primary that has just shut down cleanly, otherwise None."""
        state = self._loop.replica.view().state
        return clean_end(state, self._loop.observe_host(state, self._loop.policies.of(state)))

    def leaves_server(self) -> bool:
        """Return whether PostgreSQL must outlive the node: it is not adopted yet, or is being returned (R20)."""
        snapshot = self.snapshot
        if snapshot is None or snapshot.seen.adoption is None:
            return False
        undone = snapshot.state.adoption is not None and snapshot.state.adoption.phase is AdoptionPhase.UNDONE
        return undone or (not snapshot.seen.adoption.converted and bool(snapshot.seen.directory.stray_pid))

    def postgres_runs(self) -> bool:
        """Return whether PostgreSQL may be running. Check the data directory too, since the guard may be a new one.

        An unresponsive guard proves nothing, so the result is then True.
        """
        self._loop.keeper.look_at_guard()
        guard = self._loop.keeper.guard_status
        held = guard is None or guard.postmaster is not None
        try:
            return held or postmaster_pid(self._loop.local.data_dir) is not None
        except OSError:
            return True

    def end_job(self) -> None:
        """Kill the running job, which must not outlive a node that is shutting down."""
        job = self._loop.local.jobs.current
        if job is not None:
            job.kill()
