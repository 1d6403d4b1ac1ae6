"""Carry out the `appliance zones` and `appliance lost` commands."""

import sys
import time
from contextlib import suppress

from appliance.cli.client.api import Document, connect, expect_features
from appliance.cli.client.deadline import Deadline
from appliance.cli.handlers.operation import LOOK_S, ChangeRequest, show_work, submit
from appliance.cli.options import RunOptions
from appliance.cli.term.exits import Code, CommandError
from appliance.cli.term.output import Format, Table, emit, say
from appliance.cli.term.progress import waiting
from appliance.cluster.config_parsers import ZONE


def list_zones(output: Format) -> None:
    view = expect_features(connect().read("/api/v1/cluster"), "zones")
    zones = view["zones"]
    table = _zone_table(zones)
    emit(zones, table, output, text=table.lines() if zones else ["no member has the tag zone"])


def _zone_table(zones: list[Document]) -> Table:
    rows = [
        [
            zone["name"],
            ",".join(zone["members"]) or "-",
            "out" if zone["out"] else "primary" if zone["primary"] else "in",
            zone["if_lost"],
            zone["detail"],
        ]
        for zone in zones
    ]
    return Table(["ZONE", "MEMBERS", "STATE", "IF_LOST", "DETAIL"], rows)


def take_out(zone: str, reason: str, options: RunOptions) -> None:
    """Wait until the zone can be stopped. On timeout, fail with exit code 5; the Raft leader keeps trying."""
    question = f"Take zone {zone} out of service? Its members enter maintenance and lose their Raft votes."
    view = submit(ChangeRequest("zones out", _path(zone, "out"), {"reason": reason}, question), options)
    if view is None:
        return
    client, deadline = connect(), Deadline(options.timeout_s)
    with waiting(f"waiting until zone {zone} can be stopped") as bar:
        while needed := _still_needed(view, zone):
            deadline.observe(view)
            show_work(bar, view)
            if deadline.passed:
                message = f"zone {zone} is out, but the cluster still needs {', '.join(needed)}; see `appliance status`"
                raise CommandError(Code.UNKNOWN, message)
            time.sleep(LOOK_S)
            with suppress(CommandError):
                view = client.cluster()
    line = f"✓ zone {zone} can be stopped; run `appliance zones in {zone}` when it is back"
    emit(view["zones"], _zone_table(view["zones"]), options.output, text=[line])


def _still_needed(view: Document, zone: str) -> list[str]:
    inside = (member for member in view["members"] if member["tags"].get("zone") == zone)
    return [m["name"] for m in inside if m["raft"]["role"] == "voter" or not (m["may_stop"] and m["maintenance"])]


def bring_in(zone: str, reason: str, options: RunOptions) -> None:
    question = f"Put zone {zone} back into service?"
    view = submit(ChangeRequest("zones in", _path(zone, "in"), {"reason": reason}, question), options)
    if view is not None:
        line = f"✓ zone {zone} is in service; its members vote in Raft again once they have caught up"
        emit(view["zones"], _zone_table(view["zones"]), options.output, text=[line])


def _path(zone: str, what: str) -> str:
    if not ZONE.fullmatch(zone):
        raise CommandError(Code.USAGE, f"{zone!r} is not a valid zone name; see `appliance zones`")
    return f"/api/v1/zones/{zone}/{what}"


def list_lost(output: Format) -> None:
    view = expect_features(connect().cluster(), "zones")
    kept = [*view.get("lost", []), *view.get("peer_lost", [])]
    table = _lost_table(view, kept)
    unknown = [f"unknown: {gap}" for gap in view["lost_unknown"]]
    if kept:
        lines = [*table.lines()]
    elif unknown:
        lines = ["no kept directory is known"]
    else:
        lines = ["no directory is kept"]
    if absent := [each["member"] for each in kept if each["path"] is None]:
        lines += ["", f"{', '.join(absent)}: the directory is set aside when the member returns"]
    emit(kept, table, output, text=[*lines, *_peer_note(view), *unknown])
    if unknown and output is not Format.TABLE:
        say(sys.stderr, *unknown)


def _peer_note(view: Document) -> list[str]:
    if not (kept := view.get("peer_lost")):
        return []
    members = ", ".join(each["member"] for each in kept)
    return [f"site {kept[0]['site']} keeps the directories of {members}; only `appliance lost drop` there removes them"]


def _lost_table(view: Document, kept: list[Document]) -> Table:
    hosts = {member["name"]: member["host"] for member in view["members"]}
    rows = [
        [
            each["member"],
            each["host"] if "site" in each else hosts[each["member"]],
            each["path"] or "-",
            str(each["timeline"]),
            each["from_lsn"],
            each["to_lsn"] or "?",
        ]
        for each in kept
    ]
    return Table(["MEMBER", "HOST", "PATH", "TL", "FROM", "TO"], rows)


def drop_lost(reason: str, options: RunOptions) -> None:
    question = "Remove the kept data directories? The commits that only they contain are permanently lost."
    view = submit(ChangeRequest("lost drop", "/api/v1/lost/drop", {"reason": reason}, question), options)
    if view is not None:
        line = "✓ the members remove the kept directories; offline members do so when they return"
        emit(view["lost"], _lost_table(view, view["lost"]), options.output, text=[line, *_peer_note(view)])
