"""Read why the sessions of a lasting lock queue take their locks."""

from collections.abc import Collection

from appliance.features.activity.rules.intents import Intent, intent_of
from appliance.features.activity.rules.locks import Tree
from appliance.features.activity.sql import LIMIT_S, array
from appliance.postgres.client.monitor import Monitor
from appliance.postgres.util.errors import PostgresError

_STATEMENTS = """
WITH strong AS MATERIALIZED (
  SELECT pid, database, relation, granted FROM pg_locks
  WHERE locktype = 'relation' AND (NOT granted OR mode IN ('ShareLock', 'ShareRowExclusiveLock', 'AccessExclusiveLock'))
)
SELECT pid, query, date_part('epoch', clock_timestamp() - state_change), pid IN (
    -- The lock that the others wait for proves nothing: it may come from LOCK TABLE.
    SELECT pid FROM strong WHERE (database, relation) NOT IN (SELECT database, relation FROM strong WHERE NOT granted))
FROM pg_stat_activity
WHERE (state <> 'idle' OR pid = ANY ($1::int8[]))
  AND datid IN (SELECT datid FROM pg_stat_activity WHERE pid = ANY ($1::int8[]))
"""


def read_intents(monitor: Monitor, trees: Collection[Tree]) -> dict[int, Intent]:
    """Return those of the roots and of every busy session in their databases, or none after an error."""
    if not trees:
        return {}
    pids = {pid for tree in trees for pid in (tree.root.pid, tree.waits[0].session.pid)}
    try:
        rows = monitor.execute(_STATEMENTS, [array(pids)], limit_s=LIMIT_S)
    except PostgresError:  # the queue must be reported in any case
        return {}
    by_text = {text: intent_of(text or "") for text in {row[1] for row in rows}}
    return {
        int(pid or 0): by_text[text]._replace(idle_s=float(idle_s or 0), has_changed_schema=has_changed == "t")
        for pid, text, idle_s, has_changed in rows
    }
