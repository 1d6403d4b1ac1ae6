"""Small read-only commands: `history`, `operations`, `schedule list` and `version`."""

import platform
import re
from collections.abc import Sequence

from appliance import __version__
from appliance.cli.client.api import Document, connect
from appliance.cli.handlers.operation import operation_table
from appliance.cli.handlers.restart import with_role, without_cluster
from appliance.cli.term.exits import Code, CommandError
from appliance.cli.term.output import Format, Table, emit
from appliance.words import utc_datetime

_OPERATION_ID = re.compile(r"[A-Za-z0-9._:-]{1,128}")
_LOSS_CAUSES = {"promotion": "promotion", "recovery": "`raft recover`", "other_site": "see the other site"}


def history(output: Format, limit: int) -> None:
    """Print the changes of primary, newest first. Each reason is shown exactly as recorded."""
    document = connect().read("/api/v1/history")
    entries = list(reversed(document["history"]))[:limit]
    rows = [
        [
            *(e["at"], str(e["epoch"]), str(e["timeline"]), e["change"], e["previous"] or "-", e["primary"]),
            *(_lost(e), e["reason"]),
        ]
        for e in entries
    ]
    emit(entries, Table(["WHEN", "EPOCH", "TL", "CHANGE", "FROM", "TO", "LOST", "REASON"], rows), output)


def _lost(entry: Document) -> str:
    """Summarize the loss of acknowledged commits. `appliance explain` has the details."""
    loss = entry["loss"]
    if loss["extent"] == "none":
        return "-"
    much = f">= {loss['bytes']} B" if loss["extent"] == "known" else "unknown"
    if entry["lost"] is not None:
        return f"{much}, accepted by {entry['lost']['requester']}"
    return f"{much} ({_LOSS_CAUSES[loss['cause']]})" if loss["cause"] in _LOSS_CAUSES else much


def operations(output: Format) -> None:
    listed = list(reversed(connect().read("/api/v1/operations")["operations"]))
    emit(listed, operation_table(listed), output)


def scheduled(output: Format) -> None:
    """Print the scheduled operations, earliest first."""
    waiting = [o for o in connect().read("/api/v1/operations")["operations"] if o["phase"] == "scheduled"]
    waiting.sort(key=lambda operation: operation["due_unix_s"])
    rows = [
        [o["id"], o["kind"], _moment(o["due_unix_s"]), whom(o), o["requester"], o["reason"] or "-"] for o in waiting
    ]
    emit(waiting, Table(["ID", "KIND", "WHEN", "TARGET", "BY", "REASON"], rows), output)


def _moment(unix_s: float) -> str:
    return utc_datetime(unix_s).isoformat(timespec="seconds").replace("+00:00", "Z")


def whom(operation: Document) -> str:
    """Return the operation's target, or else the members named in the request."""
    return operation["target"] or ",".join((operation["wish"] or {}).get("members", ())) or "-"


def operation_id(name: str) -> str:
    """Validate an operation ID for use in a URL path. Fail with exit code 2 if it is malformed."""
    if not _OPERATION_ID.fullmatch(name):
        shown = repr(name if len(name) <= 60 else f"{name[:57]}...")
        raise CommandError(Code.USAGE, f"{shown} is not a valid operation ID; see `appliance operations list`")
    return name


def operation(name: str, output: Format) -> None:
    path = f"/api/v1/operations/{operation_id(name)}"
    found = connect().read(path)
    header = f"{found['kind']} {found['id']}: {found['phase']}  {found['message']}".rstrip()
    marks = [f"  {mark['at']}  {mark['phase']}  {mark['detail']}".rstrip() for mark in found["marks"]]
    emit(found, operation_table([found]), output, text=[header, *marks])


def version(output: Format) -> None:
    document = {"appliance": __version__, "python": platform.python_version()}
    emit(document, Table(["VERSION", "PYTHON"], [list(document.values())]), output, text=[f"appliance {__version__}"])


def member_versions(names: Sequence[str], output: Format) -> None:
    """Print the versions that the named members last reported. The cluster's name alone selects all members."""
    view, names = connect().cluster(), without_cluster(names)
    with_role(view, "", names)  # refuses unknown names
    members = [
        {"name": m["name"], "appliance": m["version"] or None, "postgresql": _release(m["server_version"])}
        for m in view["members"]
        if not names or m["name"] in names
    ]
    rows = [[text or "-" for text in member.values()] for member in members]
    table = Table(["MEMBER", "APPLIANCE", "POSTGRESQL"], rows)
    document = {"appliance": __version__, "python": platform.python_version(), "members": members}
    emit(document, table, output, text=[f"appliance {__version__}", "", *table.lines()])


def _release(number: int | None) -> str | None:
    return f"{number // 10000}.{number % 10000}" if number else None
