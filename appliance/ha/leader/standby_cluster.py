"""The Raft leader's rule for a standby cluster: choose the standby leader, and start a promotion's election (R24)."""

from appliance.cluster.records import Order
from appliance.cluster.sites.roles import awaited_end
from appliance.cluster.standby.commands import ElectAfterDrain, NameStandbyLeader
from appliance.cluster.standby.steps import has_stopped
from appliance.cluster.standby.values import StandbyStage
from appliance.cluster.values import NodeRole
from appliance.ha.election.eligibility import leader_candidates
from appliance.ha.model.disk.storage import hung_after_s, why_stalled
from appliance.ha.model.situation import Plan, Situation


def lead_standby_cluster(situation: Situation) -> Plan | None:
    state, standby, appointment = situation.state, situation.state.standby, situation.state.appointment
    if standby is None or appointment is None or standby.stage is StandbyStage.ELECTING:
        return None
    if standby.stage is StandbyStage.DEMOTING:
        return (
            _name(situation, appointment.node, f"{appointment.node} has stopped as the primary")
            if has_stopped(state)
            else None
        )
    if state.election is not None:
        return _name(situation, appointment.node, "the promotion was cancelled")
    seen = situation.reports.get(appointment.node)
    source = seen.report.source if seen is not None and seen.age_s <= situation.policy.failure_timeout_s else None
    drained = source is not None and source.drained and awaited_end(state) is None
    if standby.stage is StandbyStage.DRAINING and drained and state.pause is None:
        return Plan(
            f"{appointment.node} has all available WAL of the source",
            (ElectAfterDrain(state.epoch, situation.wall_time),),
        )
    return None if state.pause is not None else _replace(situation, appointment.node)


def _replace(situation: Situation, leader: str) -> Plan | None:
    """Replace a standby leader that cannot receive WAL. An unreachable source is no reason."""
    seen, limit_s = situation.reports.get(leader), situation.policy.failure_timeout_s
    if situation.leader.leading_s <= limit_s:
        return None  # the first reports are still arriving
    able = [name for name in leader_candidates(situation.state, situation.reports) if name != leader]
    # A start of the node process takes about as long as failure_timeout, and PostgreSQL streams meanwhile.
    if (
        seen is None
        or seen.age_s > (situation.policy.ttl_s if seen.report.restarting else limit_s)
        or seen.report.ending
    ):
        # Without a usable copy, any member can fetch one from the source.
        return _name(
            situation, next(iter(able or _reporting(situation, leader)), ""), f"{leader} is unreachable or stopping"
        )
    report, member = seen.report, situation.state.members[leader]
    if member.maintenance is not None:
        why = "is in maintenance"
    elif report.wants_rebuild:
        why = "must be rewound or reinitialized"
    elif why_stalled(report.storage, hung_after_s(situation.policy)) is not None:
        why = "has a hung disk or postmaster"
    elif not report.running and situation.leader.epoch_s > limit_s and leader not in situation.state.about_to_stop:
        why = "has no running PostgreSQL"
    else:
        return None
    return _name(situation, next(iter(able), ""), f"{leader} {why}")


def _reporting(situation: Situation, leader: str) -> list[str]:
    kept = situation.state.upgrade.kept if situation.state.upgrade is not None else ""
    members = (m for m in situation.state.members.values() if m.role is not NodeRole.WITNESS and m.name != leader)
    heard = (
        (m, situation.reports[m.name])
        for m in members
        if m.name in situation.reports and not m.nofailover and m.name != kept
    )
    return sorted(
        m.name for m, seen in heard if seen.age_s <= situation.policy.failure_timeout_s and not seen.report.ending
    )


def _name(situation: Situation, node: str, reason: str) -> Plan | None:
    command = NameStandbyLeader(situation.state.epoch, node, Order("", reason, situation.wall_time))
    return Plan(f"{reason}: {node} becomes the standby leader", (command,)) if node else None
