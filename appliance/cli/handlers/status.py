"""`appliance status`: show a summary, the members, and each problem with a suggested fix."""

import sys
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from datetime import UTC, datetime
from typing import Any

from appliance.cli.client.api import Client, Document, connect, leader_of
from appliance.cli.handlers.standby_lines import standby_lines
from appliance.cli.term.exits import Code, CommandError
from appliance.cli.term.output import Format, Table, emit, painted, redraw, rendered, say
from appliance.cluster import old_texts
from appliance.features.registry import FEATURES
from appliance.words import lag_times, size, utc_datetime

MARKS: Mapping[str, tuple[str, str]] = {
    "healthy": ("✓", "good"),
    "degraded": ("!", "warn"),
    "critical": ("✗", "bad"),
    "stale": ("?", "warn"),
    "advice": ("·", "warn"),
}


Screen = Callable[[Document], Iterable[str]]


def status(output: Format, *, exit_code: bool, draw: Screen | None = None, timestamp: bool = False) -> int:
    """Print the status. Return exit code 3 if it is stale; with `exit_code`, 10 if degraded or 11 if critical."""
    view = connect().cluster()
    say(sys.stdout, *_now() * timestamp)
    emit(view, members_table(view), output, text=list((draw or screen)(view)))
    return _code(view, exit_code)


def watch(output: Format, interval_s: float, draw: Screen | None = None, *, timestamp: bool = False) -> int:
    """Refresh the status until interrupted."""
    client = connect()
    return repeat(lambda: _frame(client, output, draw or screen, timestamp=timestamp), interval_s)


def repeat(frame: Callable[[], Sequence[str]], interval_s: float) -> int:
    """Print frames until interrupted. On a terminal, each replaces the previous one."""
    try:
        while True:
            if sys.stdout.isatty():
                redraw(frame())
            else:
                say(sys.stdout, *frame())
            time.sleep(interval_s)
    except KeyboardInterrupt:
        return Code.DONE


def _now() -> list[str]:
    """Return a line with the local time, as `patronictl list --timestamp` prints it."""
    return [time.strftime("%Y-%m-%d %H:%M:%S")]


def _frame(client: Client, output: Format, draw: Screen, *, timestamp: bool) -> list[str]:
    try:
        view = client.cluster()
        lines = rendered(view, members_table(view), output, text=list(draw(view)))
    except CommandError as error:
        lines = [str(error), *error.lines]
    return [*_now() * timestamp, *lines]


def _code(view: Document, exit_code: bool) -> int:
    if not view["quorum"] or view["verdict"] == "stale":
        return Code.UNREACHABLE
    if not exit_code:
        return Code.DONE
    return {"degraded": Code.DEGRADED, "critical": Code.CRITICAL}.get(view["verdict"], Code.DONE)


def screen(view: Document) -> Iterator[str]:
    yield _headline(view)
    yield ""
    yield from members_lines(view)
    yield ""
    yield from _facts(view)
    for problem in (*view["problems"], *view["notices"]):
        mark, colour = MARKS[problem["severity"]]
        yield painted(f"{mark} {problem['code']}  {problem['message']}", colour)
        if problem["hint"]:
            yield f"    {problem['hint']}"


def topology(view: Document) -> list[str]:
    upstream = {member["name"]: member["upstream"] for member in view["members"]}

    def path(name: str) -> list[str]:
        above = [name]
        while (source := upstream.get(above[0])) and source not in above:
            above.insert(0, source)
        return above

    table = _for_readers(members_table(view))
    rows = sorted(table.rows, key=lambda row: (path(row[0])[0] != leader_of(view), path(row[0])))
    depths = (len(path(row[0])) - 1 for row in rows)
    drawn = [["  " * (n - 1) + "+ " * bool(n) + row[0], *row[1:]] for n, row in zip(depths, rows, strict=True)]
    return [_headline(view), "", *Table(table.header, drawn).lines()]


def _headline(view: Document) -> str:
    mark, colour = MARKS[view["verdict"]]
    headline = view["headline"] or view["verdict"]
    subjects = "" if headline == view["verdict"] else f": {headline}"
    verdict = painted(f"{mark} {view['verdict'].upper()}{subjects}", colour)
    system = f" · system {view['system_identifier']}" if view["system_identifier"] else " · not initialized"
    age_s = view["applied"]["age_s"]
    age = "from before its last start" if age_s is None else f"{_age(age_s)} old"
    stale = "" if view["quorum"] else f" · last state known to {view['node']}, {age}"
    now = datetime.now(UTC).strftime("%Y-%m-%d %H:%M:%SZ")
    return f"{painted(view['name'], 'bold')}{system} · {verdict}{stale} · {now}"


