"""Look up the text of query IDs in the local server. The text goes only into the answer, never into a file or a log."""

import re
import time
from collections.abc import Collection, Sequence
from contextlib import closing

from appliance.features.activity import sql
from appliance.features.activity.messages import Statement, Statements
from appliance.postgres.client.conninfo import HEALTH_CHECK
from appliance.postgres.client.monitor import Monitor
from appliance.postgres.client.session import open_session
from appliance.postgres.config.preload import libraries_in
from appliance.postgres.util.errors import PostgresError

EXTENSION = "pg_stat_statements"
TEXT_LIMIT = 2000
_SEARCH_LIMIT_S = 3.0
_QUERY_LIMIT_S = 2.0
_QUERY_ID = re.compile(r"-?[0-9]{1,19}")
_SETTINGS = "SELECT current_setting('shared_preload_libraries'), current_setting('compute_query_id')"
_DATABASES = "SELECT datname FROM pg_database WHERE datallowconn AND datconnlimit <> -2"  # `postgres` is a template
_SCHEMA = "SELECT extnamespace::regnamespace FROM pg_extension WHERE extname = 'pg_stat_statements'"
_TEXTS = f"""
SELECT coalesce(d.datname, ''), coalesce(r.rolname, ''), s.queryid, left(s.query, {TEXT_LIMIT}), s.calls,
  (SELECT coalesce(j ->> 'mean_exec_time', j ->> 'mean_time') FROM to_jsonb(s) AS j)  -- renamed in its version 1.8
FROM {{schema}}.pg_stat_statements AS s
  LEFT JOIN pg_database AS d ON d.oid = s.dbid LEFT JOIN pg_roles AS r ON r.oid = s.userid
WHERE s.queryid = ANY ($1::int8[]) AND s.query IS NOT NULL ORDER BY s.calls DESC LIMIT 300
"""  # noqa: S608


def read_statements(monitor: Monitor, wanted: Collection[str], likely: Sequence[str]) -> Statements:
    """Use and close `monitor`. The extension is looked for in the `likely` databases first."""
    query_ids = [int(each) for each in wanted if _QUERY_ID.fullmatch(each)]
    try:
        with closing(monitor):
            ((preloaded, computes),) = monitor.execute(_SETTINGS)
            databases = [name or "" for (name,) in monitor.execute(_DATABASES)]
            # pg_stat_statements lists a statement only after it has completed once.
            examples = sql.read_examples(monitor, query_ids)
    except PostgresError as error:
        return Statements("unknown", problem=_first_line(error))
    running = [Statement(database, "", query_id, text[:TEXT_LIMIT]) for (database, query_id), text in examples.items()]
    libraries = libraries_in(preloaded or "")
    state, problem, listed = "not_loaded", "", list[Statement]()
    if EXTENSION in libraries:
        databases.sort(key=lambda name: (name != monitor.database, name not in likely, name == "template1"))
        state, problem, listed = _search(monitor, databases, query_ids)
    return Statements(state, (*listed, *running[:100]), preloaded or "", computes or "", problem)


def _search(monitor: Monitor, databases: Sequence[str], query_ids: Collection[int]) -> tuple[str, str, list[Statement]]:
    """The extension's view shows the whole server, so any one database that has it will do."""
    until_s = time.monotonic() + _SEARCH_LIMIT_S
    problem = ""
    for index, database in enumerate(databases):
        if time.monotonic() > until_s:
            return "unknown", f"there was time to look for it in only {index} of {len(databases)} databases", []
        try:
            if (listed := _read_view(monitor, database, query_ids)) is not None:
                return "available", "", listed
        except PostgresError as error:
            problem = f"database {database}: {_first_line(error)}"
    return ("unknown" if problem else "not_created"), problem, []


def _read_view(monitor: Monitor, database: str, query_ids: Collection[int]) -> list[Statement] | None:
    until_s = time.monotonic() + _QUERY_LIMIT_S
    conninfo = monitor.conninfo("lock_timeout=500ms", dbname=database, application_name=HEALTH_CHECK)
    with closing(open_session(conninfo, until_s)) as wire:
        schemas = wire.ask(_SCHEMA, (), until_s)  # regnamespace quotes the name
        if not schemas:
            return None
        rows = wire.ask(_TEXTS.format(schema=schemas[0][0]), [sql.array(query_ids)], until_s)
    return [
        Statement(name or "", user or "", query_id or "", text or "", int(calls or 0), round(float(mean_ms or 0), 3))
        for name, user, query_id, text, calls, mean_ms in rows
    ]


def _first_line(error: PostgresError) -> str:
    return str(error).partition("\n")[0][:200]
