"""The Raft leader's steps in an adoption: the order of the restarts."""

from appliance.cluster.adoption.commands import AdvanceAdoption, AdvanceMember
from appliance.cluster.adoption.values import Adoption, AdoptionPhase, Stage
from appliance.ha.model.reports import fresh_report
from appliance.ha.model.situation import Plan, Situation
from appliance.ha.model.waiting import standstill_s


def advance_adoption(situation: Situation) -> Plan | None:
    """Restart the standbys and then the primary. Until they run again, keep later rules from changing the set."""
    adoption = situation.state.adoption
    if adoption is None or adoption.phase in {AdoptionPhase.RELEASING, AdoptionPhase.PRIMARY}:
        return None
    if adoption.phase is AdoptionPhase.UNDONE:
        return Plan("the adoption is being undone")
    for name, stage in sorted(adoption.stages.items()):
        due = stage is Stage.RESTARTING or (stage is Stage.PREPARED and situation.state.initialised)
        if due and _runs_guarded(situation, name):
            return Plan(f"{name} runs under its guard", (AdvanceMember(name, Stage.GUARDED),))
    if adoption.phase is AdoptionPhase.STANDBYS:
        return _next_restart(situation, adoption)
    if adoption.phase is AdoptionPhase.ADOPTED:
        return None
    stalled_s = standstill_s(situation, situation.leader.epoch_s, adoption.stages)
    over = situation.state.epoch > 1 or stalled_s > situation.policy.primary_start_timeout_s
    if over or adoption.all_reach(Stage.GUARDED):
        return Plan("the restarts of the adoption have ended", (AdvanceAdoption(AdoptionPhase.ADOPTED),))
    return Plan("waiting for the adopted servers to restart")


def _runs_guarded(situation: Situation, name: str) -> bool:
    report = fresh_report(situation.reports, name)
    if (
        report is None
        or name not in situation.state.members
        or report.incarnation != situation.state.members[name].incarnation
    ):
        return False
    if report.adoption is not None and not report.adoption.converted:
        return False
    if not situation.state.initialised:
        upstreams = (seen.report.adoption for seen in situation.reports.values() if seen.report.adoption is not None)
        own = report.adoption.application_name.lower() if report.adoption is not None else ""
        return report.streaming and any(own in upstream.senders for upstream in upstreams)
    primary = fresh_report(situation.reports, situation.state.primary)
    if name == situation.state.primary:
        return report.in_recovery is False
    # The primary lists a walsender only once it has the member's new name, so commits can wait for it (R7b).
    served = primary is not None and any(sender.member == name and sender.streaming for sender in primary.senders)
    return report.streaming and (served or report.upstream != situation.state.primary)


def _next_restart(situation: Situation, adoption: Adoption) -> Plan | None:
    primary = fresh_report(situation.reports, adoption.primary)
    standbys = {name: fresh_report(situation.reports, name) for name in adoption.standbys}
    if not adoption.all_reach(Stage.PREPARED) or Stage.RESTARTING in adoption.stages.values():
        return None
    if primary is None or primary.adoption is None or primary.in_recovery is not False:
        return None
    streaming = {name: r.adoption for name, r in standbys.items() if r is not None and r.streaming and r.adoption}
    if len(streaming) < len(standbys):
        return None
    for name, seen in streaming.items():
        if (
            adoption.stages[name] is Stage.PREPARED
            and seen.reconnects
            and primary.adoption.is_spare(seen.application_name)
        ):
            return Plan(f"restarting standby {name} under its guard", (AdvanceMember(name, Stage.RESTARTING),))
    return Plan(f"restarting the primary {adoption.primary}", (AdvanceAdoption(AdoptionPhase.PRIMARY),))
