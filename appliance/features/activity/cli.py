"""Carry out the `appliance activity` commands."""

from urllib.parse import urlencode

from appliance.cli.client.api import Client, Document, connect
from appliance.cli.handlers.check_table import refused
from appliance.cli.handlers.operation import confirm, expect_terminal
from appliance.cli.options import RunOptions
from appliance.cli.term.exits import Code, CommandError
from appliance.cli.term.output import Format, Table, emit
from appliance.features.activity import text
from appliance.words import escaped

_PATH = "/api/v1/activity"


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


def signal(verb: str, body: Document, manner: RunOptions) -> int:
    what = f"activity {verb}"
    client = connect()
    if not (manner.yes or manner.dry_run):
        expect_terminal(what)
        found = _send(client, verb, body, dry_run=True)
        process = found["process"]
        application = f", application {process['application']!r}" if process["application"] else ""
        action = "Terminate" if verb == "terminate" else "Cancel the statement of"
        confirm(what, escaped(f"{action} {found['message']}{application}?"))
        body = {**body, "member": found["member"], "began": process["began"]}  # exactly what was confirmed
    result = _send(client, verb, body, dry_run=manner.dry_run)
    line = f"would {verb} {result['message']}; nothing was changed" if manner.dry_run else f"✓ {result['message']}"
    emit(result, Table(["PID", "MEMBER"], [[str(body["pid"]), result["member"]]]), manner.output, text=[line])
    return Code.DONE


def _send(client: Client, verb: str, body: Document, *, dry_run: bool) -> Document:
    try:
        answer = client.change(f"{_PATH}/{verb}", body, dry_run=dry_run)
    except CommandError as error:
        if error.code != Code.UNKNOWN:
            raise
        # The client's message refers to an operation, and a signal is none.
        message = f"outcome unknown: process {body['pid']} may have been signalled, but was not seen to react"
        raise CommandError(Code.UNKNOWN, f"{message}; check `appliance activity`") from None
    if not answer.ok:
        raise refused(f"activity {verb}", answer)
    result: Document = answer.body
    return result
