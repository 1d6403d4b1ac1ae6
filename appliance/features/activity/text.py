"""The output of `appliance activity`."""

import time
from collections.abc import Iterable, Iterator, Sequence

from appliance.cli.client.api import Document
from appliance.cli.handlers.status import MARKS
from appliance.cli.term.output import Table, painted
from appliance.cluster.json_values import from_json
from appliance.cluster.pg_syntax import literal
from appliance.features.activity.rules import words
from appliance.features.activity.rules.summary import Process, Summary
from appliance.words import counted, span, utc

_STATEMENT_LIMIT = 160
_STATEMENT_COLUMN = 60
_GROUPS_SHOWN = 10
_EVENTS_SHOWN = 15
_LEVELS = "▁▂▃▄▅▆▇█"
_STEP_S = 10
_STEPS = 30


def load_table(activity: Document) -> Table:
    keys = ("sessions", "wait", "database", "role", "application", "query_id")
    rows = [
        [each["member"], *(str(group[key]) for key in keys)]
        for each in activity["members"]
        for group in (each["summary"] or {}).get("groups", ())
    ]
    return Table(["MEMBER", *(key.upper() for key in keys)], rows)


def screen(activity: Document, *, is_past: bool) -> Iterator[str]:
    yield painted(f"Activity at {utc(activity['at_s'])}", "bold")
    for finding in activity["findings"]:
        mark, colour = MARKS[finding["severity"]]
        yield painted(f"{mark} {finding['code']}  {finding['message']}", colour)
        if finding["hint"]:
            yield f"    {finding['hint']}"
    hints = " ".join(finding["hint"] for finding in activity["findings"])
    for index, each in enumerate(activity["members"]):
        yield ""
        summary: Summary | None = each["summary"] and from_json(Summary, each["summary"])
        if each["problem"]:
            earlier = f"; its last samples end at {_clock(summary.end_s)}:" if summary is not None else ""
            yield painted(f"{each['member']}: {each['problem']}{earlier}", "warn")
        if summary is not None:
            yield _headline(summary, activity["wait_classes"])
            if index == 0 or not summary.is_quiet:
                yield from _indented(_details(summary, None if is_past or each["problem"] else hints))
        if is_past:
            yield from _indented(_timeline(each["member"], activity))
        if each["history_problem"]:
            yield painted(f"  {each['history_problem']}", "warn")
    if activity["events"]:
        yield ""
        yield painted("Events", "bold")
        yield from (f"  {event['at'][11:19]} {event['text']}" for event in _nearest(activity))


