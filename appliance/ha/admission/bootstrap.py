"""The request to initialize a new cluster."""

from collections.abc import Mapping

from appliance.cluster import durability
from appliance.cluster.apply import apply
from appliance.cluster.commands import BeginBootstrap, BootstrapDamaged, BootstrapFromBackup, BootstrapWithOptions
from appliance.cluster.config import read_policy
from appliance.cluster.refusal import Refusal
from appliance.cluster.state import ClusterState
from appliance.cluster.values import NodeRole
from appliance.ha.admission.config import minimums_check
from appliance.ha.admission.protections import new_cluster_checks, starts_alone
from appliance.ha.admission.spec import Peers, RequestContext
from appliance.ha.model import requests
from appliance.ha.model.checks import Check
from appliance.ha.model.disk.directory_kind import DirectoryKind
from appliance.ha.model.reports import FRESH_S, ReportSeen


def is_early(state: ClusterState, reports: Mapping[str, ReportSeen], peers: Peers) -> bool:
    """A bootstrap is validated against all connected nodes, which may have only just started."""
    formats = {name: seen.report.format for name, seen in reports.items() if seen.age_s <= FRESH_S}
    if not peers.connected <= state.members.keys():
        return True
    # The defaults of a new cluster depend on its format, which is raised after the last member's first report.
    return peers.known <= formats.keys() and state.format < min(formats.values(), default=0)


def bootstrap_checks(request: requests.Bootstrap, context: RequestContext) -> tuple[Check, ...]:
    """Check that the cluster is new, the node's data directory is empty, and PostgreSQL accepts the settings."""
    state, reports = context.state, context.reports
    done = Check("bootstrap.done", "", not state.initialised, _initialised(state))
    if not done.ok:
        # The other checks would advise the operator to move the cluster's data away.
        return (done,)
    node = request.node
    running = "no bootstrap is running"
    if state.bootstrap is not None:
        running = f"{state.bootstrap.node} is initializing the cluster; if its host is lost, try again in 15 s"
    checks = [done, Check("bootstrap.running", "", state.bootstrap is None, running)]
    if request.standby_of != (peer := state.site.peer if state.site is not None else ""):
        linked = (
            f"is linked to {peer}; pass --standby-of {peer}"
            if peer
            else "has no link; see `appliance link accept --help`"
        )
        return (*checks, Check("bootstrap.link", "", False, f"this cluster {linked}"))
    seen = reports.get(node)
    alive = seen is not None and seen.age_s <= FRESH_S and node in state.members
    detail = "is up" if alive else "has not reported: check that its node process is running"
    checks.append(Check("member.unknown", node, alive, detail))
    if alive and state.members[node].role is NodeRole.WITNESS:
        return (*checks, Check("bootstrap.witness", node, False, "is a witness: bootstrap on a node with PostgreSQL"))
    if waiting := sorted(name for name, other in reports.items() if other.report.adoption and other.report.running):
        detail = f"a running server on {', '.join(waiting)} waits for `appliance adopt`; a bootstrap would ignore it"
        return (*checks, Check("adopt.running", "", False, detail))
    if seen is not None:
        kind = seen.report.directory
        free = kind in {DirectoryKind.MISSING, DirectoryKind.EMPTY}
        hint = "" if free else ": move it away, set postgresql.data_dir, or bootstrap on another node"
        checks.append(Check("bootstrap.directory_not_empty", node, free, f"its data directory is {_shown(kind)}{hint}"))
    remedy = f"{request.objection}; correct its node.yml and restart its node process"
    detail = remedy if request.objection else "its PostgreSQL accepts all parameters"
    checks.append(Check("bootstrap.parameters", node, not request.objection, detail))
    code, reason = Refusal.parse(
        apply(state, BeginBootstrap(request.cluster, request.node, request.document, "")).refused
    )
    if not code and (reason := "; ".join(durability.problems(read_policy(request.document)))):
        code = "config.invalid"
    fits = code != "config.invalid"
    checks.append(Check("config.invalid", "", fits, "the configuration is valid for these members" if fits else reason))
    if code:
        return tuple(checks)
    policy = read_policy(request.document)
    return (
        *checks,
        minimums_check(state, policy),
        *new_cluster_checks(request.document, context),
        *starts_alone(state, policy),
    )


def _shown(kind: DirectoryKind) -> str:
    return {
        DirectoryKind.CLUSTER: "already a PostgreSQL data directory",
        DirectoryKind.FOREIGN: "not empty and holds other files",
    }.get(kind, str(kind))


def _initialised(state: ClusterState) -> str:
    if not state.initialised:
        return "the cluster is not bootstrapped yet"
    return f"cluster {state.name} is already bootstrapped, system identifier {state.system_identifier}"


def bootstrap_command(request: requests.Bootstrap, context: RequestContext) -> BeginBootstrap | BootstrapFromBackup:
    begin = BeginBootstrap(request.cluster, request.node, request.document, context.id, order=context.order)
    if request.plan is None:
        return begin
    if request.keep_passwords or request.repository_time_s:
        return BootstrapWithOptions(
            begin,
            request.plan,
            allow_damage=request.allow_damage,
            keep_passwords=request.keep_passwords,
            repository_time_s=request.repository_time_s,
        )
    restore = BootstrapDamaged if request.allow_damage else BootstrapFromBackup
    return restore(begin, request.plan)
