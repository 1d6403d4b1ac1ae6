"""`appliance logs`: show the merged logs of all node processes, or of their PostgreSQL servers."""

import sys
import time
from collections.abc import Collection, Iterable, Iterator
from urllib.parse import urlencode

from appliance.cli.client.api import Client, Document, connect, document_of
from appliance.cli.term.exits import Code, CommandError
from appliance.cli.term.output import Format, Table, emit, painted, say
from appliance.node.runtime.clock import wall_time
from appliance.words import escaped

LOOK_S = 1.0
_LATE_S = 5.0
"""How far back each poll reaches, because members' clocks differ and their answers arrive at different times."""
_POSTGRES_LIMIT_S = 10.0
_LEVELS = ("debug", "info", "warning", "error")
_COLOURS = {"warning": "warn", "error": "bad"}


def logs(
    members: Collection[str], level: str, since_s: float, follow: bool, output: Format, *, postgres: bool = False
) -> int:
    """Print log lines. `follow` continues until interrupted, using any node that answers."""
    if level not in _LEVELS:
        raise CommandError(Code.USAGE, f"--level: {level!r} is not one of {', '.join(_LEVELS)}")
    client = connect()
    if postgres:
        return _postgres_logs(client, members, level, since_s, follow, output)
    if members:
        _expect_members(client, members)
    lines, silent = _ask(client, wall_time(since_s))
    for member in silent:
        say(sys.stderr, f"appliance: {member} is unreachable; its log lines are not included")
    shown = {_key(line) for line in lines}
    _show(_wanted(lines, members, level), output)
    while follow:
        time.sleep(LOOK_S)
        try:
            lines, _ = _ask(client, wall_time(_LATE_S))
        except CommandError:
            continue  # no node is reachable at the moment
        news = [line for line in lines if _key(line) not in shown]
        shown = {_key(line) for line in lines}
        _show(_wanted(news, members, level), output, header=False)
    return Code.DONE


def _expect_members(client: Client, members: Collection[str]) -> None:
    """A misspelt name would look like a member that has logged nothing."""
    known = [member["name"] for member in client.cluster()["members"]]
    if known and (unknown := [name for name in members if name not in known]):
        say(sys.stderr, escaped(f"appliance: {unknown[0]} is not a member; the members are: {', '.join(known)}"))


def _postgres_logs(
    client: Client, members: Collection[str], level: str, since_s: float, follow: bool, output: Format
) -> int:
    """Fail with exit code 3 if no selected member has answered."""
    found = _ask_postgres(client, members, level, since_s)
    _show_postgres(found["lines"], output)
    told = set(_caveats(found))
    say(sys.stderr, *_caveats(found))
    if not follow:
        has_no_answer = bool(members) and set(members) <= set(found["silent"])
        if not (found["lines"] or has_no_answer):
            say(sys.stderr, "appliance: no entries match; --since reaches further back")
        return Code.UNREACHABLE if has_no_answer else Code.DONE
    shown = {_key(line) for line in found["lines"]}
    asked_s = time.monotonic()
    while True:
        time.sleep(LOOK_S)
        began_s = time.monotonic()
        try:
            found = _ask_postgres(client, members, level, min(since_s, _LATE_S) + began_s - asked_s)
        except CommandError as error:
            if error.code == Code.NOT_ALLOWED:
                raise
            continue  # no node is reachable at the moment
        asked_s = began_s
        if news := [line for line in found["lines"] if _key(line) not in shown]:
            _show_postgres(news, output)
        shown = {key for key in shown if key[0] in found["silent"]} | {_key(line) for line in found["lines"]}
        say(sys.stderr, *(caveat for caveat in _caveats(found) if caveat not in told))
        told = set(_caveats(found))


def _ask_postgres(client: Client, members: Collection[str], level: str, since_s: float) -> Document:
    query = {"after": f"{max(0.0, time.time() - max(0.0, since_s)):.3f}", "level": level, "member": ",".join(members)}
    return document_of(client.get(f"/api/v1/logs/postgres?{urlencode(query)}", limit_s=_POSTGRES_LIMIT_S))


def _caveats(found: Document) -> Iterator[str]:
    for member in found["silent"]:
        yield f"appliance: {member} is unreachable; its log is in its state directory"
    yield from (escaped(f"appliance: {note}") for note in found["notes"])


def _show_postgres(lines: list[Document], output: Format) -> None:
    rows = [
        [line["at"] or "-", line["node"], line["event"], line["fields"]["origin"], line["fields"]["message"]]
        for line in lines
    ]
    text = []
    for line, (*head, message) in zip(lines, rows, strict=True):
        first, *rest = message.replace("\t", " ").split("\n")
        headline = "  ".join((*filter(None, head), first))
        text.append(painted(headline, _COLOURS[line["level"]]) if line["level"] in _COLOURS else headline)
        text += (f"    {each}" for each in rest)  # indented, so that a statement cannot pass for an entry
    emit(lines, Table(["AT", "MEMBER", "SEVERITY", "ORIGIN", "MESSAGE"], rows), output, text=text)


def _ask(client: Client, after: str) -> tuple[list[Document], list[str]]:
    found = client.read(f"/api/v1/logs?{urlencode({'after': after})}")
    return found["lines"], found["silent"]


def _key(line: Document) -> tuple[str, ...]:
    return line["node"], line["at"], line["event"], str(line["fields"])


def _wanted(lines: Iterable[Document], members: Collection[str], level: str) -> list[Document]:
    least = _LEVELS.index(level)
    return [
        line for line in lines if (not members or line["node"] in members) and _LEVELS.index(line["level"]) >= least
    ]


def _show(lines: list[Document], output: Format, *, header: bool = True) -> None:
    if not lines and not header:
        return
    table = Table(
        ["AT", "MEMBER", "LEVEL", "EVENT", "WHAT"],
        [[line["at"], line["node"], line["level"], line["event"], _fields(line)] for line in lines],
    )
    text = [painted("  ".join(row), _COLOURS[row[2]]) if row[2] in _COLOURS else "  ".join(row) for row in table.rows]
    emit(lines, table, output, text=text)


def _fields(line: Document) -> str:
    return " ".join(f"{name}={value}" for name, value in line["fields"].items())
