"""The Raft leader's checks of an adoption that need a survey of every member."""

from collections.abc import Iterator, Mapping

from appliance.cluster.adoption.values import Adoption, AdoptionPhase, Stage
from appliance.cluster.config import read_policy
from appliance.cluster.state import ClusterState
from appliance.features.adopt.rules import admission
from appliance.features.adopt.rules.admission import AdoptRequest
from appliance.features.adopt.rules.survey import FACTS_LIMIT_S, SETTING, TRIAL_LIMIT_S, AskSurvey, Survey
from appliance.frozen import replace
from appliance.ha.admission.protections import new_cluster_checks
from appliance.ha.admission.spec import RequestContext
from appliance.ha.model.checks import Check, first_failed
from appliance.ha.model.requests import Request
from appliance.node.runtime.cluster_access import ClusterAccess


def examine(request: Request, context: RequestContext, cluster: ClusterAccess) -> tuple[Request, tuple[Check, ...]]:
    """Return the request with the adoption that the surveys show, and the checks. Other requests pass unchanged."""
    if not isinstance(request, AdoptRequest) or not request.surveys:
        return request, ()
    state, begun = context.state, context.state.adoption
    codes = request.accept | (begun.accepted if begun is not None else frozenset())
    surveys = _ask(cluster, dict.fromkeys(sorted(state.members), AskSurvey()), FACTS_LIMIT_S)
    silent = sorted(state.members.keys() - surveys.keys() - (set() if begun is None else set(begun.stages)))
    checks = [Check("member.unreachable", name, False, "did not answer; start its node") for name in silent]
    found, more = admission.topology(surveys, begun)
    left_out = frozenset() if found is None else found.left_out
    checks += (*(check for name in sorted(surveys.keys() - left_out) for check in surveys[name].checks), *more)
    if found is None:
        return request, admission.accepted(tuple(checks), codes, begun)
    primary = surveys[found.primary]
    document = primary.proposal if begun is None else state.config.document
    request = replace(request, found=replace(found, accepted=codes), cluster=primary.cluster, document=document)
    invalid = admission.refusals(state, admission.command(request, context)) if begun is None else ()
    checks += invalid or admission.policy_checks(state, read_policy(document), found, surveys)
    if not invalid and begun is None:
        checks += new_cluster_checks(document, context)
    if not invalid and (begun is None or begun.phase is AdoptionPhase.RELEASING):
        checks += admission.host_checks(state, found, surveys)
        failing = first_failed(admission.accepted(tuple(checks), frozenset(admission.ACCEPTABLE), begun))
        checks += () if failing else _trials(cluster, state, document, found, surveys)
    return request, admission.accepted(tuple(checks), codes, begun)


def _trials(
    cluster: ClusterAccess,
    state: ClusterState,
    document: Mapping[str, object],
    found: Adoption,
    surveys: Mapping[str, Survey],
) -> Iterator[Check]:
    stages = state.adoption.stages if state.adoption is not None else {}
    released, slots = {name for name in stages if stages[name] is not Stage.WATCHED}, tuple(found.old_slots.values())
    servers, segment_mb = (found.primary, *found.standbys), surveys[found.primary].segment_mb
    questions = {
        name: AskSurvey(document, name in released, slots, segment_mb)
        for name in (*servers, *admission.new_members(surveys))
    }
    answers = _ask(cluster, questions, TRIAL_LIMIT_S)
    for name in sorted(questions.keys() - answers.keys()):
        yield Check("config.unexamined", name, False, "could not test the settings; try again")
    checks = [check for name in sorted(answers) for check in answers[name].checks]
    yield from (check for check in checks if not check.code.startswith(SETTING))
    members: dict[tuple[str, str], list[str]] = {}
    for check in (check for check in checks if check.code.startswith(SETTING)):
        members.setdefault((check.detail, check.code), []).append(check.candidate)
    for (detail, code), sharing in sorted(members.items()):
        yield Check(code, "" if len(sharing) == len(servers) else ",".join(sharing), True, detail)


def _ask(cluster: ClusterAccess, questions: Mapping[str, AskSurvey], limit_s: float) -> dict[str, Survey]:
    """Return the answers that arrive in time."""
    return {name: each for name, each in cluster.ask_each(questions, limit_s).items() if isinstance(each, Survey)}
