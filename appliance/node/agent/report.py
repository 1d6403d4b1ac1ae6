"""Build this node's report for the Raft leader and the API from one observation. No I/O."""

from collections.abc import Callable
from datetime import UTC, datetime

from appliance import __version__
from appliance.cluster.config import Policy
from appliance.cluster.member_validation import announcement_refused
from appliance.cluster.state import FORMAT, ClusterState
from appliance.cluster.values import NodeRole, Position
from appliance.frozen import replace
from appliance.ha.agent.alerts import alerts
from appliance.ha.agent.connection_gate import why_closed
from appliance.ha.agent.decide import wants_lease
from appliance.ha.agent.sites import site_report, unconfirmed
from appliance.ha.agent.startup import copying, progress
from appliance.ha.agent.upgrade import reported_upgrade
from appliance.ha.agent.upstream import source
from appliance.ha.agent.votes import cast_vote, not_promotable, replay_pending
from appliance.ha.model.actions import Decision
from appliance.ha.model.disk.directory_kind import DirectoryKind
from appliance.ha.model.disk.storage import hoards
from appliance.ha.model.observation import Observation
from appliance.ha.model.predicates import awaits_recovery, behind, needs_rebuild, strange
from appliance.ha.model.reports import CertificateSeen, Report, Vitals
from appliance.ha.slots.physical import reported, slots_problem
from appliance.node.agent.shutdown_intent import ShutdownIntent
from appliance.node.instance.convert import served_member, started_at
from appliance.node.runtime.defect_log import DefectLog
from appliance.postgres.client.status_query import ServerStatus
from appliance.postgres.client.status_query import ServerStatus as Answer
from appliance.status.snapshot import WalSenderSeen
from raft import View

REFUSED_S = 30.0
"""Backoff after `pre_promote` refuses. Without it, a script that always refuses would run ten times a second."""
_EXIT_S = 0.5
"""A killed PostgreSQL usually exits in less time."""
_JOB_STATUS = {"initialise": "initializing new cluster", "clone": "creating replica"}


def status(observation: Observation) -> str:
    """Return PostgreSQL's state in Patroni's terms, or `witness`, which Patroni does not have."""
    if observation.me.role is NodeRole.WITNESS:
        return "witness"
    if observation.job is not None and observation.job.running and observation.job.kind in _JOB_STATUS:
        return _JOB_STATUS[observation.job.kind]
    if observation.stopping_s is not None:
        return "stopping"
    if observation.postmaster is not None:
        return "running" if observation.instance is not None else "starting"
    if observation.directory.stray_pid:
        return "running"
    crashed = observation.directory.kind is DirectoryKind.CLUSTER and not observation.directory.shut_down
    crashed = crashed and not (observation.upgrade is not None and observation.upgrade.converts)
    return "crashed" if crashed and observation.job is None else "stopped"


