"""Run `verify` or `repair`, and print the damage that is known afterwards."""

import secrets
import time

from appliance.cli.client.api import Document, connect
from appliance.cli.handlers.operation import ChangeRequest, carry_out, follow, request
from appliance.cli.options import RunOptions
from appliance.cli.term.exits import Code, CommandError
from appliance.cli.term.output import Table, emit
from appliance.cluster.integrity.values import DISPUTED, NAME_A_SOURCE
from appliance.words import span


def run(what: str, route: str, body: Document, options: RunOptions) -> int:
    change = ChangeRequest(what, f"/api/v1/{route}", body, "Restart these members and write their pages?")
    if options.dry_run or not options.wait:
        return carry_out(change, options)
    client, operation = connect(), secrets.token_hex(8)
    request(client, change, options, operation)
    ended = follow(client, operation, options.timeout_s)
    damage = (client.cluster()["integrity"] or {}).get("damage", {})
    rows = [
        [member, file["database"] or "-", file["relation"] or "-", file["path"], ",".join(file["kinds"]), _blocks(file)]
        for member, known in damage.items()
        for file in known["files"]
    ]
    table, done = Table(["MEMBER", "DATABASE", "RELATION", "FILE", "DAMAGE", "BLOCKS"], rows), ended["phase"] == "done"
    text = table.lines() * bool(rows) + [f"✓ {what} done: {ended['message']}"] * done
    emit({**ended, "damage": damage}, table, options.output, text=text)
    if not done:
        remedy = "run `appliance repair`" if _kinds(*damage.values()) - DISPUTED else NAME_A_SOURCE
        hint = f"; {remedy}" * (what == "verify" and bool(rows))
        raise CommandError(Code.FAILED, f"{what} {operation} {ended['phase']}: {ended['message']}{hint}")
    return Code.DONE


def _kinds(*members: Document) -> set[str]:
    return {kind for known in members for file in known["files"] for kind in file["kinds"]}


def _blocks(file: Document) -> str:
    edges = [(run["first"], run["first"] + run["count"] - 1) for run in file["runs"]]
    if edges[0][0] < 0:
        return "the whole file"
    listed = ",".join(f"{first}-{last}" if first < last else str(first) for first, last in edges)
    return listed if sum(run["count"] for run in file["runs"]) == file["pages"] else f"{file['pages']} among {listed}"


def status_lines(cluster: Document) -> list[str]:
    view, lines = cluster["integrity"], []
    if last := view["last_verify"]:
        damaged = [name for name, each in view["damage"].items() if not each["files"] or _kinds(each) - DISPUTED]
        undamaged = "the members differ" if view["damage"] else "no known damage"
        result = f"damage on {', '.join(damaged)}" if damaged else undamaged
        age = span(max(0.0, time.time() - last["ended_s"]))
        lines.append(f"last verify {age} ago{'' if last['ok'] else ', incomplete'} · {result}")
    if running := view["running"]:
        lines.append(f"{running['kind']} {running['id']} is running")
    return lines
