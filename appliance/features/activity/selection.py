"""Terminate the client sessions of a role, of a database or of a running statement, and verify that they have ended."""

from contextlib import closing

from appliance.background import poll_until
from appliance.features.activity import signals, sql
from appliance.features.activity.messages import Signalled, TerminateSelected
from appliance.features.activity.rules.sample import CLIENT
from appliance.postgres.client.monitor import Monitor
from appliance.postgres.config.credentials import REPLICATION_ROLE, REWIND_ROLE
from appliance.postgres.config.settings import SUPERUSER
from appliance.postgres.util.errors import PostgresError
from appliance.words import counted

_POLL_S = 0.05
_KEY = "pid || ':' || (extract(epoch FROM backend_start) * 1000000)::int8"
"""A process ID alone can be reused."""
_IS_OWN = f"""
usename IN ('{REPLICATION_ROLE}', '{REWIND_ROLE}')
OR (usename = '{SUPERUSER}' AND (client_addr IS NULL OR application_name ~ '^(appliance|citus_)'))
"""
"""The node also runs tools such as pgBackRest and pg_dump, which cannot be told from an operator's on the socket."""
_SELECTED = f"""
FROM pg_stat_activity
WHERE backend_type = '{CLIENT}' AND pid <> pg_backend_pid() AND ({_IS_OWN}) IS NOT TRUE
  AND ($1::text = '' OR usename::text = $1) AND ($2::text = '' OR datname::text = $2)
  AND ($3::text = '' OR (query_id::text = $3 AND state = 'active'))
  AND ($4::text IS NULL OR {_KEY} = ANY (string_to_array($4, ',')))
"""
"""An idle session still shows the ID of its last statement."""
_FIND = f"SELECT pid, {_KEY}, {signals.PROCESS_COLUMNS} {_SELECTED} ORDER BY pid"
_SEND = f"""
SELECT {_KEY}, CASE WHEN wait_event IS DISTINCT FROM 'SyncRep' THEN pg_terminate_backend(pid) END {_SELECTED}
"""  # noqa: S608
_REMAINING = f"SELECT count(*) FROM pg_stat_activity WHERE {_KEY} = ANY (string_to_array($1, ','))"  # noqa: S608


def describe(asked: TerminateSelected) -> str:
    parts = [
        f"of role {asked.user}" if asked.user else "",
        f"in database {asked.database}" if asked.database else "",
        f"with query ID {asked.query_id}" if asked.query_id else "",
    ]
    return " ".join(filter(None, parts))


def terminate_selected(monitor: Monitor, member: str, asked: TerminateSelected) -> Signalled:
    """Use and close `monitor`. A commit that waits for a synchronous standby is spared."""
    where = f"{describe(asked)} on {member}"
    selectors = [asked.user, asked.database, asked.query_id]
    if not any(selectors):
        return Signalled("session.unknown", "no role, database or query ID was given")
    with closing(monitor):
        confirmed = None if asked.sessions is None else ",".join(asked.sessions)
        try:
            rows = monitor.execute(_FIND, [*selectors, confirmed], limit_s=sql.LIMIT_S)
        except PostgresError as error:
            return Signalled("activity.unavailable", f"cannot read the sessions on {member}: {error}")
        found = {
            key or "": signals.process_of(int(pid or 0), [each or "" for each in rest]) for pid, key, *rest in rows
        }
        if not found and confirmed is None:
            return Signalled("session.unknown", f"there is no client session {where}; see `appliance activity`")
        spared = {key for key, process in found.items() if process.wait.endswith("SyncRep")}
        keys = [key for key in found if key not in spared]
        code, verb = "", ""
        if keys and not asked.dry_run:
            try:
                rows = monitor.execute(_SEND, [*selectors, ",".join(keys)], limit_s=sql.LIMIT_S)
                sent = {row[0]: row[1] for row in rows}
                spared |= {key for key in keys if key in sent and sent[key] is None}
                keys = [key for key in keys if sent.get(key) == "t"]
                have_ended = poll_until(lambda: not _remaining(monitor, keys), signals.END_LIMIT_S, _POLL_S)
            except PostgresError as error:
                return Signalled("outcome.unknown", f"the sessions {where} may have been terminated: {error}")
            code, verb = ("", "terminated ") if have_ended else ("outcome.unknown", "signalled ")
    if not keys and spared:
        return Signalled(
            "session.committing", f"every session {where} waits for a synchronous standby to confirm its commit"
        )
    if not keys:
        return Signalled("session.changed", f"the sessions {where} have moved on by themselves, and were not signalled")
    message = f"{verb}{counted(len(keys), 'session')} {where}"
    if code:
        message += ", but not all have ended yet"
    if spared:
        message += f"; {len(spared)} more spared while committing, until a synchronous standby confirms"
    return Signalled(
        code,
        message,
        processes=tuple(found[key] for key in keys),
        sessions=tuple(keys),
        spared=tuple(process for key, process in found.items() if key in spared),
    )


def _remaining(monitor: Monitor, keys: list[str]) -> int:
    return int(monitor.execute(_REMAINING, [",".join(keys)], limit_s=sql.LIMIT_S)[0][0] or 0)
