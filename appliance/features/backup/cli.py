"""Print backups: `backup list`, `backup check`, and the lines in `status`."""

import time
from collections.abc import Iterator

from appliance.cli.client.api import REPOSITORY_LIMIT_S, Document, connect
from appliance.cli.handlers.check_table import raise_if_refused
from appliance.cli.handlers.operation import emit_checks
from appliance.cli.term.exits import Code, CommandError
from appliance.cli.term.output import Format, Table, emit
from appliance.cluster.lsn import format_lsn
from appliance.words import size, span, utc


def listed(output: Format, *, second: bool = False) -> None:
    answer = connect().get("/api/v1/backups")
    raise_if_refused("backup list", answer)
    if (view := answer.body.get("second") if second else answer.body) is None:
        raise CommandError(Code.REFUSED, "the second repository is not enabled; see the setting backup.second")
    rows = [
        [
            backup["label"],
            "full" if backup["full"] else "incremental",
            utc(backup["finished_s"]),
            span(backup["finished_s"] - backup["started_s"]),
            f"{backup['timeline']}{' (abandoned)' * backup['abandoned']}",
            size(backup["size_bytes"]),
            size(backup["stored_bytes"]),
        ]
        for backup in view["backups"]
    ]
    table = Table(["BACKUP", "TYPE", "FINISHED", "TOOK", "TIMELINE", "SIZE", "STORED"], rows)
    ranges = [(window["start_lsn"], f"can be restored: {_range(window)}") for window in view["windows"]]
    ranges += [(gap["start_lsn"], f"gap in the WAL archive: {_lsns(gap)}") for gap in view["gaps"]]
    damage = (f"damaged: {each['name']}: {each['detail']}" for each in view.get("damage", ()))
    text = [f"stanza {view['stanza']}", *table.lines(), *damage, *(line for _, line in sorted(ranges)), *_drill(view)]
    text += (f"pinned: {label}" for label in view.get("pinned", ()))
    if verified := view.get("last_verify"):
        text.append(f"last verification {_ago(verified['ended_s'])}: {'passed' if verified['ok'] else 'failed'}")
    text += _further(view)
    emit(view, table, output, text=text)


def check(output: Format) -> None:
    answer = connect().change("/api/v1/backups/check", {}, limit_s=REPOSITORY_LIMIT_S)
    emit_checks("backup check", answer, output)


def status_lines(cluster: Document) -> list[str]:
    view = cluster["backup"]
    lines = [f"can be restored: {utc(w['start_s'])} to {utc(w['end_s'])}" for w in view["windows"][-3:]]
    last = f"last backup {_ago(view['backups'][-1]['finished_s'])}" if view["backups"] else "no backup yet"
    if any(each["name"] == newest["label"] for each in view.get("damage", ()) for newest in view["backups"][-1:]):
        last += " (damaged)"
    lines.append(" · ".join((last, *_drill(view))))
    if (running := view["running"]) is not None:
        lines.append(f"{running['kind']} {running['id']}: {view['progress'] or running['phase']}")
    return [*lines, *_further(view)]


def _further(view: Document) -> Iterator[str]:
    if second := view.get("second"):
        last = (f"{utc(w['start_s'])} to {utc(w['end_s'])}" for w in second["windows"][-1:])
        yield f"second repository: {next(last, 'no backup yet')}"
    for copy in (each for each in view.get("artifacts", ()) if each["kind"] == "copy"):
        yield f"a restored copy is open on {copy['member']} until {utc(copy['expires_s'])}"


def _drill(view: Document) -> list[str]:
    if (drill := view["last_drill"]) is None:
        return ["no restore drill yet"]
    result = f"restored in {span(drill['seconds'])}" if drill["ok"] else "failed"
    return [f"last drill {_ago(drill['ended_s'])}: {result}"]


def _ago(unix_s: float) -> str:
    return f"{span(max(0.0, time.time() - unix_s))} ago"


def _range(window: Document) -> str:
    return f"{utc(window['start_s'])} to {utc(window['end_s'])} ({_lsns(window)})"


def _lsns(bounds: Document) -> str:
    return f"{format_lsn(bounds['start_lsn'])} to {format_lsn(bounds['end_lsn'])}"
