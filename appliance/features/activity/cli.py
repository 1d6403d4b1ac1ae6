"""Carry out the `appliance activity` commands."""

import sys
import time
from collections.abc import Sequence
from http import HTTPStatus
from urllib.parse import urlencode

from appliance.cli.client.api import Client, Document, connect
from appliance.cli.handlers.check_table import raise_if_refused
from appliance.cli.handlers.operation import confirm, expect_terminal
from appliance.cli.options import RunOptions
from appliance.cli.term.exits import Code, CommandError
from appliance.cli.term.output import Format, Table, emit, say
from appliance.features.activity import slow_text, text
from appliance.words import escaped

_PATH = "/api/v1/activity"
_RANKING_LIMIT_S = 50.0
"""The node asks the members in several rounds, and one that hangs uses up each."""


def expect_no_options(command: str, at: str | None, member: str | None) -> int:
    """An ignored --member would send the signal to the primary."""
    if at is not None:
        raise CommandError(Code.USAGE, f"--at does not apply to `activity {command}`")
    if member is not None:
        raise CommandError(Code.USAGE, f"put --member after `activity {command} PID`")
    return Code.DONE


def show(at_s: float | None, member: str, output: Format) -> int:
    query = {"member": member} | ({} if at_s is None else {"at": f"{max(0.0, at_s):.1f}"})
    found = connect().read(f"{_PATH}?{urlencode(query)}")
    emit(found, text.load_table(found), output, text=list(text.screen(found, is_past=at_s is not None)))
    return Code.DONE if any(each["summary"] for each in found["members"]) or at_s is not None else Code.UNREACHABLE


def rank(since_s: float, until_s: float, filters: dict[str, str], output: Format) -> int:
    """Print the slowest queries. Both times are seconds before now."""
    if since_s <= max(0.0, until_s):
        raise CommandError(Code.USAGE, "--since must be in the past, and before --until")
    now_s = time.time()
    query = {"since": f"{max(0.0, now_s - since_s):.1f}", **filters}
    if until_s > 0:
        query["until"] = f"{max(0.0, now_s - until_s):.1f}"
    answer = connect().get(f"{_PATH}/queries?{urlencode(query)}", limit_s=_RANKING_LIMIT_S)
    if not answer.ok:
        code = Code.NOT_ALLOWED if answer.status == HTTPStatus.FORBIDDEN else Code.FAILED
        raise CommandError(
            code, answer.text("detail") or f"HTTP {answer.status}", [*filter(None, [answer.text("hint")])]
        )
    found = answer.body
    emit(found, slow_text.table(found), output, text=list(slow_text.screen(found)))
    if output in {Format.TSV, Format.NAME}:
        say(sys.stderr, *map(escaped, slow_text.caveats(found)))
    return Code.DONE


def signal(verb: str, body: Document, options: RunOptions) -> int:
    what = f"activity {verb}"
    client = connect()
    if not (options.yes or options.dry_run):
        expect_terminal(what)
        found = _send(client, verb, body, dry_run=True)
        process = found["process"]
        application = f", application {process['application']!r}" if process["application"] else ""
        action = "Terminate" if verb == "terminate" else "Cancel the statement of"
        confirm(what, escaped(f"{action} {found['message']}{application}?"))
        body = {**body, "member": found["member"], "began": process["began"]}  # exactly what was confirmed
    result = _send(client, verb, body, dry_run=options.dry_run)
    line = f"would {verb} {result['message']}; nothing was changed" if options.dry_run else f"✓ {result['message']}"
    emit(result, Table(["PID", "MEMBER"], [[str(body["pid"]), result["member"]]]), options.output, text=[line])
    return Code.DONE


def selectors(user: str | None, database: str | None, query_id: int | None) -> dict[str, str]:
    """Refuse a blank name: an unset variable in a script must not widen the selection."""
    for option, name in (("--user", user), ("--dbname", database)):
        if name is not None and not (name.strip() and name.isprintable()):
            raise CommandError(Code.USAGE, f"{option}: {name!r} is not a name")
    if query_id == 0:
        raise CommandError(Code.USAGE, "--query-id: 0 is not a query ID; see `appliance activity`")
    given = {"user": user, "database": database, "query_id": query_id}
    return {key: str(value) for key, value in given.items() if value is not None}


def terminate_selected(body: Document, options: RunOptions) -> int:
    what = "activity terminate"
    client = connect()
    if not (options.yes or options.dry_run):
        expect_terminal(what)
        found = _send(client, "terminate", body, dry_run=True)
        say(sys.stderr, *_table_of(found["processes"], found["member"]).lines())
        confirm(what, escaped(f"Terminate {found['message']}?"))
        body = {**body, "member": found["member"], "sessions": found["sessions"]}  # exactly what was confirmed
    result = _send(client, "terminate", body, dry_run=options.dry_run)
    table = _table_of(result["processes"], result["member"])
    is_incomplete = bool(result["spared"]) and not options.dry_run
    if options.dry_run:
        lines = [*table.lines(), escaped(f"would terminate {result['message']}; nothing was changed")]
    else:
        lines = [escaped(result["message"] if is_incomplete else f"✓ {result['message']}")]
    emit(result, table, options.output, text=lines)
    return Code.FAILED if is_incomplete else Code.DONE


def _table_of(processes: Sequence[Document], member: str) -> Table:
    keys = ("role", "database", "application", "address", "wait", "query_id")
    rows = [[str(each["pid"]), member, *(each[key] or "-" for key in keys)] for each in processes]
    return Table(["PID", "MEMBER", "ROLE", "DATABASE", "APPLICATION", "CLIENT", "WAIT", "QUERY ID"], rows, whole=True)


def _send(client: Client, verb: str, body: Document, *, dry_run: bool) -> Document:
    try:
        answer = client.change(f"{_PATH}/{verb}", body, dry_run=dry_run)
    except CommandError as error:
        if error.code != Code.UNKNOWN:
            raise
        # The client's message refers to an operation, and a signal is none.
        subject = f"process {body['pid']}" if "pid" in body else "a session"
        message = f"outcome unknown: {subject} may have been signalled, but was not seen to react"
        raise CommandError(Code.UNKNOWN, f"{message}; check `appliance activity`") from None
    raise_if_refused(f"activity {verb}", answer)
    result: Document = answer.body
    return result
