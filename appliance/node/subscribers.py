"""Hand each status snapshot to the parts of the node that follow the control loop. None of them may wait."""

import threading
from dataclasses import dataclass
from typing import Protocol

from appliance.ha.model.observation import Observation
from appliance.node.agent.lease_keeper import LeaseKeeper
from appliance.node.agent.site_lease import SiteLease
from appliance.node.api_loader import ApiLoader
from appliance.node.clients import Clients
from appliance.node.features.scheduler import Scheduler
from appliance.node.instance.manager import LocalPostgres
from appliance.node.instance.pending_actions import PendingActions
from appliance.node.instance.upgrade_steps import UpgradeSteps
from appliance.node.runtime.defect_log import DefectLog, contained
from appliance.node.runtime.priority import Priorities, Processes
from appliance.node.tls.node_certificates import NodeCertificates
from appliance.status.snapshot import NodeSnapshot


class Follower(Protocol):
    def see(self, snapshot: NodeSnapshot, /) -> None: ...


@dataclass(kw_only=True)
class Subscribers:
    """Used by the control loop only."""

    defects: DefectLog
    local: LocalPostgres
    keeper: LeaseKeeper
    pending_actions: PendingActions
    upgrade: UpgradeSteps
    priorities: Priorities
    helper_pids: tuple[int, ...]
    """the processes that hold the virtual IPs"""
    clients: Clients
    site_lease: SiteLease
    features: Scheduler
    certificates: NodeCertificates
    others: tuple[Follower, ...]
    """an exception in one of them is reported, and does not stop the node"""
    api: ApiLoader

    def publish(self, snapshot: NodeSnapshot) -> None:
        """Pass on the snapshot of an iteration."""
        step = self.pending_actions.upgrade_step
        self.pending_actions.upgrade_step = None
        if step is not None:
            self.upgrade.start(step, snapshot.state)
        with contained("Priorities", self.defects.record):
            self.priorities.follow(self._urgent_processes(snapshot.observation))
        self.clients.route(snapshot)
        self.site_lease.policy = snapshot.policy
        self.features.step(snapshot)
        self.certificates.see(snapshot)
        for part in self.others:
            with contained(type(part).__name__, self.defects.record):
                part.see(snapshot)
        self._start_api(snapshot)

    def publish_renewal(self, snapshot: NodeSnapshot) -> None:
        """Pass on a snapshot in which only the lease, the ages and the members' statistics are new."""
        self.clients.route(snapshot)
        self.features.repeat(snapshot)
        self.certificates.see_renewal(snapshot)
        self._start_api(snapshot)

    def _start_api(self, snapshot: NodeSnapshot) -> None:
        lease = snapshot.observation.lease
        self.api.start(snapshot.taken_s, renewing=lease is not None and lease.adopted)

    def _urgent_processes(self, observation: Observation) -> Processes:
        """Return the threads and processes that a change of primary waits for."""
        guard, instance, job = self.keeper.guard_status, observation.instance, self.local.jobs.current
        postmaster = guard.postmaster.pid if guard and guard.postmaster else 0
        helpers = self.helper_pids
        if instance is not None:
            helpers += (self.local.monitor.backend_pid, instance.receiver_pid, *(s.pid for s in instance.senders))
        return Processes(
            frozenset(thread.native_id or 0 for thread in threading.enumerate()),
            job.pid if job is not None and job.kind == "rewind" else 0,
            postmaster,
            (*helpers, guard.pid if guard else 0),
            starting=bool(postmaster) and observation.postmaster is not None and not observation.postmaster.started,
        )
