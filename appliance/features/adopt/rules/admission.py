"""The operator's requests in an adoption, and the checks on the members' surveys."""

from collections.abc import Iterator, Mapping
from dataclasses import field
from typing import Literal

from appliance.cluster import durability
from appliance.cluster.adoption.commands import (
    AdoptionCommand,
    AdvanceMember,
    BeginAdoption,
    FinishAdoption,
    StartRestarts,
    UndoAdoption,
)
from appliance.cluster.adoption.values import Adoption, Stage
from appliance.cluster.apply import apply
from appliance.cluster.config import Policy
from appliance.cluster.names import slot_name
from appliance.cluster.refusal import Refusal
from appliance.cluster.state import ClusterState
from appliance.cluster.values import NodeRole
from appliance.features.adopt.rules.survey import FACTS_LIMIT_S, TRIAL_LIMIT_S, WARNING, Survey
from appliance.frozen import frozen, replace
from appliance.ha.admission.config import minimums_check
from appliance.ha.admission.spec import ADMIN, OperationSpec, RequestContext
from appliance.ha.model import conflicts
from appliance.ha.model.checks import Check

STANDBY = "adopt.standby"
NOT_KEPT = "adopt.not_kept"
ACCEPTABLE = (
    STANDBY,
    NOT_KEPT,
    "adopt.certificate",
    "adopt.failover",
    "adopt.https",
    "adopt.logical_slots",
    "adopt.pg_hba",
    "adopt.sandbox",
    "adopt.synchronous",
)
"""The checks that an operator can override with `--accept`."""
_LOSES_NO_DATA = frozenset(
    {*ACCEPTABLE, "adopt.pending", "adopt.place"} - {STANDBY, "adopt.failover", "adopt.synchronous"}
)
_OF_ONE_HOST = frozenset({"member.unreachable", "config.parameters", "config.unexamined"})
Step = Literal["begin", "release", "start", "undo", "finish"]


@frozen
class AdoptRequest:
    step: Step
    member: str = ""
    """the host on which `release` or `undo` runs"""
    accept: frozenset[str] = frozenset()
    found: Adoption | None = None
    """set by the Raft leader from the surveys, as are the next two"""
    cluster: str = ""
    document: Mapping[str, object] = field(default_factory=dict, hash=False)
    kind: Literal["adopt"] = "adopt"

    @property
    def surveys(self) -> bool:
        return self.step in {"begin", "start"}

    @property
    def tests_s(self) -> float:
        return FACTS_LIMIT_S + TRIAL_LIMIT_S if self.surveys else 0.0


def command(request: AdoptRequest, context: RequestContext) -> AdoptionCommand:
    match request.step:
        case "begin":
            assert request.found is not None
            return BeginAdoption(request.cluster, request.found, request.document, context.order)
        case "release":
            return AdvanceMember(request.member, Stage.RELEASED, at=context.order.at)
        case "start":
            left_out = frozenset() if request.found is None else request.found.left_out
            return StartRestarts(left_out, request.accept, context.order)
        case "undo":
            return UndoAdoption(request.member, context.order)
        case "finish":
            return FinishAdoption(context.order)


def _checks(request: AdoptRequest, context: RequestContext) -> tuple[Check, ...]:
    state = context.state
    if request.step == "begin":
        exists = state.initialised or state.bootstrap is not None or state.adoption is not None
        detail = f"cluster {state.name} already exists, or its adoption has begun"
        return (Check("bootstrap.done", "", False, detail),) if exists else ()
    if request.step == "start" and context.dry_run and state.adoption is not None and not state.initialised:
        return ()  # it shows the plan, also while hosts remain to be released
    return refusals(state, command(request, context))


def refusals(state: ClusterState, wanted: AdoptionCommand) -> tuple[Check, ...]:
    code, reason = Refusal.parse(apply(state, wanted).refused)
    return (Check(code, "", False, reason),) if code else ()


SPEC = OperationSpec(
    AdoptRequest,
    _checks,
    command,
    conflicts=lambda request, _: conflicts.EXCLUSIVE if request.step == "undo" else conflicts.NONE,
    needs=(ADMIN,),
    dry_run_is_plan=True,
)


