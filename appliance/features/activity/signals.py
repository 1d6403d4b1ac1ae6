"""Cancel a statement or terminate sessions, and verify that they have ended.

A request names one process, or selects the client sessions of a role, of a database or of a running statement.
"""

from contextlib import closing

from appliance.background import poll_until
from appliance.features.activity import sql
from appliance.features.activity.messages import Signal, Signalled, TerminateSelected
from appliance.features.activity.rules import words
from appliance.features.activity.rules.sample import AUTOVACUUM, CLIENT
from appliance.features.activity.rules.summary import Process
from appliance.postgres.client.monitor import Monitor
from appliance.postgres.config.credentials import REPLICATION_ROLE, REWIND_ROLE
from appliance.postgres.config.settings import SUPERUSER
from appliance.postgres.util.errors import PostgresError
from appliance.words import counted

_END_LIMIT_S = 3.0
_POLL_S = 0.05
_BEGAN = "coalesce(floor(date_part('epoch', xact_start))::int8, 0)"
_MAY_COMMIT = """(
  backend_xid IS NOT NULL AND wait_event_type IS DISTINCT FROM 'Lock'
  AND current_setting('synchronous_standby_names') <> '')"""
"""A cancel that arrives while a commit is written stays pending, and then ends its wait for a standby."""
_PROCESS_COLUMNS = f"""backend_type, datname, usename, application_name, host(client_addr), state, wait_event_type,
  wait_event, query_id, {_BEGAN}, date_part('epoch', now() - xact_start)::int"""
_FIND = f"""
SELECT {_PROCESS_COLUMNS},
  client_addr IS NULL AND usename = '{SUPERUSER}' AND starts_with(application_name, 'appliance'),
  {_MAY_COMMIT}, backend_start::text
FROM pg_stat_activity WHERE pid = $1::int
"""  # noqa: S608
_SAME_PROCESS = "FROM pg_stat_activity WHERE pid = $1::int AND backend_start::text = $2"
_SEND = f"""
SELECT query_start::text, CASE WHEN $4::bool THEN pg_terminate_backend(pid) ELSE pg_cancel_backend(pid) END
{_SAME_PROCESS} AND {_BEGAN} = $3::int8 AND wait_event IS DISTINCT FROM 'SyncRep'
  AND ($4::bool OR $5::bool OR NOT {_MAY_COMMIT})
"""  # noqa: S608
_REMAINS = f"SELECT {_SAME_PROCESS} AND ($4::bool OR (state = 'active' AND query_start::text = $3))"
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
_FIND_SELECTED = f"SELECT pid, {_KEY}, {_PROCESS_COLUMNS} {_SELECTED} ORDER BY pid"
_TERMINATE_SELECTED = f"""
SELECT {_KEY}, CASE WHEN wait_event IS DISTINCT FROM 'SyncRep' THEN pg_terminate_backend(pid) END {_SELECTED}
"""  # noqa: S608
_COUNT_REMAINING = f"SELECT count(*) FROM pg_stat_activity WHERE {_KEY} = ANY (string_to_array($1, ','))"  # noqa: S608


def signal(monitor: Monitor, member: str, asked: Signal, *, has_commit_wait: bool = False) -> Signalled:
    """Use and close `monitor`. With the commit wait module, a cancel cannot end the wait for a standby."""
    with closing(monitor):
        try:
            rows = monitor.execute(_FIND, [str(asked.pid)], limit_s=sql.LIMIT_S)
        except PostgresError as error:
            return Signalled("activity.unavailable", f"cannot read the sessions on {member}: {error}")
        if not rows:
            return Signalled("session.unknown", f"{member} has no process {asked.pid}; see `appliance activity`")
        *columns, is_own, may_commit, started = (value or "" for value in rows[0])
        process = _process_of(asked.pid, columns)
        if refusal := _refusal(member, asked, process, is_own=is_own == "t"):
            return Signalled(*refusal, process)
        if may_commit == "t" and not (asked.terminate or has_commit_wait):
            message = (
                f"process {asked.pid} on {member} has written, and may commit at any moment; without the commit wait"
                " module, a cancel could acknowledge that before a standby has it; terminate the session instead"
            )
            return Signalled("session.committing", message, process)
        subject = f"{words.describe(process)} in database {process.database} on {member}"
        if asked.dry_run:
            return Signalled("", subject, process)
        try:
            return _send(monitor, asked, process, started, subject, has_commit_wait=has_commit_wait)
        except PostgresError as error:
            return Signalled("outcome.unknown", f"{subject} may have been signalled: {error}", process)


