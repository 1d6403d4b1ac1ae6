"""`appliance explain`: show the primary, the failover decision, each member's checks and recent changes."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any
from urllib.parse import urlencode

from appliance.cli.client.api import connect
from appliance.cli.term.exits import Code
from appliance.cli.term.output import Format, Table, emit, painted


def explain(member: str, output: Format) -> int:
    """Print a node's explanation. Return exit code 3 if it has no quorum and shows its last known state."""
    query = f"?{urlencode({'member': member})}" if member else ""
    view = connect().view(f"/api/v1/explain{query}")
    found = view["explanation"]
    rows = [[m["member"], m["why"]["code"], m["why"]["text"]] for m in found["members"]]
    emit(view, Table(["MEMBER", "CODE", "WHY"], rows), output, text=list(screen(view)))
    return Code.DONE if view["quorum"] else Code.UNREACHABLE


def screen(view: Mapping[str, Any]) -> Iterator[str]:
    found = view["explanation"]
    yield f"{painted(view['name'], 'bold')} as seen by {view['node']}{_age(view)}"
    yield ""
    primary = found["primary"]
    if primary is not None:
        since = f", since {primary['since']}" if primary["since"] else ""
        yield f"Primary     {primary['member']}{since}: {_reason(primary['why'])}"
    yield f"Failover    {_reason(found['failover'])}"
    if found["votes"] is not None:
        yield f"Votes       {_mark(found['votes'])} {found['votes']['detail']}"
    yield f"Successor   {found['next'] or 'none'}"
    if view["leader_says"]:
        yield f"Raft leader {view['leader'] or 'none'}: {view['leader_says']}"
    for member in found["members"]:
        yield from _member(member)
    yield from _section("Last changes", [f"{c['entry']['at']}  {c['text']}" for c in found["changes"]])
    times = [f"{s['at']}  ended after {s['seconds']:.1f} s: {_reason(s)}" for s in found["standstills"]]
    yield from _section("Outages without a failover", times)


def _age(view: Mapping[str, Any]) -> str:
    age_s = view["applied"]["age_s"]
    if view["quorum"]:
        return ""
    return ", from before its last start" if age_s is None else f", {age_s:.1f} s old: it cannot reach a quorum"


def _member(member: Mapping[str, Any]) -> Iterator[str]:
    yield ""
    yield f"{painted(member['member'], 'bold')}  {_reason(member['why'])}"
    pledge = f", pledged to election {member['pledge']}" if member["pledge"] else ""
    age_s = member["reported_age_s"]
    reported = "has not reported" if age_s is None else f"reported {age_s:.1f} s ago"
    yield f"    {reported}; failover_priority {member['priority']}{pledge}"
    for check in member["checks"]:
        code = "" if check["ok"] else f"{check['code']}  "
        yield f"    {_mark(check)} {code}{check['detail']}"


def _section(title: str, lines: Sequence[str]) -> Iterator[str]:
    if lines:
        yield ""
        yield title
    for line in lines:
        yield f"    {line}"


def _mark(check: Mapping[str, Any]) -> str:
    return "✓" if check["ok"] else "✗"


def _reason(reason: Mapping[str, Any]) -> str:
    return f"{reason['text']} ({reason['code']})"