def _nearest(activity: Document) -> list[Document]:
    at = time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(activity["at_s"]))
    before = sum(event["at"] <= at for event in activity["events"])
    start = max(0, min(before - _EVENTS_SHOWN // 2, len(activity["events"]) - _EVENTS_SHOWN))
    events: list[Document] = activity["events"][start : start + _EVENTS_SHOWN]
    return events


def _indented(lines: Iterable[str]) -> Iterator[str]:
    return (line and f"  {line}" for line in lines)


def _clock(unix_s: float) -> str:
    return time.strftime("%H:%M:%S", time.gmtime(unix_s))


def _headline(summary: Summary, classes: Sequence[str]) -> str:
    waits = sorted(zip(summary.waits, classes, strict=False), reverse=True)
    load = ", ".join(f"{count:.1f} {name}" for count, name in waits if count >= 0.05)
    period = f"{_clock(summary.start_s)} to {_clock(summary.end_s)}"
    name = painted(f"{summary.member} ({'primary' if summary.is_primary else 'standby'})", "bold")
    return f"{name} · {period} · {f'sessions: {load}' if load else 'no active sessions'}"


def _details(summary: Summary, hints: str | None) -> Iterator[str]:
    """`hints`: those that the findings have given; None if the sessions may no longer exist."""
    facts = []
    if summary.connections is not None:
        facts.append(f"{summary.connections} of {summary.max_connections} connections")
    if (rates := summary.rates) is not None:
        facts.append(f"{rates.commits:.0f} commits/s, {rates.rollbacks:.3g} rollbacks/s")
        facts += [f"{60 * rates.deadlocks:.0f} deadlocks/min"] if rates.deadlocks else []
    if summary.router_waiters:
        facts.append(f"{counted(summary.router_waiters, 'client')} waiting in routers")
    if facts:
        yield " · ".join(facts)
    for title, lines in (
        ("Blocked", list(_blockers(summary, hints))),
        ("Load", _groups(summary)),
        ("Oldest transactions", list(_oldest(summary, hints))),
        ("Connections", _holders(summary)),
    ):
        if lines:
            yield ""
            yield painted(title, "bold")
            yield from lines


def _statement(text: str, limit: int) -> str:
    line = " ".join(text.split())
    return line if len(line) <= limit else f"{line[: limit - 1]}…"


def _client(process: Process) -> Iterator[str]:
    facts = [f"database {process.database}"] if process.database else []
    facts += [f"application {process.application}"] if process.application else []
    facts += [f"from {process.address}"] if process.address else []
    if facts:
        yield ", ".join(facts)
    if process.statement and process.xid:
        yield f"name: {literal(process.statement)}"
    elif process.statement:
        label = "last statement" if process.wait.startswith("idle") else "statement"
        yield f"{label}: {_statement(process.statement, _STATEMENT_LIMIT)}"


def _way_out(member: str, process: Process, hints: str | None) -> Iterator[str]:
    if hints is not None and (way := words.way_to_end(member, process)) not in hints:
        yield way


def _blockers(summary: Summary, hints: str | None) -> Iterator[str]:
    for row in summary.blockers:
        yield words.tree_line(row)
        below = [*_client(row.process), *(() if row.depth else _way_out(summary.member, row.process, hints))]
        yield from (f"{'   ' * row.depth}   {line}" for line in below)


def _groups(summary: Summary) -> list[str]:
    groups = summary.groups[:_GROUPS_SHOWN]
    header = ["SESSIONS", "WAIT", "DATABASE", "ROLE", "APPLICATION", "QUERY ID"]
    rows = [
        [f"{g.sessions:.1f}", g.wait, g.database or "-", g.role or "-", g.application or "-", g.query_id or "-"]
        for g in groups
    ]
    if any(group.statement for group in groups):
        header.append("STATEMENT")
        for row, group in zip(rows, groups, strict=True):
            row.append(_statement(group.statement, _STATEMENT_COLUMN))
    return Table(header, rows).lines(indent=2) if rows else []


def _oldest(summary: Summary, hints: str | None) -> Iterator[str]:
    roots = {(row.process.pid, row.process.xid) for row in summary.blockers}
    for process in summary.oldest:
        held = f", holds back {counted(process.xid_age, 'transaction ID')}" if process.xid_age > 0 else ""
        yield f"{words.describe(process)}{held}"
        if (process.pid, process.xid) not in roots:
            is_abandoned = process.xid or process.wait.startswith("idle")
            way_out = _way_out(summary.member, process, hints) if is_abandoned else ()
            yield from (f"   {line}" for line in (*_client(process), *way_out))


def _holders(summary: Summary) -> list[str]:
    header = ["CONNECTIONS", "ACTIVE", "IDLE IN TRANSACTION", "DATABASE", "ROLE", "MOSTLY APPLICATION", "MOSTLY FROM"]
    rows = [
        [
            *map(str, (each.connections, each.active, each.idle_in_transaction)),
            *(each.database, each.role, each.application or "-", each.address or "local"),
        ]
        for each in summary.holders
    ]
    return Table(header, rows).lines(indent=2) if rows else []


def _timeline(member: str, activity: Document) -> Iterator[str]:
    """Draw the active sessions of the surrounding minutes. A dot is a gap."""
    points = [point for point in activity["points"] if point["member"] == member]
    peak = max((point["sessions"] for point in points), default=0)
    if not peak:
        return
    marks = []
    for step in range(-_STEPS, _STEPS + 1):
        at_s = activity["at_s"] + step * _STEP_S
        found = [each["sessions"] for each in points if -1 <= at_s - each["start_s"] <= each["seconds"] + 1]
        mark = _LEVELS[round((len(_LEVELS) - 1) * max(found) / peak)] if found else "·"
        marks.append(f"[{mark}]" if step == 0 else mark)
    around = span(_STEPS * _STEP_S)
    yield ""
    yield f"-{around} {''.join(marks)} +{around}, peak {peak:.1f} sessions"