def members_table(view: Document) -> Table:
    rows = [_member(member, view["raft"]) for member in view["members"]]
    return Table(["MEMBER", "HOST", "ROLE", "STATE", "TL", "LAG", "AGE", "RAFT", "DOING"], rows)


def _for_readers(table: Table) -> Table:
    """Next to the role `primary`, a bare "follower" reads as a contradiction. Scripts compare it in `-o tsv`."""
    role, raft = table.header.index("ROLE"), table.header.index("RAFT")
    rows = [list(row) for row in table.rows]
    for row in rows:
        if row[role] in {"primary", "standby_leader"} and row[raft] == "follower":
            row[raft] = "Raft follower"
    return Table(table.header, rows)


def members_lines(view: Document) -> list[str]:
    """Format the member table for a terminal, with the primary marked."""
    table = _for_readers(members_table(view))
    rows = [[*row[:2], "● " * (row[2] == "primary") + row[2], *row[3:]] for row in table.rows]
    for row, member in zip(rows, view["members"], strict=True):  # scripts read the plain table
        row[table.header.index("LAG")] += lag_times(member.get("lag_s"), member.get("replay_lag_s"))
    return Table(table.header, rows).lines()


def _member(member: Mapping[str, Any], raft: Mapping[str, Any]) -> list[str]:
    host = f"{member['host']}:{member['port']}" if member["port"] else member["host"] or "-"
    doing = member["progress"] or member["doing"] or "-"
    if member["state"] == "unknown" and doing != "-":
        doing = f"last report: {doing}"
    return [
        member["name"],
        host,
        member["role"],
        _state(member),
        str(member["timeline"] or "-"),
        "-" if member["role"] in {"primary", "witness"} else size(member["lag_bytes"]),
        _age(member["reported_age_s"]),
        _raft(member, raft),
        doing,
    ]


def _pause(rest: Mapping[str, Any]) -> str:
    """Describe a cluster pause (R17)."""
    return f"{_terms(rest, '`appliance resume`')}: automatic failover and restarts are disabled"


def _terms(rest: Mapping[str, Any], open_end: str) -> str:
    until = rest["until_unix_s"]
    end = f"{utc_datetime(until):%Y-%m-%d %H:%M:%SZ}" if until else open_end
    why = f" ({rest['reason']})" if rest["reason"] else ""
    return f"until {end}, by {rest['requester']}{why}"


def _state(member: Mapping[str, Any]) -> str:
    pending = sorted(member["pending_restart"])
    named = f"{pending[0]} and {len(pending) - 1} more" if len(pending) > 1 else "".join(pending)
    known = {f"restart pending for {named}": pending, "maintenance": member["maintenance"]}
    known["old configuration"] = member.get("config_loaded") is False
    notes = [note for note, holds in known.items() if holds]
    return f"{member['state']} ({', '.join(notes)})" if notes else str(member["state"])


def _raft(member: Mapping[str, Any], raft: Mapping[str, Any]) -> str:
    if member["name"] == raft["leader"]:
        return f"leader, term {raft['term']}"
    if member["raft"]["connected"] and member["raft"]["role"] in {"learner", "joining"}:
        return str(member["raft"]["role"])
    return {True: "follower", False: "not connected"}.get(member["raft"]["connected"], "?")


def _certificates(members: Sequence[Mapping[str, Any]]) -> Iterator[str]:
    """Report the certificate that expires first."""
    ends = {member["name"]: (member.get("certificate") or {}).get("expires_at") for member in members}
    known = [(datetime.fromisoformat(end), name) for name, end in ends.items() if end]
    if known:
        end, name = min(known)
        yield f"TLS         the first certificate to expire is that of {name}, at {end:%Y-%m-%d %H:%MZ}"


def _watchdogs(members: Sequence[Mapping[str, Any]]) -> Iterator[str]:
    """Report the configured watchdogs. Only the primary's is armed."""
    found = {member["name"]: member.get("watchdog") for member in members}
    shown = [f"{name} {_watchdog(watchdog)}" for name, watchdog in found.items() if watchdog]
    if shown:
        yield f"Watchdog    {' · '.join(shown)}"


