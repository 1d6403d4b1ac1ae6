"""Read what the session module counts, with the names of the roles and databases. Older revisions count nothing."""

from appliance.postgres.client.monitor import Monitor

_LIMIT_S = 2.0
_COUNTS = """
WITH module AS (SELECT current_setting('appliance.session_clients', true)::json AS lists),
entries (list, database, role, reason, count) AS (
  SELECT 'pinned', (e ->> 1)::oid, (e ->> 2)::oid, e ->> 3, 1 FROM module, json_array_elements(lists -> 'pinned') e
  UNION ALL
  SELECT 'refused', (e ->> 0)::oid, (e ->> 1)::oid, e ->> 2, (e ->> 3)::numeric
  FROM module, json_array_elements(lists -> 'refused') e
)
SELECT list, coalesce(r.rolname::text, role::text), coalesce(d.datname::text, database::text),
  reason, sum(count)
FROM entries LEFT JOIN pg_database d ON d.oid = database LEFT JOIN pg_roles r ON r.oid = role
GROUP BY 1, 2, 3, 4
"""
"""A dropped role or database is named by its OID."""
_PINNED_PIDS = """
SELECT rolname, e ->> 0
FROM json_array_elements(current_setting('appliance.session_clients', true)::json -> 'pinned') e
  JOIN pg_roles ON oid = (e ->> 2)::oid
"""

Group = tuple[str, str, str]
"""a role, a database and a reason"""


def read_counts(monitor: Monitor) -> dict[str, dict[Group, int]]:
    """Return the lists `pinned` and `refused`. Raises PostgresError."""
    lists: dict[str, dict[Group, int]] = {"pinned": {}, "refused": {}}
    for name, role, database, reason, count in monitor.execute_prepared(_COUNTS, (), limit_s=_LIMIT_S):
        lists[name or ""][role or "", database or "", reason or ""] = int(count or 0)
    return lists


def read_pinned_pids(monitor: Monitor) -> dict[str, set[int]]:
    """Return the pinned backends by role. Raises PostgresError."""
    pids: dict[str, set[int]] = {}
    for role, pid in monitor.execute_prepared(_PINNED_PIDS, (), limit_s=_LIMIT_S):
        pids.setdefault(role or "", set()).add(int(pid or 0))
    return pids
