"""Render the overview as lines of text, most important first. No I/O; text from nodes is never parsed as markup."""

from collections.abc import Iterable, Iterator, Sequence

from rich.text import Text

from appliance.cli.client.api import Document
from appliance.cli.handlers.status import MARKS
from appliance.cli.term.output import Table, harmless
from appliance.words import escaped

_STYLES = {"good": "green", "warn": "yellow", "bad": "red"}
_LEVELS = "▁▂▃▄▅▆▇█"
_CHANGES = {
    "failover": "▲",
    "switchover": "△",
    "reappointed": "◆",
    "bootstrap": "●",
    "restore": "↺",
    "upgrade": "↑",
    "rollback": "↓",
}
_LEADERS = {"primary": "★", "standby leader": "☆"}
_CHANGES_SHOWN = 2
_WAIT_STYLES = ("green", "blue", "red", "magenta", "yellow", "white")
_SHORT_WAITS = {"Idle in transaction": "idle tx", "Replication": "repl."}


def text(words: str, style: str = "") -> Text:
    return Text.from_ansi(harmless(escaped(words)), style=style)


def joined(lines: Iterable[Text]) -> Text:
    return Text("\n").join(lines)


def head(view: Document) -> Iterator[Text]:
    mark, tone = MARKS[view["verdict"]]
    yield Text.assemble(text(f"{view['name']} ", "bold"), text(f"{mark} {view['summary']}", f"bold {_STYLES[tone]}"))
    if view["verdict"] != "stale" and view["subjects"]:
        yield text(view["subjects"])
    if view["notice"]:
        yield text(view["notice"], "yellow")


def body(view: Document, width: int) -> Iterator[Text]:
    for problem in view["problems"]:
        mark, tone = MARKS[problem["severity"]]
        yield text(f"{mark} {problem['message']}", _STYLES[tone])
        yield text(f"  {problem['hint']}")
    for operation in view["operations"]:
        steps, done = operation["steps"], operation["done"]
        named = " ".join(f"[{step}]" if index == int(done) else step for index, step in enumerate(steps))
        progress = f"{_bar(done / (len(steps) or 1))} {named} {operation['detail']}"
        yield joined(text(line, "cyan") for line in (operation["title"], progress))
    activity = view["activity"]
    blockers = [text(line) for line in activity["blockers"]] if activity else []
    sessions = list(_sessions(activity, width)) if activity else []
    # During a queue the sessions matter more than the members, and a small terminal must show them.
    yield from (*blockers, *sessions) if blockers else ()
    yield from _members(view["members"])
    lease, seen = view["lease"], f"seen from {view['node']}"
    if standby := view["standby"]:
        yield text(f"WAL   {standby['source']} · {seen}", "" if standby["well"] else "yellow")
    else:
        yield text(f"Lease {_bar(lease['left_s'] / lease['ttl_s'])} {lease['left_s']:.1f} s · {seen}")
    yield text(f"Raft  {view['raft']}")
    yield from map(_group, view["citus"]["groups"] if view.get("citus") else ())
    yield from () if blockers else sessions
    for trend in view["trends"]:
        label, peak = escaped(f"{trend['title']:<12}{trend['now']:>10} "), escaped(f" peak {trend['peak']:<10}")
        yield Text.assemble(label, (sparkline(trend["values"], width - len(label + peak)), "cyan"), (peak, "dim"))
    if backups := view["backups"]:
        for fact in backups["facts"]:
            yield text(f"{fact['title']:<12}{fact['text']}", "yellow" if fact["failed"] else "")
    for tenure in view["leadership"][: -_CHANGES_SHOWN - 1 : -1]:
        yield text(f"{_moment(tenure['at'])} {_CHANGES[tenure['change']]} {tenure['title']}")
    yield text("EVENTS", "bold")
    for event in view["events"]:
        yield text(f"{_moment(event['at'])} {event['text']}")


def _sessions(activity: Document, width: int) -> Iterator[Text]:
    """Draw one line for each kind of wait that has occurred, all to one scale, and mark the changes of the primary."""
    values = activity["values"]
    seen = [index for index in range(len(activity["waits"])) if any(each and each[index] for each in values)]
    top = max((each[index] for each in values if each for index in seen), default=0)
    room = 0
    for index in seen or [0]:
        series = [each and each[index] for each in values]
        now = "-" if activity["now"] is None else f"{activity['now'][index]:g}"
        title = escaped(f"Sessions {_SHORT_WAITS.get(activity['waits'][index], activity['waits'][index])}")
        label = f"{title:<18}{now:>4} "
        peak = f" peak {max(filter(None, series), default=0):<10g}"
        room = min(width - len(label + peak), len(values))
        yield Text.assemble(
            label, (sparkline(series, room, top), _WAIT_STYLES[index % len(_WAIT_STYLES)]), (peak, "dim")
        )
    if activity["changes"] and room > 0:
        columns = {change["index"] * room // len(values) for change in activity["changes"]}
        marks = "".join("★" if column in columns else " " for column in range(room))
        yield text(f"{'New primary':<23}{marks} {activity['changes'][-1]['member']}")


def _group(group: Document) -> Text:
    facts = (f"{key} {group[key]['text']}" for key in ("link", "rows", "shards") if group[key]["text"] != "-")
    is_well = all(group[key]["tone"] in {"healthy", None} for key in ("health", "link", "rows"))
    parts = (f"Citus {group['role']}: {group['name']}", group["health"]["text"], *facts)
    return text(" · ".join(parts), "" if is_well else "yellow")


def _moment(at: str) -> str:
    return at[5:19].replace("T", " ").ljust(14)


def _members(members: Sequence[Document]) -> Iterator[Text]:
    tables = (
        _table(members, [_branch(m) for m in members], "role", "state", "lag", "raft", "log"),
        _table(members, [m["name"] for m in members], "config", "certificate", "watchdog", "disk"),
    )
    for header, *rows in tables:
        yield text(header, "bold")
        yield from (text(row, "" if member["well"] else "yellow") for member, row in zip(members, rows, strict=True))


def _table(members: Sequence[Document], names: Sequence[str], *keys: str) -> list[str]:
    rows = [[name, *(member[key] or "-" for key in keys)] for name, member in zip(names, members, strict=True)]
    return Table(["MEMBER", *("DISK FREE" if key == "disk" else key.upper() for key in keys)], rows, whole=True).lines()


def _branch(member: Document) -> str:
    if not member["source"]:
        return f"{_LEADERS.get(member['role'], ' ')} {member['name']}"
    arrow = "└╌✗" if not member["flowing"] else "╚═>" if member["synchronous"] else "└─>"
    return f"  {'    ' * (member['depth'] - 1)}{arrow} {member['name']}"


def _bar(share: float) -> str:
    return ("█" * round(10 * share)).ljust(10, "░")


def sparkline(values: Sequence[float | None], width: int, top: float = 0) -> str:
    """Draw each interval's maximum as one character, or a dot if it has no data. Textual's sparkline has no gaps."""
    width = min(width, len(values))
    parts = (values[n * len(values) // width : (n + 1) * len(values) // width] for n in range(width))
    peaks = [max((value for value in part if value is not None), default=None) for part in parts]
    top = top or max(filter(None, peaks), default=1)
    return "".join("·" if peak is None else _LEVELS[round((len(_LEVELS) - 1) * peak / top)] for peak in peaks)