def _process_of(pid: int, columns: list[str]) -> Process:
    """Take the values of _PROCESS_COLUMNS."""
    kind, database, role, application, address, state, wait_type, wait_event, query_id, began, age_s = columns
    wait = f"{wait_type}:{wait_event}" if wait_type else "CPU"
    wait = state if state.startswith("idle") else wait
    return Process(pid, kind, database, role, application, address, wait, query_id, int(began), int(age_s or 0), -1)


def _refusal(member: str, asked: Signal, process: Process, *, is_own: bool) -> tuple[str, str] | None:
    name = f"process {process.pid} on {member}"
    if is_own:
        return "session.protected", f"{name} belongs to the appliance; see `appliance operations list`"
    if process.kind not in {CLIENT, AUTOVACUUM}:
        return "session.protected", f"{name} is not a client's session; its type is {process.kind}"
    if asked.began not in {None, process.began}:
        return "session.changed", f"that transaction has ended, and {name} does other work; see `appliance activity`"
    if process.wait.endswith("SyncRep"):
        return "session.committing", (
            f"{name} waits for a synchronous standby to confirm its commit; a signal would not undo the commit, and"
            " could let it be seen before it is safe"
        )
    if not asked.terminate and process.wait.startswith("idle"):
        return (
            "session.idle",
            f"{name} runs no statement, so a cancel has no effect; terminate the session instead",
        )
    return None


def _send(
    monitor: Monitor, asked: Signal, process: Process, started: str, subject: str, *, has_commit_wait: bool
) -> Signalled:
    same = [str(process.pid), started]
    conditions = [*same, str(process.began), str(asked.terminate), str(has_commit_wait)]
    sent = monitor.execute(_SEND, conditions, limit_s=sql.LIMIT_S)
    if not sent or sent[0][1] != "t":
        return Signalled("session.changed", f"{subject} has moved on by itself, and was not signalled", process)
    unchanged = [*same, sent[0][0], str(asked.terminate)]
    if not poll_until(lambda: not monitor.execute(_REMAINS, unchanged, limit_s=sql.LIMIT_S), _END_LIMIT_S, _POLL_S):
        return Signalled("outcome.unknown", f"{subject} was signalled, but has not reacted yet", process)
    done = f"terminated {subject}" if asked.terminate else f"sent a cancel to {subject}, and its statement has ended"
    return Signalled("", done, process)


def _selection_text(asked: TerminateSelected) -> str:
    parts = [
        f"of role {asked.user}" if asked.user else "",
        f"in database {asked.database}" if asked.database else "",
        f"with query ID {asked.query_id}" if asked.query_id else "",
    ]
    return " ".join(filter(None, parts))


def terminate_selected(monitor: Monitor, member: str, asked: TerminateSelected) -> Signalled:
    """Use and close `monitor`. A commit that waits for a synchronous standby is spared."""
    where = f"{_selection_text(asked)} on {member}"
    selectors = [asked.user, asked.database, asked.query_id]
    if not any(selectors):
        return Signalled("session.unknown", "no role, database or query ID was given")
    with closing(monitor):
        confirmed = None if asked.sessions is None else ",".join(asked.sessions)
        try:
            rows = monitor.execute(_FIND_SELECTED, [*selectors, confirmed], limit_s=sql.LIMIT_S)
        except PostgresError as error:
            return Signalled("activity.unavailable", f"cannot read the sessions on {member}: {error}")
        found = {key or "": _process_of(int(pid or 0), [each or "" for each in rest]) for pid, key, *rest in rows}
        if not found and confirmed is None:
            return Signalled("session.unknown", f"there is no client session {where}; see `appliance activity`")
        spared = {key for key, process in found.items() if process.wait.endswith("SyncRep")}
        keys = [key for key in found if key not in spared]
        code, verb = "", ""
        if keys and not asked.dry_run:
            try:
                rows = monitor.execute(_TERMINATE_SELECTED, [*selectors, ",".join(keys)], limit_s=sql.LIMIT_S)
                sent = {row[0]: row[1] for row in rows}
                spared |= {key for key in keys if key in sent and sent[key] is None}
                keys = [key for key in keys if sent.get(key) == "t"]
                have_ended = poll_until(lambda: not _remaining(monitor, keys), _END_LIMIT_S, _POLL_S)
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
    return int(monitor.execute(_COUNT_REMAINING, [",".join(keys)], limit_s=sql.LIMIT_S)[0][0] or 0)
