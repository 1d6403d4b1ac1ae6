"""Identify the objects that a change of the configuration drops. The Raft leader asks, and the primary answers."""

from collections.abc import Mapping
from contextlib import closing, suppress

from appliance.cluster.config import Policy, read_policy
from appliance.cluster.declared.policy import newly_absent
from appliance.cluster.declared.values import Drop, ObjectPath
from appliance.features.declared import catalog
from appliance.features.declared.preloading import configured_libraries, declared_extensions
from appliance.frozen import replace
from appliance.ha.admission.spec import RequestContext
from appliance.ha.model import requests
from appliance.ha.model.checks import Check, runs_owner_code
from appliance.ha.model.declared import AskObjects, FoundObject, FoundObjects
from appliance.node.runtime.cluster_access import ClusterAccess, Unanswered
from appliance.postgres.client.primary_session import PrimarySession, reason
from appliance.postgres.config.preload import commands_to_load, missing_libraries
from appliance.postgres.util.errors import PostgresError

_ASK_LIMIT_S = 10.0
_OPTIONS = ("statement_timeout=2s",)


def examine(
    request: requests.Request, context: RequestContext, cluster: ClusterAccess
) -> tuple[requests.Request, tuple[Check, ...]]:
    """Return the request with its drops, and a check for each new `absent` entry. Other requests pass unchanged."""
    if not isinstance(request, requests.Configure):
        return request, ()
    before = context.state.config.document
    scripts = _extension_scripts(read_policy(before), read_policy(request.document(before)))
    request, checks = _examine_drops(request, context, cluster)
    return request, (*checks, *scripts, *_preloading(read_policy(before), read_policy(request.document(before))))


def _preloading(before: Policy, after: Policy) -> tuple[Check, ...]:
    added = [name for name in declared_extensions(after) if name not in declared_extensions(before)]
    configured = configured_libraries(after)
    if not (lacking := [name for name in added if missing_libraries([name], configured)]):
        return ()
    detail = f"{', '.join(lacking)}: needs preloading; run {commands_to_load(lacking, configured)}"
    return (Check("declared.preload", "", True, detail),)


def _extension_scripts(before: Policy, after: Policy) -> tuple[Check, ...]:
    changed = [
        f"{extension} in {name}"
        for name, database in after.databases.items()
        for extension, wanted in database.extensions.items()
        if not wanted.absent
        and (name not in before.databases or before.databases[name].extensions.get(extension) != wanted)
    ]
    risk = "an extension's script runs as a superuser, and can call functions that other roles have put in its schema"
    return (runs_owner_code(f"{risk}: {', '.join(changed)}"),) if changed else ()


def _examine_drops(
    request: requests.Configure, context: RequestContext, cluster: ClusterAccess
) -> tuple[requests.Configure, tuple[Check, ...]]:
    state, request = context.state, replace(request, drops=())
    document = request.document(state.config.document)
    new = tuple(sorted(newly_absent(state.config.document, document)))
    if not new:
        return request, ()
    if state.standby is not None or read_policy(document).source is not None:
        return request, tuple(_nothing(path, "this is a standby cluster") for path in new)
    answer = _ask(cluster, state.primary, AskObjects(new))
    if answer.problem:
        hint = "try again later, or leave out the new absent entries"
        detail = f"cannot identify the objects to drop: {answer.problem}; {hint}"
        return request, (Check("declared.unverified", "", False, detail),)
    found = {each.path: each for each in answer.objects}
    checks = (
        Check("declared.drop", "", True, f"DROPS {'.'.join(path)}{found[path].description}")
        if path in found
        else _nothing(path, "it does not exist")
        for path in new
    )
    drops = (Drop(each.path, each.identity, state.config.version + 1) for each in answer.objects)
    return replace(request, drops=tuple(drops)), tuple(checks)


def _nothing(path: ObjectPath, why: str) -> Check:
    return Check("declared.absent", "", True, f"{'.'.join(path)}: drops nothing, because {why}")


def _ask(cluster: ClusterAccess, primary: str | None, question: AskObjects) -> FoundObjects:
    if primary is None:
        return FoundObjects(problem="there is no primary")
    answer = cluster.ask(primary, question, _ASK_LIMIT_S)
    if isinstance(answer, Unanswered):
        return FoundObjects(problem=f"{primary}: {answer.reason}")
    return answer if isinstance(answer, FoundObjects) else FoundObjects(problem=f"{primary}: unexpected response")


def find_objects(question: AskObjects, target: Mapping[str, str], own_database: str) -> FoundObjects:
    """Look the objects up in the local primary."""

    def connect(database: str) -> closing[PrimarySession]:
        return closing(PrimarySession(database, target, _OPTIONS))

    try:
        with connect(own_database) as session:
            return FoundObjects(tuple(filter(None, (_find(session, connect, path) for path in question.paths))))
    except PostgresError as error:
        return FoundObjects(problem=reason(error))


def _find(session: PrimarySession, connect: catalog.Connect, path: ObjectPath) -> FoundObject | None:
    if not (identity := catalog.identity(session, connect, path)):
        return None
    with suppress(PostgresError):  # the size of a large or damaged database must not prevent its drop
        return FoundObject(path, identity, catalog.description(session, connect, path))
    return FoundObject(path, identity)
