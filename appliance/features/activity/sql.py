"""Read the sessions of the local server. No query here reads or plans a user's table."""

import json
from collections.abc import Collection
from typing import Any

from appliance.features.activity.rules.intents import Intent, intent_of
from appliance.features.activity.rules.locks import Tree
from appliance.features.activity.rules.sample import (
    PREPARED,
    STARTING,
    Client,
    Counters,
    Holder,
    Lock,
    Logging,
    Sample,
    Session,
    Subscription,
    Totals,
)
from appliance.postgres.client.monitor import Monitor
from appliance.postgres.config.settings import SUPERUSER
from appliance.postgres.util.errors import PostgresError

LIMIT_S = 10.0
_SAMPLE = f"""
WITH sessions AS MATERIALIZED (
  SELECT pid, backend_type, datname, usename, application_name, client_addr, state, wait_event_type, wait_event,
    query_id, xact_start, backend_xid, backend_xmin, leader_pid, backend_start, state_change,
    -- left() would fail on the text of a database with another encoding.
    CASE WHEN $1::bool THEN substring(query FROM '^[ -~]{{{{0,12}}}}') END AS command,
    (starts_with(backend_type, 'Citus Maintenance Daemon') OR (usename = '{SUPERUSER}' AND CASE
      WHEN starts_with(application_name, 'citus_internal') THEN query ~ 'dump_local_wait_edges|pg_prepared_xacts'
      ELSE client_addr IS NULL AND application_name = 'appliance citus' END)) IS TRUE AS maintains_citus
  FROM pg_stat_activity WHERE pid <> pg_backend_pid()
), prepared AS MATERIALIZED (
  SELECT -(transaction::text::int8) AS pid, * FROM pg_prepared_xacts WHERE NOT pg_is_in_recovery()
), locks AS MATERIALIZED (
  SELECT pid, virtualtransaction, transactionid, locktype, mode, granted, waitstart, relation,
    concat(locktype, ':', database, ':', relation, ':', page, ':', tuple, ':', virtualxid, ':', transactionid, ':',
      classid, ':', objid, ':', objsubid) AS target
  FROM pg_locks
  WHERE ($2::bool OR EXISTS (SELECT FROM sessions WHERE wait_event_type = 'Lock'))
    AND NOT fastpath AND mode <> 'SIReadLock'
), contested AS MATERIALIZED (
  SELECT coalesce(l.pid, (  -- a prepared transaction has no process, but a lock on its own ID
      SELECT p.pid FROM locks AS own JOIN prepared AS p ON p.transaction = own.transactionid
      WHERE own.pid IS NULL AND own.virtualtransaction = l.virtualtransaction LIMIT 1)) AS pid,
    target, locktype, mode, granted, waitstart, relation
  FROM locks AS l WHERE target IN (SELECT target FROM locks WHERE NOT granted)
)
SELECT json_build_object(
  'now', date_part('epoch', now()),
  'in_recovery', pg_is_in_recovery(),
  'feedback', current_setting('hot_standby_feedback')::bool,
  'sessions', (
    SELECT json_agg(json_build_array(
      pid, coalesce(backend_type, ''), coalesce(datname, ''), coalesce(usename, ''), coalesce(application_name, ''),
      coalesce(host(client_addr), ''), coalesce(state, ''), coalesce(wait_event_type, ''), coalesce(wait_event, ''),
      coalesce(query_id::text, ''), coalesce(floor(date_part('epoch', xact_start))::int8, 0),
      CASE WHEN coalesce(backend_xid, backend_xmin) IS NULL THEN -1
        ELSE greatest(age(backend_xid), age(backend_xmin), 0) END,
      coalesce(leader_pid, 0),
      (client_addr IS NULL AND usename = '{SUPERUSER}' AND starts_with(application_name, 'appliance')) IS TRUE,
      xact_start < now() - interval '1s' AND pid IN (
        SELECT (pg_stat_get_progress_info(command)).pid
        FROM unnest('{{{{VACUUM,ANALYZE,CREATE INDEX}}}}'::text[]) AS command
        UNION ALL SELECT pid FROM pg_stat_progress_cluster)))
    FROM sessions
    WHERE (state <> 'idle' AND (backend_type <> 'walsender' OR xact_start IS NOT NULL))
      OR pid IN (SELECT pid FROM contested)),
  'prepared', (
    SELECT json_agg(json_build_array(pid, database, owner, floor(date_part('epoch', prepared))::int8,
      age(transaction), starts_with(gid, 'citus_')))
    FROM prepared),
  'locks', (
    SELECT json_agg(json_build_array(pid, target, locktype, mode, granted,
      coalesce(date_part('epoch', now() - waitstart)::real, 0), coalesce(relation, 0)::int8))
    FROM contested WHERE pid IS NOT NULL),
  'rows', (SELECT json_agg(json_build_array(pid, relation::int8)) FROM locks WHERE locktype = 'tuple' AND granted),
  'totals', CASE WHEN $1::bool THEN json_build_object(
    'connections', (SELECT count(*) FROM sessions WHERE backend_type = 'client backend'),
    'max_connections', current_setting('max_connections')::int,
    'holders', (
      SELECT json_agg(json_build_array(datname, usename, total, active, in_transaction, application, address))
      FROM (
        SELECT datname, usename, count(*) AS total, count(*) FILTER (WHERE state = 'active') AS active,
          count(*) FILTER (WHERE starts_with(state, 'idle in')) AS in_transaction,
          mode() WITHIN GROUP (ORDER BY application_name COLLATE "C") AS application,
          coalesce(host(mode() WITHIN GROUP (ORDER BY client_addr)), '') AS address
        FROM sessions WHERE backend_type = 'client backend' AND datname IS NOT NULL AND usename IS NOT NULL
        GROUP BY 1, 2 ORDER BY 3 DESC, 1, 2 LIMIT 5) AS holders),
    'counters', (
      SELECT json_agg(json_build_array(datname, pg_stat_get_db_xact_commit(oid), pg_stat_get_db_xact_rollback(oid),
        pg_stat_get_db_deadlocks(oid), pg_stat_get_db_sessions(oid),
        pg_stat_get_db_tuples_inserted(oid) + pg_stat_get_db_tuples_updated(oid) + pg_stat_get_db_tuples_deleted(oid),
        pg_stat_get_db_blocks_fetched(oid)))
      FROM pg_database),
    'closed_databases', (
      SELECT json_agg(datname) FROM pg_database WHERE NOT datallowconn OR datistemplate OR datconnlimit = -2),
    'clients', (
      SELECT json_agg(json_build_array(pid, datname, usename,
        (backend_start < now() - interval '2s' AND (state = 'active' OR state_change > now() - interval '10s')) IS TRUE,
        (upper(command COLLATE "C") ^@ 'COMMIT' OR upper(command COLLATE "C") IN ('END', 'END;')
          OR upper(command COLLATE "C") LIKE ANY (ARRAY['SAVEPOINT %', 'RELEASE %', 'ROLLBACK TO %'])) IS TRUE,
        (state = 'idle in transaction (aborted)') IS TRUE))
      FROM sessions WHERE backend_type = 'client backend' AND datname IS NOT NULL AND usename IS NOT NULL
        AND NOT maintains_citus
        AND NOT (client_addr IS NULL AND usename = '{SUPERUSER}' AND starts_with(application_name, 'appliance'))),
    'citus_sessions', (SELECT json_agg(datname) FROM sessions WHERE maintains_citus AND datname IS NOT NULL),
    'logging', json_build_array(current_setting('log_line_prefix'), current_setting('log_destination'),
      current_setting('logging_collector')::bool, current_setting('log_error_verbosity'),
      current_setting('log_min_messages'), current_setting('log_min_error_statement'),
      current_setting('lc_messages'), current_setting('track_counts')::bool,
      current_setting('track_activities')::bool, (
        SELECT coalesce(string_agg(DISTINCT split_part(setting, '=', 1), ', '), '')
        FROM pg_db_role_setting, unnest(setconfig) AS setting
        WHERE setting ~* '^(log_min_messages=(log|fatal|panic)|track_(counts|activities)=(of|f|n|0))'
          OR setting ~ '^lc_messages=(?!(C|POSIX|en)([._]|$)|$)')),
    'subscriptions', (
      SELECT json_agg(json_build_array(subname, datname, subenabled,
        EXISTS (SELECT FROM pg_stat_get_subscription(s.oid) WHERE relid IS NULL AND received_lsn IS NOT NULL),
        {{errors}}))
      FROM pg_subscription AS s JOIN pg_database AS d ON d.oid = subdbid
      WHERE NOT pg_is_in_recovery() AND subname !~ '^(appliance|citus)_')) END)
"""  # noqa: S608
_ERRORS = "(SELECT apply_error_count + {sync} FROM pg_stat_get_subscription_stats(s.oid)), subdisableonerr"
_SAMPLE_SINCE = {
    19: _SAMPLE.format(errors=_ERRORS.format(sync="sync_table_error_count + sync_seq_error_count")),
    15: _SAMPLE.format(errors=_ERRORS.format(sync="sync_error_count")),
    0: _SAMPLE.format(errors="0, false"),
}
"""By the first major version that has its statistics of subscriptions, newest first."""
_LOGIN = Session(0, STARTING, "", "", "", "", "starting", "Lock", "relation", "", 0, -1, 0, False, False)
_STATEMENTS = """
SELECT pid, query FROM pg_stat_activity WHERE pid = ANY ($1::int8[])
UNION ALL
SELECT -(transaction::text::int8), gid FROM pg_prepared_xacts WHERE -(transaction::text::int8) = ANY ($1::int8[])
"""
_EXAMPLES = """
SELECT DISTINCT ON (datname, query_id) datname, query_id, query FROM pg_stat_activity WHERE query_id = ANY ($1::int8[])
"""
_INTENTS = """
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


def read_sample(monitor: Monitor, major: int, *, totals: bool, locks: bool = False) -> Sample:
    """With `totals` or `locks`, read the locks although no listed session waits: a login that waits is not listed."""
    query = next(text for since, text in _SAMPLE_SINCE.items() if major >= since)
    found = json.loads(
        monitor.execute_prepared(query, [str(totals), str(totals or locks)], limit_s=LIMIT_S)[0][0] or ""
    )
    sessions = [Session._make(row) for row in found["sessions"] or ()]
    for pid, database, owner, began, xid_age, is_of_citus in found["prepared"] or ():
        # Citus completes its own prepared transactions, and its feature reports them.
        blank = Session(
            pid, PREPARED, database or "", owner or "", "", "", "prepared", "", "", "", 0, 0, 0, False, False
        )
        sessions.append(blank._replace(began=began, xid_age=xid_age, is_own=is_of_citus))
    tables = dict(found["rows"] or ())  # a session holds the lock of a row while it waits for the row's writer
    held = [Lock._make(row) for row in found["locks"] or ()]
    held = [each._replace(relation=tables.get(each.pid, 0)) if each.kind == "transactionid" else each for each in held]
    listed = {each.pid for each in sessions}
    sessions += (_LOGIN._replace(pid=each.pid) for each in held if not each.granted and each.pid not in listed)
    return Sample(
        unix_s=found["now"],
        sessions=tuple(sessions),
        locks=tuple(held),
        in_recovery=found["in_recovery"],
        sends_feedback=found["feedback"],
        totals=found["totals"] and _totals(**found["totals"]),
    )


def _totals(
    connections: int,
    max_connections: int,
    holders: list[list[Any]] | None,
    counters: list[list[Any]] | None,
    subscriptions: list[list[Any]] | None,
    closed_databases: list[str] | None,
    clients: list[list[Any]] | None,
    logging: list[Any],
    citus_sessions: list[str] | None,
) -> Totals:
    return Totals(
        connections=connections,
        max_connections=max_connections,
        holders=tuple(Holder(*row) for row in holders or ()),
        counters=tuple(map(Counters._make, counters or ())),
        subscriptions=tuple(map(Subscription._make, subscriptions or ())),
        clients=tuple(map(Client._make, clients or ())),
        closed_databases=tuple(closed_databases or ()),
        logging=Logging._make(logging),
        citus_sessions=tuple(citus_sessions or ()),
    )


def existing_roles(monitor: Monitor, names: Collection[str]) -> set[str]:
    """The names come from refused logins, and so can be any text."""
    if not names:
        return set()
    rows = monitor.execute("SELECT rolname FROM pg_roles", limit_s=LIMIT_S)
    return {name for (name,) in rows if name is not None and name in names}


def read_examples(monitor: Monitor, query_ids: Collection[int]) -> dict[tuple[str, str], str]:
    """Return a current statement by database and query ID. A sampled session may run another one by now."""
    rows = monitor.execute(_EXAMPLES, [array(query_ids)], limit_s=LIMIT_S)
    return {(database or "", query_id or ""): text or "" for database, query_id, text in rows}


def read_statements(monitor: Monitor, pids: Collection[int]) -> dict[int, str]:
    """Return the last statement of each session, and the name of each prepared transaction. Never store them."""
    rows = monitor.execute(_STATEMENTS, [array(pids)], limit_s=LIMIT_S)
    return {int(pid or 0): text or "" for pid, text in rows}


def array(numbers: Collection[int]) -> str:
    return "{" + ",".join(map(str, numbers)) + "}"


def read_intents(monitor: Monitor, trees: Collection[Tree]) -> dict[int, Intent]:
    """Read why the roots and the busy sessions in their databases take their locks. Return none after an error."""
    if not trees:
        return {}
    pids = {pid for tree in trees for pid in (tree.root.pid, tree.waits[0].session.pid)}
    try:
        rows = monitor.execute(_INTENTS, [array(pids)], limit_s=LIMIT_S)
    except PostgresError:  # the queue must be reported in any case
        return {}
    by_text = {text: intent_of(text or "") for text in {row[1] for row in rows}}
    return {
        int(pid or 0): by_text[text]._replace(idle_s=float(idle_s or 0), has_changed_schema=has_changed == "t")
        for pid, text, idle_s, has_changed in rows
    }
