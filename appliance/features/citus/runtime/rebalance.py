"""On the coordinator's primary: check, plan, start and stop the moves of shards. The jobs are Citus' own."""

from collections.abc import Iterator
from contextlib import closing

from appliance.cluster.citus.groups import linked_groups, open_primary
from appliance.features.citus.rules.admission import (
    AskCitus,
    CitusAnswer,
    RebalanceRequest,
    RemoveGroupRequest,
    group_named,
)
from appliance.features.citus.runtime import catalog
from appliance.features.citus.runtime.duty import Round, Shared
from appliance.features.citus.runtime.session import Session, Sessions
from appliance.ha.model.checks import Check
from appliance.postgres.client.primary_session import reason
from appliance.postgres.util.errors import PostgresError

_NAMES_SHOWN = 10
_STALL_S = 60.0
_PLAN = """
SELECT source.groupid, target.groupid, table_name::text, count(*) FROM get_rebalance_table_shards_plan()
JOIN pg_dist_node AS source ON (source.nodename, source.nodeport) = (sourcename, sourceport)
JOIN pg_dist_node AS target ON (target.nodename, target.nodeport) = (targetname, targetport)
GROUP BY 1, 2, 3 ORDER BY 1, 2
"""
_WITHOUT_IDENTITY = """
SELECT logicalrelid::text, repmodel = 't' AND EXISTS (
  SELECT groupid FROM pg_dist_node WHERE noderole = 'primary' AND isactive
  EXCEPT SELECT groupid FROM pg_dist_placement JOIN pg_dist_shard AS s USING (shardid) WHERE s.logicalrelid = c.oid
), repmodel = 't'
FROM pg_dist_partition JOIN pg_class AS c ON c.oid = logicalrelid
WHERE relkind = 'r' AND pg_get_replica_identity_index(c.oid) IS NULL ORDER BY 1
"""
"""A reference table matters only if some group still lacks its copy."""


def start(session: Session, *, drain_only: bool, block_writes: bool) -> int:
    """Return the job's ID, or 0 if no shard has to move."""
    sql = "SELECT citus_rebalance_start(drain_only => $1, shard_transfer_mode => $2)"
    ((job,),) = session.ask_long(sql, drain_only, "block_writes" if block_writes else "auto", stall_s=_STALL_S)
    return int(job or 0)


def stop(session: Session) -> int:
    """Return the job's ID, or 0 if none is running."""
    job = catalog.running_job(session)
    if job is not None and job.state != "cancelling":
        session.ask("SELECT citus_job_cancel($1)", job.id)
    return job.id if job is not None else 0


def answer(shared: Shared, asked: AskCitus) -> CitusAnswer:
    now, request = shared.now(), asked.request
    if now is None or not now.databases:
        return CitusAnswer((_failed("citus.not_ready", "the coordinator's primary is not ready; try again"),))
    try:
        with closing(Sessions(shared.config)) as opened:
            sessions = [opened[name] for name in now.databases]
            if isinstance(request, RebalanceRequest):
                return _rebalance(now, sessions, request, dry_run=asked.dry_run)
            return CitusAnswer(tuple(check for each in sessions for check in _removal_checks(now, each, request)))
    except PostgresError as error:
        return CitusAnswer((_failed("citus.failed", f"{reason(error)}; see `appliance citus status`"),))


def _failed(code: str, detail: str) -> Check:
    return Check(code, "", False, detail)


def _rebalance(now: Round, sessions: list[Session], request: RebalanceRequest, *, dry_run: bool) -> CitusAnswer:
    """A job that is already running is followed, so that a repeated request does nothing new."""
    running = {job.database: job.id for job in map(catalog.running_job, sessions) if job is not None}
    checks = [Check("citus.plan", "", True, f"{name}: job {job} is running") for name, job in running.items()]
    if request.stop:
        stopped = {} if dry_run else {each.database: stop(each) for each in sessions if each.database in running}
        return CitusAnswer(tuple(checks) or (_failed("citus.plan", "no rebalance is running"),), stopped)
    idle = [session for session in sessions if session.database not in running]
    unready = [check for session in idle for check in _readiness(now, session)]
    checks += unready or [check for session in idle for check in _plan(now, session, request)]
    if dry_run or not all(check.ok for check in checks):
        return CitusAnswer(tuple(checks))
    started = {each.database: start(each, drain_only=False, block_writes=request.block_writes) for each in idle}
    return CitusAnswer(tuple(checks), {name: job for name, job in (running | started).items() if job})


def _name(now: Round, group: int) -> str:
    return now.cards[group].cluster or now.state.name if group in now.cards else f"group {group}"


def _is_available(now: Round, group: int) -> bool:
    seen = now.links.get(linked_groups(now.state)[group].id)
    return seen is not None and seen.up and bool(open_primary(now.cards[group]))


def _readiness(now: Round, session: Session) -> Iterator[Check]:
    registered = {row.group for row in catalog.node_rows(session)}
    for group in sorted(linked_groups(now.state)):
        if not _is_available(now, group):
            yield _failed("citus.unavailable", f"{_name(now, group)} is unavailable; see `appliance citus status`")
        elif group not in registered:
            yield _failed("citus.rows", f"{_name(now, group)} is not in pg_dist_node yet; see `appliance citus status`")


def _plan(now: Round, session: Session, request: RebalanceRequest) -> Iterator[Check]:
    moves = session.ask_long(_PLAN, stall_s=_STALL_S)
    for source, target in dict.fromkeys((move[0], move[1]) for move in moves):
        count = sum(int(move[3]) for move in moves if move[:2] == [source, target])
        route = f"from {_name(now, int(source))} to {_name(now, int(target))}"
        yield Check("citus.plan", "", True, f"{session.database}: {count} shards move {route}")
    if not moves:
        yield Check("citus.plan", "", True, f"{session.database}: no shard has to move")
    elif not request.block_writes:
        yield from _identities(session, {move[2] for move in moves})


def _identities(session: Session, moving: set[str]) -> Iterator[Check]:
    found = session.ask(_WITHOUT_IDENTITY)
    if names := [name for name, copied, reference in found if copied == "t" or (name in moving and reference == "f")]:
        more = f" and {len(names) - _NAMES_SHOWN} more" if len(names) > _NAMES_SHOWN else ""
        yield _failed(
            "citus.replica_identity",
            f"{session.database}: no primary key or replica identity index on {', '.join(names[:_NAMES_SHOWN])}{more};"
            " add one, or use --block-writes",
        )


def _removal_checks(now: Round, session: Session, request: RemoveGroupRequest) -> Iterator[Check]:
    group = group_named(now.state, request.name)
    if group is None or now.state.citus.removal is not None:  # it is followed or cancelled
        return
    if catalog.running_job(session) is not None:
        yield _failed("citus.busy", "a rebalance is running; wait for it, or run `appliance citus rebalance --stop`")
    primaries = [row for row in catalog.node_rows(session, with_shards=True) if row.role == "primary"]
    shards = sum(row.shards for row in primaries if row.group == group)
    holds = f"{session.database}: {_name(now, group)} holds the only copy of {shards} shards"
    if shards and not any(row.active and row.takes_shards for row in primaries if row.group != group):
        yield _failed("citus.only_copy", f"{holds}, and no other group can take them; add a worker group first")
    elif shards and not _is_available(now, group):
        yield _failed("citus.only_copy", f"{holds}, and is unavailable; start or restore it first")
    else:
        yield Check("citus.plan", "", True, f"{session.database}: {shards} shards move from {_name(now, group)}")
    if shards and not request.block_writes:
        yield from _identities(session, set(catalog.tables_on(session, group)))
