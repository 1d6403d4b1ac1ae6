"""Ask a running PostgreSQL which settings keep commits from being as durable as the appliance assumes (R7b)."""

from appliance.cluster.durability import waits_for_flush
from appliance.postgres.client.monitor import ASIDE_LIMIT_S, Monitor

_SERVER = """
SELECT name, CASE WHEN source IN ('global', 'database', 'user', 'database user')
  THEN (SELECT f.setting FROM pg_file_settings AS f WHERE lower(f.name) = s.name ORDER BY seqno DESC LIMIT 1)
  ELSE setting END
FROM pg_settings AS s WHERE name IN ('fsync', 'full_page_writes', 'synchronous_commit')
"""
"""A setting of the node's own role or database hides the server's value, which is then taken from its files."""
_EXCEPTIONS = r"""
SELECT 'setting', coalesce(r.rolname, ''), coalesce(d.datname, ''), split_part(entry, '=', 2)
FROM pg_db_role_setting AS s CROSS JOIN unnest(s.setconfig) AS entry
  LEFT JOIN pg_authid AS r ON r.oid = s.setrole LEFT JOIN pg_database AS d ON d.oid = s.setdatabase
WHERE entry ILIKE 'synchronous\_commit=%'
UNION ALL
SELECT 'subscription', s.subname, d.datname, s.subsynccommit
FROM pg_subscription AS s JOIN pg_database AS d ON d.oid = s.subdbid WHERE s.subname NOT LIKE 'citus\_shard\_%'
ORDER BY 1, 2, 3
"""


def unsafe_settings(monitor: Monitor) -> dict[str, str]:
    """Return the server-wide settings in force that defeat durability. Raises PostgresError."""
    rows = [(name, value or "") for name, value in monitor.ask_with_defaults(_SERVER)]
    wrong = (row for row in rows if not (waits_for_flush(row[1]) if row[0] == "synchronous_commit" else row[1] == "on"))
    return {str(name): value for name, value in wrong}


def exceptions(monitor: Monitor) -> tuple[tuple[str, ...], tuple[tuple[str, str], ...]]:
    """Return all exceptions as text, and the subscriptions among them by database and name. Raises PostgresError."""
    found = monitor.execute_prepared(_EXCEPTIONS, (), limit_s=ASIDE_LIMIT_S)
    rows = [[value or "" for value in row] for row in found]
    weak = [(kind, name, database) for kind, name, database, value in rows if not waits_for_flush(value)]
    subscriptions = tuple((database, name) for kind, name, database in weak if kind == "subscription")
    return tuple(_described(*row) for row in weak), subscriptions


def _described(kind: str, name: str, database: str) -> str:
    name, database = ("".join(c if c.isprintable() else "?" for c in text) for text in (name, database))
    if not name:
        return f"database {database}" if database else "all roles"
    subject = f"{'subscription' if kind == 'subscription' else 'role'} {name}"
    return f"{subject} in database {database}" if database else subject