def make_report(
    state: ClusterState,
    observation: Observation,
    policy: Policy,
    answer: Answer | None,
    doing: str,
    certificate: CertificateSeen | None = None,
) -> Report:
    # R13a: data from another cluster or from before a quorum recovery has no position.
    ours = strange(state, observation) is None and not awaits_recovery(state, observation)
    upgrading = observation.upgrade.progress if observation.upgrade is not None else ""
    refused, vote = observation.not_promoted, cast_vote(state, observation)
    instance, directory = (
        (observation.instance, observation.directory) if ours else (None, replace(observation.directory, timeline=0))
    )
    return Report(
        node=observation.me.name,
        incarnation=directory.incarnation if ours else "",
        notes=observation.notes,
        directory=observation.directory.kind,
        running=observation.postmaster is not None,
        in_recovery=instance.in_recovery if instance is not None else None,
        timeline=instance.timeline if instance is not None else directory.timeline,
        lsn=instance.lsn if instance is not None else 0,
        received_lsn=instance.received_lsn if instance is not None else 0,
        replayed_lsn=instance.replayed_lsn if instance is not None else 0,
        streaming=instance.streaming if instance is not None else False,
        status=status(observation),
        doing=f"{doing} ({observation.activity})"
        if observation.activity is not None and observation.activity.seconds >= 2
        else doing,
        activity=observation.activity,
        stop_estimate=observation.stop_estimate,
        killed=observation.killed,
        outlives_kill=bool(observation.killed) and (observation.killed_s or 0.0) > _EXIT_S,
        killed_after=Position(directory.timeline, directory.checkpoint_lsn)
        if ours and observation.killed and directory.shut_down
        else None,
        vote=vote,
        renew_epoch=wants_lease(state, observation),
        checkpointed_operation=observation.checkpointed_operation,
        progress=progress(observation.job) if observation.job is not None and observation.job.running else upgrading,
        postmaster_start=started_at(answer) if answer is not None else "",
        conf_load_time=instance.conf_load_time if instance is not None else "",
        server_version=answer.server_version if answer is not None else 0,
        pending=instance.pending if instance is not None else {},
        config_version=instance.config_version if instance is not None else 0,
        new_slots=observation.logical.new,
        version=__version__,
        oldest_lsn=instance.oldest_lsn if instance is not None else 0,
        certificate=certificate,
        senders=instance.senders if instance is not None and not instance.in_recovery else (),
        wants_rebuild=needs_rebuild(state, observation) is not None,
        format=FORMAT,
        watchdog=observation.watchdog,
        storage=observation.storage,
        slot_wal=hoards(observation.storage, instance.slot_wal) if instance is not None else {},
        refuses_writes=instance.refuses_writes if instance is not None else False,
        refuses=refused.error if refused is not None and refused.seconds < REFUSED_S else "",
        slots=reported(state, observation, policy) if ours else (),
        upstream=source(state, observation) if instance is not None and instance.streaming else "",
        copy_bytes=observation.copy_bytes,
        commit_wait=observation.commit_wait,
        session_module=observation.session_module,
        copying=copying(observation.job),
        damaged=directory.kind is DirectoryKind.CLUSTER and bool(directory.problem),
        restoring=instance is not None and instance.restoring,
        drift=observation.drift,
        slots_problem=slots_problem(state, observation, policy),
        silent_s=observation.unseen_s,
        starting=observation.postmaster is not None and observation.unseen_s > observation.postmaster.age_s,
        trouble=observation.trouble,
        file_reload=observation.file_reload,
        holds_clients=instance is not None and instance.admits and instance.holds_clients,
        gate=why_closed(state, observation) if instance is not None else "",
        objection=announcement_refused(state, observation.me) or "",
        replay_pending=vote is not None and replay_pending(observation),
        not_promotable=not_promotable(observation) or unconfirmed(state, observation, policy)
        if vote is not None
        else "",
        unfit=observation.unfit,
        health=observation.health,
        unarchived=observation.unarchived,
        lag=observation.lag if ours else None,
        reverted=directory.reverted,
        unstreamed_s=instance.silent_s
        if instance is not None and instance.upstream and not instance.restoring
        else 0.0,
        durability=observation.durability if observation.postmaster is not None else None,
        archived=observation.archived if ours else None,
        alerts=alerts(state, observation),
        adoption=observation.adoption,
        generation=state.generation.number,
        upgrade=reported_upgrade(observation),
        lost=observation.lost,
        source=observation.source.report,
        source_lag_bytes=observation.source.lag_bytes,
        site=site_report(state, observation),
        redo_lsn=instance.redo_lsn if instance is not None and state.site is not None else 0,
    )


def vitals(index: int, state: ClusterState, answer: Answer | None) -> Vitals:
    counts = () if answer is None else (answer.transactions, answer.connections)
    return Vitals(index, state.config.version, *counts)


def walsenders(answer: Answer | None, state: ClusterState) -> tuple[WalSenderSeen, ...]:
    """Show a member's walsender under the plain member name, as Patroni does."""
    senders = answer.walsenders if answer is not None else ()
    return tuple(
        WalSenderSeen(
            s.user, served_member(state, s) or s.application_name, s.client_addr, s.state, s.sync_state, s.sync_priority
        )
        for s in senders
    )


def replay_timestamp(answer: Answer | None) -> str | None:
    """Format the replay time as Python prints an aware datetime, which clients of Patroni's API parse."""
    if answer is None or answer.replay_timestamp is None:
        return None
    return str(datetime.fromtimestamp(answer.replay_timestamp, UTC))


class ReportBuilder:
    """Used by the control loop only."""

    def __init__(
        self,
        shutdown: ShutdownIntent,
        defects: DefectLog,
        certificate: Callable[[], CertificateSeen | None] = lambda: None,
        amend: Callable[[Report], Report] = lambda report: report,
    ) -> None:
        """`amend` adds the fields that no decision of this node depends on."""
        self._shutdown = shutdown
        self._defects = defects
        self._certificate = certificate
        self._amend = amend
        self.latest: Report | None = None

    def build(
        self,
        view: View[ClusterState],
        observation: Observation,
        policy: Policy,
        decision: Decision,
        answer: ServerStatus | None,
    ) -> Report:
        report = make_report(view.state, observation, policy, answer, decision.because, self._certificate())
        # A new process that has not replayed its log yet requests no lease, but still counts as restarting.
        is_replaying = behind(view.state, observation) is not None
        report = replace(
            report,
            renew_epoch=None if decision.halted else report.renew_epoch,
            ending=self._shutdown.ending,
            prepares_end=self._shutdown.prepares_end,
            restarting=self._shutdown.restarting or is_replaying,
            vitals=vitals(view.index, view.state, answer),
            alerts=(*report.alerts, *self._defects.alerts),
        )
        self.latest = self._amend(report)
        return self.latest