def _watchdog(watchdog: Mapping[str, Any]) -> str:
    required = " (required)" if watchdog["required"] else ""
    if watchdog["problem"]:
        return f"not usable{required}"
    armed = "ready" if watchdog["armed_s"] is None else f"armed, {watchdog['armed_s']} s"
    return f"{armed}{required}"


def _feature_lines(view: Document) -> Iterator[str]:
    for feature in reversed(FEATURES):  # from the layout of the whole cluster down to its slots
        for title, field, reference in feature.status_lines:
            try:
                lines = list(feature.load(reference)(view)) if view.get(field) else []
            except Exception as error:  # noqa: BLE001  the rest of the status must still be shown
                lines = [f"feature.failed: this command cannot show the feature {feature.name}: {error!r}"]
            yield from _titled(title, lines)


def drift_words(drift: Mapping[str, Any]) -> str:
    name, file = drift["name"], drift["file"]
    what = f"{name} = {drift['value']!r} in {file}" if name else f"{file} was edited"
    return what if drift["effective"] else f"{what} (has no effect)"


def _titled(title: str, lines: Iterable[str]) -> Iterator[str]:
    return (f"{'' if number else title:<12}{line}" for number, line in enumerate(lines))


def _age(seconds: float | None) -> str:
    return "-" if seconds is None else f"{seconds:.1f} s"


def _durability(sync: Mapping[str, Any]) -> str:
    """Describe the synchronous standbys, or what their absence means for a failover."""
    if sync["mode"] == "off":
        return "asynchronous: a failover loses commits that no standby has received"
    if not sync["members"]:
        return "no synchronous standby: automatic failover is not possible"
    cancelled = ""
    if sync.get("commit_wait"):
        cancelled = ", even if cancelled"
    elif "commit_wait" in sync and sync["verified"]:  # otherwise the primary has not reported it
        cancelled = ", unless cancelled"
    return f"commits wait for {sync['k']} of {', '.join(sync['members'])}{cancelled}"


def _vouching(view: Document) -> str:
    """Describe the current effect of failsafe_mode (R16).

    It adds nothing if the primary and its synchronous standbys already form a Raft quorum.
    """
    if not view["sync"]["failsafe"] or not view["sync"]["members"]:
        return ""
    voters = {member["name"] for member in view["members"] if member["raft"]["role"] == "voter"}
    if len(voters & {view["primary"], *view["sync"]["members"]}) > len(voters) // 2:
        return "; failsafe_mode adds nothing, because they form a quorum with the primary"
    return "; with failsafe_mode, they can keep the primary writable without a quorum"


def _facts(view: Document) -> Iterator[str]:
    if view["pause"] is not None:
        yield f"Paused      {_pause(view['pause'])}"
    for member in (each for each in view["members"] if each["maintenance"]):
        yield f"Maintenance {member['name']} {_terms(member['maintenance'], 'an operator ends it')}"
    lease = view["lease"]
    left = "" if lease["left_s"] is None else f", {lease['left_s']:.1f} s left"
    if leader_of(view) != view["primary"]:
        yield from standby_lines(view)
    else:
        yield f"Primary     {view['primary'] or 'none'} · epoch {view['epoch']} · lease {lease['status']}{left}"
        yield f"Durability  {_durability(view['sync'])}{_vouching(view)}"
    yield f"Health      {view['summary']}"
    if why := view.get("application_unknown"):
        yield f"Application unknown: {why}"
    change = view["last_change"]
    if change is not None:
        # Release 0.1.0 wrote reasons that name neither the kind of change nor the new primary.
        complete = change.get("facts") or old_texts.names_change(change["reason"])
        prefix = "" if complete else f"{change['change']} to {change['primary']}: "
        yield f"Last change {change['at']} {prefix}{change['reason']}"
    operation = view["operation"]
    if operation is not None:
        yield f"In progress {operation['kind']} {operation['id']}: {operation['phase']}"
    yield from _feature_lines(view)
    yield from _titled("Drift", (f"{m['name']}: {drift_words(d)}" for m in view["members"] for d in m["drift"]))
    yield from _certificates(view["members"])
    yield from _watchdogs(view["members"])
    if held := [f"{vip} on {member['name']}" for member in view["members"] for vip in member.get("addresses", ())]:
        yield f"Addresses   {' · '.join(held)}"
    if view["waiting_for"]:
        yield f"Waiting for {view['waiting_for']}"
