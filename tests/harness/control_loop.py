"""Wire the real control loop around surroundings that a test supplies, as `node/daemon.py` does for a real node."""

import math
from types import SimpleNamespace

from appliance.cluster.values import NodeRole
from appliance.config.sections import NO_WATCHDOG
from appliance.ha.model.linked.links import UNLINKED
from appliance.node.agent.decision_log import DecisionLog
from appliance.node.agent.executor import Executor
from appliance.node.agent.failsafe import Failsafe
from appliance.node.agent.lease_keeper import LeaseKeeper
from appliance.node.agent.loop import ControlLoop
from appliance.node.agent.policies import Policies
from appliance.node.agent.renewer import Renewer
from appliance.node.agent.report import ReportBuilder
from appliance.node.agent.reporter import Reporter
from appliance.node.agent.shutdown_intent import ShutdownIntent
from appliance.node.agent.snapshots import Snapshots
from appliance.node.leader.coordinator import Coordinator
from appliance.node.runtime.defect_log import DefectLog


def control_loop(
    name,
    cluster,
    *,
    replica,
    guard,
    local,
    notes,
    observer,
    pending_actions,
    events,
    wakeups,
    publish,
    on_slow_renewal=lambda _: None,
    log_plan=lambda *_: None,
    linked=lambda _: UNLINKED,
    lease_limit_s=lambda: math.inf,
    amend=lambda report: report,
    make_executor=Executor,
    make_snapshots=Snapshots,
):
    config = SimpleNamespace(name=name, cluster=cluster, role=NodeRole.DATA, watchdog=NO_WATCHDOG)
    defects, policies, intent = DefectLog(events), Policies(), ShutdownIntent()
    reporter = Reporter(replica, wakeups.note_response)
    failsafe = Failsafe(name, replica, notes, wakeups.wake)
    coordinator = Coordinator(replica, wakeups.wake, log_plan, linked, defects.record)
    keeper = LeaseKeeper(guard, notes, reporter, failsafe, events, lease_limit_s)
    reports = ReportBuilder(intent, defects, amend=amend)
    snapshots = make_snapshots(config, replica.status, reporter, keeper, coordinator, events, defects)

    def policy():
        return policies.of(replica.view().state)

    renewer = Renewer(policy, keeper, reporter, reports, snapshots, on_slow_renewal, publish)
    executor = make_executor(
        name, replica, local, guard, notes, pending_actions, events, wakeups.wake, keep_lease=renewer.keep_lease
    )
    return ControlLoop(
        config=config,
        replica=replica,
        policies=policies,
        events=events,
        defects=defects,
        local=local,
        notes=notes,
        guard=guard,
        keeper=keeper,
        failsafe=failsafe,
        observer=observer,
        shutdown=intent,
        decisions=DecisionLog(events, defects),
        executor=executor,
        coordinator=coordinator,
        reports=reports,
        reporter=reporter,
        snapshots=snapshots,
        publish=publish,
        renewer=renewer,
        wakeups=wakeups,
    )