def accepted(checks: tuple[Check, ...], codes: frozenset[str], begun: Adoption | None = None) -> tuple[Check, ...]:
    """Let the accepted checks pass, and name the option for the others that could be accepted.

    Once the adoption has begun, a refusal leaves the servers without failover. A check then only warns, unless it
    protects data or the restart of a running server. Its hint is left out, because it may need the old manager.
    """

    def judged(check: Check) -> Check:
        if begun is not None and not check.ok and check.code not in codes:
            of_new_host = check.code in _OF_ONE_HOST and check.candidate not in begun.stages
            if of_new_host or check.code in _LOSES_NO_DATA:
                detail = (
                    check.detail if of_new_host or check.code == "adopt.sandbox" else check.detail.partition("; ")[0]
                )
                return replace(check, ok=True, detail=f"{WARNING}{detail}", warning=True)
        if check.ok or check.code not in ACCEPTABLE:
            return check
        if check.code in codes:
            return replace(check, ok=True, detail=f"accepted: {check.detail}")
        return replace(check, detail=f"{check.detail}; to continue anyway, pass --accept {check.code}")

    return tuple(map(judged, checks))


def topology(surveys: Mapping[str, Survey], begun: Adoption | None) -> tuple[Adoption | None, tuple[Check, ...]]:
    """Find the primary and the standbys that can be adopted. The result is None without exactly one primary."""
    servers = {name: survey for name, survey in sorted(surveys.items()) if survey.source}
    primaries = [name for name, survey in servers.items() if not survey.standby]
    if len(primaries) != 1 or not servers[primaries[0]].system_identifier:
        return None, (Check("adopt.primary", "", False, _not_one_primary(primaries)),)
    name, primary = primaries[0], servers[primaries[0]]
    if begun is not None and (begun.primary, begun.timeline) != (name, primary.timeline):
        detail = f"the primary is no longer {begun.primary} on timeline {begun.timeline}; run `appliance adopt undo`"
        return None, (Check("adopt.primary", name, False, detail),)
    checks = [Check("adopt.primary", name, True, f"is the only primary, on timeline {primary.timeline}")]
    served = {sender for survey in servers.values() for sender in survey.senders}
    standbys = sorted((servers.keys() if begun is None else begun.stages.keys()) - {name})
    checks += (_standby(other, surveys.get(other), primary, served) for other in standbys)
    needed = len(standbys)
    detail = f"has {primary.free_slots} unused replication slots and needs {needed}"
    if primary.free_slots < needed and (begun is None or begun.stages[name] is Stage.RELEASED):
        checks.append(Check("adopt.slots", name, False, f"{detail}; raise max_replication_slots, or drop a slot"))
    found = Adoption(
        source=primary.source,
        primary=name,
        system_identifier=primary.system_identifier,
        timeline=primary.timeline,
        highest_timeline=max(survey.highest_timeline for survey in servers.values()),
        stages=dict.fromkeys(servers, Stage.WATCHED),
        left_out=frozenset(check.candidate for check in checks if check.code == STANDBY and not check.ok),
        old_slots={member: slot for member, survey in servers.items() if (slot := _old_slot(member, survey, servers))},
    )
    return found, tuple(checks)


def _not_one_primary(primaries: list[str]) -> str:
    if len(primaries) > 1:
        return f"{' and '.join(primaries)} are all primaries; resolve that with the old manager first"
    if primaries:
        return f"the primary {primaries[0]} cannot be read"
    return "no member has a running primary; a standby cluster cannot be adopted"


def _standby(name: str, survey: Survey | None, primary: Survey, served: set[str]) -> Check:
    if survey is None or not survey.system_identifier:
        problem = "its server cannot be read"
    elif (survey.system_identifier, survey.major) != (primary.system_identifier, primary.major):
        detail = f"belongs to another PostgreSQL cluster ({survey.system_identifier}); correct its data_dir"
        return Check("adopt.identifier", name, False, detail)
    elif survey.timeline != primary.timeline:
        problem = f"is on timeline {survey.timeline}, and the primary on {primary.timeline}"
    elif not survey.streaming or survey.application_name.lower() not in served:
        problem = "does not stream from a member"
    else:
        return Check(STANDBY, name, True, f"streams on timeline {survey.timeline}, and is adopted without a copy")
    return Check(STANDBY, name, False, f"{problem}, so it would be left out and need `appliance reinit`")


