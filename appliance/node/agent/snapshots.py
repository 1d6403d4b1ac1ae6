"""Keep the latest status snapshot, and the counters and samples that span iterations."""

from collections.abc import Callable

from appliance.cluster.state import ClusterState
from appliance.config.model import NodeConfig
from appliance.frozen import replace
from appliance.ha.model.reports import of_generation
from appliance.node.agent.lease_keeper import LeaseKeeper
from appliance.node.agent.publish import Heard, Round, published, renewed
from appliance.node.agent.reporter import Reporter
from appliance.node.agent.samples import Sampler
from appliance.node.leader.coordinator import Coordinator
from appliance.node.runtime.counters import counted, known_reports, writable_age_s
from appliance.node.runtime.defect_log import DefectLog, contained
from appliance.node.runtime.event_log import EventLog
from appliance.status.snapshot import Meter, NodeSnapshot
from raft import ReplicaStatus


class Snapshots:
    """Used by the control loop only."""

    def __init__(
        self,
        config: NodeConfig,
        raft_status: Callable[[], ReplicaStatus],
        reporter: Reporter,
        keeper: LeaseKeeper,
        coordinator: Coordinator,
        events: EventLog,
        defects: DefectLog,
    ) -> None:
        self._config = config
        self._raft_status = raft_status
        self._reporter = reporter
        self._keeper = keeper
        self._coordinator = coordinator
        self._events = events
        self._defects = defects
        self._meter = Meter()
        self._sampler = Sampler()
        self.latest: NodeSnapshot | None = None

    def build(self, began_s: float, done: Round) -> NodeSnapshot:
        """Return the snapshot of the iteration that began at `began_s`. It becomes the latest."""
        status = self._raft_status()
        was_removed = self.latest is not None and self.latest.raft.removed_by
        if status.removed_by and not was_removed:
            self._events.emit("raft.removed", "error", by=status.removed_by)
        snapshot = published(self._config, done, self.heard(done.view.state, done.taken_s), status, self.latest)
        self.latest = self._measured(began_s, snapshot)
        return self.latest

    def with_current_lease(self, snapshot: NodeSnapshot) -> NodeSnapshot:
        """Return the snapshot with the lease and the members' reports from the Raft leader's last response."""
        at_s = snapshot.taken_s
        return renewed(snapshot, self._keeper.seen(at_s), self.heard(snapshot.state, at_s))

    def renew(self) -> NodeSnapshot:
        assert self.latest is not None
        self.latest = self.with_current_lease(self.latest)
        return self.latest

    def heard(self, state: ClusterState, at_s: float) -> Heard:
        reports = of_generation(state, self._reporter.reports(at_s))
        return Heard(reports, self._reporter.contact_s(), self._reporter.leader_says, self._reporter.problem)

    def _measured(self, began_s: float, snapshot: NodeSnapshot) -> NodeSnapshot:
        """Count the iteration, and add the counters and samples to its snapshot."""
        writable_s = writable_age_s(snapshot.state, snapshot.policy, known_reports(snapshot))
        self._meter = counted(self._meter, began_s, snapshot.taken_s, writable_s=writable_s)
        self._coordinator.saw_writes(writable_s, snapshot.reports.get(snapshot.state.primary or ""))
        with contained("the status samples", self._defects.record):
            return replace(snapshot, meter=self._meter, recent=self._sampler.see(snapshot))
        return replace(snapshot, meter=self._meter)
