"""The checks with which a request reads the table of protections."""

from collections.abc import Mapping

from appliance.cluster import synchronous
from appliance.cluster.config import Policy, policy_in_force, read_policy
from appliance.cluster.state import FORMAT, ClusterState
from appliance.cluster.values import Member, NodeRole
from appliance.frozen import replace
from appliance.ha.admission.spec import RequestContext
from appliance.ha.model import protections
from appliance.ha.model.checks import Check
from appliance.ha.model.commit_wait import CommitWait
from appliance.ha.model.protections import Subject
from appliance.ha.model.reports import ReportSeen


def new_cluster_checks(document: Mapping[str, object], context: RequestContext) -> tuple[Check, ...]:
    """Check a bootstrap or an adoption. Both start PostgreSQL, so only the installed modules count."""
    state = context.state
    # A listed member that has never started counts as a data node. If it is none, `status` asks for the choice.
    absent = {name: Member(name, NodeRole.DATA, "", "", "") for name in context.replicas.voters}
    expected = replace(state, members={**absent, **state.members}, format=FORMAT)
    hosts = [
        replace(host, commit_wait=host.commit_wait and CommitWait(problem=host.commit_wait.problem))
        for host in protections.reported_hosts(context.reports)
    ]
    return protections.refusals(protections.missing(Subject(expected, read_policy(document), document), hosts))


def change_checks(
    state: ClusterState, document: Mapping[str, object], reports: Mapping[str, ReportSeen]
) -> tuple[Check, ...]:
    """Refuse a configuration that gives up a protection without naming it, for example by leaving its key out."""
    # A module that the change asks for can be loaded only afterwards.
    hosts = [replace(host, commit_wait=None) for host in protections.reported_hosts(reports)]

    def lacking(given: Mapping[str, object]) -> dict[str, protections.Gap]:
        return {gap.protection.code: gap for gap in protections.gaps(Subject(state, read_policy(given), given), hosts)}

    before = lacking(state.config.document)
    return tuple(
        Check(code, "", False, _how_to_change(gap))
        for code, gap in lacking(document).items()
        if not gap.is_off and code not in before
    )


def lost_protections(before: ClusterState, after: ClusterState) -> tuple[Check, ...]:
    """Refuse a change of the members that would end a protection, such as a tag that leaves one standby."""
    document = before.config.document
    policy = policy_in_force(before)
    known = {gap.protection.code for gap in protections.missing(Subject(before, policy, document), ())}
    found = protections.missing(Subject(after, policy, document), ())
    return protections.refusals(gap for gap in found if gap.protection.code not in known)


def _how_to_change(gap: protections.Gap) -> str:
    row = gap.protection
    if not row.key:
        return f"{gap.message}; {gap.remedy}"
    return f"without {row.key}, {gap.risk}; set it to {row.on}, or to {row.off} to accept that"


def starts_alone(state: ClusterState, policy: Policy) -> tuple[Check, ...]:
    """Announce that commits do not wait at first, for an operation that can leave no standby (R7c)."""
    if policy.synchronous_mode_strict is not None or not synchronous.is_strict(state, policy):
        return ()
    detail = "if no standby is left, the primary accepts commits alone, on one disk, until the first standby streams"
    return (Check("sync.starts_alone", "", True, detail),)


def unlogged_tables(state: ClusterState, reports: Mapping[str, ReportSeen]) -> tuple[Check, ...]:
    """Name the tables that a planned change of the primary empties."""
    seen = reports.get(state.primary or "")
    health = None if seen is None else seen.report.health
    if health is None or not health.unlogged:
        return ()
    detail = (
        f"EMPTIES the unlogged tables, such as {', '.join(health.unlogged)}, because PostgreSQL does not replicate"
        " them; `ALTER TABLE ... SET LOGGED` keeps a table's rows"
    )
    return (Check("primary.unlogged", "", True, detail, warning=True),)
