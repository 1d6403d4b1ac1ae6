"""`appliance check`: print one line with performance data for Nagios and compatible tools."""

import sys
from collections.abc import Mapping

from appliance.cli.client.api import Subject, application_headline, connect, leader_of, narrowed, why_unknown
from appliance.cli.term.exits import CommandError
from appliance.cli.term.output import say
from appliance.words import counted, escaped

CODES = {"OK": 0, "WARNING": 1, "CRITICAL": 2, "UNKNOWN": 3}
"""https://nagios-plugins.org/doc/guidelines.html#AEN78"""
STATES = {"healthy": "OK", "degraded": "WARNING", "critical": "CRITICAL", "stale": "CRITICAL"}


def check(member: str, warning_lag_bytes: int, critical_lag_bytes: int, only: Subject | None = None) -> int:
    """Check the whole cluster or one member. A lag threshold of 0 is disabled."""
    try:
        view = narrowed(connect().cluster(), only)
    except CommandError as error:
        return report("UNKNOWN", str(error), {})
    members = [m for m in view["members"] if not member or m["name"] == member]
    if not members:
        return report("UNKNOWN", f"{member} is not a member of the cluster", {})
    if view["verdict"] == "unknown":
        return report("UNKNOWN", f"{view['name']}: application unknown: {why_unknown(view)}", {})
    problems = [p for p in view["problems"] if not member or p["member"] == member or p["severity"] == "stale"]
    lags = [m["lag_bytes"] for m in members if m["role"] not in {"primary", "witness"}]
    lag_bytes, unknown = max(filter(None, lags), default=0), set(lags) == {None}
    found = [STATES[view["verdict"]]] if not member else [STATES[p["severity"]] for p in problems]
    found += ["WARNING"] if 0 < warning_lag_bytes <= lag_bytes else []
    found += ["CRITICAL"] if 0 < critical_lag_bytes <= lag_bytes else []
    worst = max(found, key=CODES.__getitem__, default="OK")
    message = (
        "; ".join(p["message"] for p in problems)
        or f"{'primary' if view['primary'] else 'standby leader'} {leader_of(view)}, {counted(len(members), 'member')}"
    )
    if not member and (headline := application_headline(view)):
        message = f"{headline}: {message}"
    if (
        unknown
        and member
        and worst == "OK"
        and (warning_lag_bytes or critical_lag_bytes)
        and not members[0]["maintenance"]
    ):
        worst, message = "UNKNOWN", f"the lag of {member} is unknown"
    lag = "U" if unknown else f"{lag_bytes}B"
    limits = f";{warning_lag_bytes or ''};{critical_lag_bytes or ''};0"
    return report(worst, f"{view['name']}: {message}", {"lag": lag + limits, "members": str(len(members))})


def report(state: str, message: str, numbers: Mapping[str, str]) -> int:
    data = " ".join(f"{name}={value}" for name, value in numbers.items())
    say(sys.stdout, f"APPLIANCE {state} - {escaped(message).replace('|', '/')}{f' | {data}' if data else ''}")
    return CODES[state]
