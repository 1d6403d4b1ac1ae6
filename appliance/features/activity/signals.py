"""Cancel a statement or terminate a session, and verify that it has ended."""

from contextlib import closing

from appliance.background import poll_until
from appliance.features.activity import sql
from appliance.features.activity.messages import Signal, Signalled
from appliance.features.activity.rules import words
from appliance.features.activity.rules.sample import AUTOVACUUM, CLIENT
from appliance.features.activity.rules.summary import Process
from appliance.postgres.client.monitor import Monitor
from appliance.postgres.config.settings import SUPERUSER
from appliance.postgres.util.errors import PostgresError

END_LIMIT_S = 3.0
_POLL_S = 0.05
_BEGAN = "coalesce(floor(date_part('epoch', xact_start))::int8, 0)"
_MAY_COMMIT = """(
  backend_xid IS NOT NULL AND wait_event_type IS DISTINCT FROM 'Lock'
  AND current_setting('synchronous_standby_names') <> '')"""
"""A cancel that arrives while a commit is written stays pending, and then ends its wait for a standby."""
PROCESS_COLUMNS = f"""backend_type, datname, usename, application_name, host(client_addr), state, wait_event_type,
  wait_event, query_id, {_BEGAN}, date_part('epoch', now() - xact_start)::int"""
_FIND = f"""
SELECT {PROCESS_COLUMNS},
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
        process = process_of(asked.pid, columns)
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


def process_of(pid: int, columns: list[str]) -> Process:
    """Take the values of PROCESS_COLUMNS."""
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
    if not poll_until(lambda: not monitor.execute(_REMAINS, unchanged, limit_s=sql.LIMIT_S), END_LIMIT_S, _POLL_S):
        return Signalled("outcome.unknown", f"{subject} was signalled, but has not reacted yet", process)
    done = f"terminated {subject}" if asked.terminate else f"sent a cancel to {subject}, and its statement has ended"
    return Signalled("", done, process)
