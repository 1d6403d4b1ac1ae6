"""Read Citus' catalog. No query here waits for a user's table or for another group."""

from appliance.features.citus.runtime.session import Session
from appliance.ha.model.linked.citus import NodeRow, RebalanceJob

_ROWS = """
SELECT nodeid, groupid, CASE nodecluster WHEN 'default' THEN noderole::text ELSE 'other' END, nodename, nodeport,
  isactive, metadatasynced OR NOT hasmetadata, shouldhaveshards
FROM pg_dist_node ORDER BY nodeid
"""
_PLACEMENTS = "pg_dist_placement JOIN pg_dist_shard USING (shardid) JOIN pg_dist_partition USING (logicalrelid)"
_SHARDS = f"SELECT groupid, count(*) FROM {_PLACEMENTS} WHERE repmodel <> 't' GROUP BY 1"  # noqa: S608
_TABLES = f"SELECT DISTINCT logicalrelid::text FROM {_PLACEMENTS} WHERE groupid = $1 ORDER BY 1"  # noqa: S608
_OWN_SHARD = f"SELECT FROM {_PLACEMENTS} WHERE groupid = $1 AND (repmodel <> 't' OR groupid = 0) LIMIT 1"
_JOB = """
SELECT job_id, state, count(status), count(*) FILTER (WHERE status = 'done'),
  left(min(message) FILTER (WHERE retry_count > 0 AND status NOT IN ('done', 'cancelled')), 300)
FROM pg_dist_background_job LEFT JOIN pg_dist_background_task USING (job_id)
WHERE job_id = (SELECT max(job_id) FROM pg_dist_background_job WHERE job_type = 'rebalance') GROUP BY 1, 2
"""
"""citus_rebalance_status() asks every worker, and fails while one is down."""


def node_rows(session: Session, *, with_shards: bool = False) -> list[NodeRow]:
    shards = {(group, "primary"): int(count) for group, count in session.ask(_SHARDS)} if with_shards else {}
    return [
        NodeRow(
            database=session.database,
            id=int(number),
            group=int(group),
            role=role,
            host=host,
            port=int(port),
            active=active == "t",
            synced=synced == "t",
            takes_shards=takes == "t",
            shards=shards.get((group, role), 0),
        )
        for number, group, role, host, port, active, synced, takes in session.ask(_ROWS)
    ]


def tables_on(session: Session, group: int) -> list[str]:
    """Return the quoted names of the tables with a placement in this group."""
    return session.column(_TABLES, group)


def last_job(session: Session) -> RebalanceJob | None:
    for number, state, tasks, done, error in session.ask(_JOB):
        return RebalanceJob(session.database, int(number), state, int(tasks), int(done), " ".join(error.split()))
    return None


def running_job(session: Session) -> RebalanceJob | None:
    job = last_job(session)
    return job if job is not None and job.running else None


def moves_shards(session: Session) -> bool:
    """Policy 2 is the drop of a finished move's source."""
    return running_job(session) is not None or bool(session.ask("SELECT FROM pg_dist_cleanup WHERE policy_type <> 2"))


def has_data(session: Session, group: int) -> bool:
    """A worker's copies of reference tables do not count."""
    return bool(session.ask(_OWN_SHARD, group))


def local_group(session: Session) -> int:
    """A worker has 0 until the coordinator has added it."""
    return int(session.column("SELECT groupid FROM pg_dist_local_group")[0])
