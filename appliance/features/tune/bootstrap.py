"""Add the derived settings to a new cluster's configuration, on the Raft leader."""

import time

from appliance.cluster.config import merged
from appliance.features.tune.rules.proposal import AskHost, data_members, propose, read_survey
from appliance.frozen import replace
from appliance.ha.admission.spec import RequestContext
from appliance.ha.model.checks import Check
from appliance.ha.model.requests import TUNE_WAIT_S, Bootstrap
from appliance.node.runtime.cluster_access import ClusterAccess


def examine(request: Bootstrap, context: RequestContext, cluster: ClusterAccess) -> tuple[Bootstrap, tuple[Check, ...]]:
    """A quorum suffices for a bootstrap, so an unknown member leaves the cluster untuned and refuses nothing."""
    state, until_s = context.state, time.monotonic() + TUNE_WAIT_S
    names = data_members(state, context.replicas.addresses)
    surveys = {
        name: read_survey(cluster.fetch(name, AskHost(), max(0.1, until_s - time.monotonic()))) for name in names
    }
    tuning = propose(state, request.document, surveys)
    if tuning.problem:
        detail = f"PostgreSQL is NOT tuned, because {tuning.problem}; run `appliance config tune` later"
    else:
        detail = "PostgreSQL's settings are derived from the hosts; `appliance config tune --dry-run` explains them"
    return replace(request, document=merged(request.document, tuning.patch)), (Check("tune.hosts", "", True, detail),)