def _old_slot(name: str, survey: Survey, servers: Mapping[str, Survey]) -> str:
    """Patroni also keeps a slot for the primary on its standbys, named as it names all slots."""
    if survey.source == "patroni" and not survey.standby and any(other.slot for other in servers.values()):
        plain = name.lower().replace("-", "_").replace(".", "_")
        return plain[:63]
    return "" if survey.slot == slot_name(name) else survey.slot


def new_members(surveys: Mapping[str, Survey]) -> list[str]:
    """Return the members that have no data yet, and are cloned afterwards."""
    return sorted(name for name, survey in surveys.items() if survey.major and not survey.source)


def host_checks(state: ClusterState, found: Adoption, surveys: Mapping[str, Survey]) -> Iterator[Check]:
    """Check that new members are set up like the primary, and that cascading standbys keep their upstream."""
    primary = surveys[found.primary]
    for name in new_members(surveys):
        if (major := surveys[name].major) != primary.major:
            detail = f"uses PostgreSQL {major}, and the primary {primary.major}; set postgresql.bin_dir"
            yield Check("config.parameters", name, False, detail)
        if missing := ", ".join(key for key in primary.host_settings if key not in surveys[name].host_settings):
            detail = f"its node.yml lacks {missing}; copy that from {found.primary}, and restart the node"
            yield Check(NOT_KEPT, name, False, detail)
    for name in found.standbys:
        cascades = surveys[name].application_name.lower() not in primary.senders
        if cascades and not state.members[name].tags.get("replicatefrom"):
            yield Check(
                NOT_KEPT, name, False, "would stream from the primary instead of a standby; set the tag replicatefrom"
            )


def policy_checks(
    state: ClusterState, policy: Policy, found: Adoption, surveys: Mapping[str, Survey]
) -> Iterator[Check]:
    """Check that the configuration suits the members, and that commits stay as durable as they are."""
    if problems := "; ".join(durability.problems(policy)):
        yield Check("config.invalid", "", False, problems)
    yield minimums_check(state, policy)
    primary = surveys[found.primary]
    yield from _new_failover(state, policy, primary)
    barred = [name for name in found.standbys if state.members[name].nofailover or state.members[name].nosync]
    count = (
        0 if policy.synchronous_mode == "off" else min(policy.synchronous_node_count, len(found.standbys) - len(barred))
    )
    members = {surveys[name].application_name.lower() for name in found.standbys}
    others = sorted(
        name for name, states in primary.senders.items() if set(states) != {"async"} and name not in members
    )
    if others:
        detail = f"commits may wait for {', '.join(others)} now, but only members can be synchronous standbys"
        yield Check("adopt.synchronous", found.primary, False, detail)
    else:
        detail = f"commits wait for {primary.commits_need} of the standbys now, and for {count} afterwards"
        detail += f" (not for {', '.join(barred)}, because of the tag nofailover or nosync)" if barred else ""
        yield Check("adopt.synchronous", found.primary, count >= primary.commits_need, detail)


def _new_failover(state: ClusterState, policy: Policy, primary: Survey) -> Iterator[Check]:
    """Give asynchronous servers no automatic failover that they did not have, because it can lose commits."""
    with_data = [member for member in state.members.values() if member.role is not NodeRole.WITNESS]
    electable = sorted(member.name for member in with_data if not member.nofailover)
    if primary.fails_over or policy.synchronous_mode != "off" or len(with_data) < 2 or not electable:
        return
    detail = (
        "the servers have no automatic failover now, and one with asynchronous replication can lose acknowledged"
        " commits; set bootstrap.config.synchronous_mode to quorum, or tags.nofailover to true on"
        f" {', '.join(electable)}, and restart the node processes"
    )
    yield Check("adopt.failover", "", False, detail)
