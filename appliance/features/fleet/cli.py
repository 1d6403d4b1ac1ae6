"""`status`, `check`, `doctor` and `top` with `--all-contexts`."""

import sys
from collections.abc import Iterator, Sequence
from dataclasses import asdict

import typer

from appliance.cli.client.api import Subject
from appliance.cli.handlers import nagios
from appliance.cli.handlers.doctor import finding_lines, is_problem
from appliance.cli.handlers.status import repeat
from appliance.cli.term.exits import Code, CommandError
from appliance.cli.term.output import Format, painted, rendered, say
from appliance.cli.term.progress import waiting
from appliance.features.fleet.rows import HEALTH, Row, screen, summary, table, table_lines
from appliance.features.fleet.survey import Survey
from appliance.frozen import replace
from appliance.words import size

_UNREAD = {
    "stale": Code.UNREACHABLE,
    "unreachable": Code.UNREACHABLE,
    "denied": Code.NOT_ALLOWED,
    "invalid": Code.USAGE,
}
_UNHEALTHY = {**_UNREAD, "critical": Code.CRITICAL, "degraded": Code.DEGRADED}
_NAMES_SHOWN = 5


def status(command: typer.Context, output: Format, *, exit_code: bool) -> int:
    with waiting("reading every cluster"):
        rows = _survey(command).rows()
    say(sys.stdout, *_rendered(rows, output))
    codes = _UNHEALTHY if exit_code else _UNREAD
    return next((codes[row.health] for row in rows if row.health in codes), Code.DONE)


def watch(command: typer.Context, output: Format, interval_s: float) -> int:
    survey = _survey(command)
    return repeat(lambda: _rendered(survey.rows(), output), interval_s)


def top(command: typer.Context, interval_s: float) -> int:
    from appliance.cli.top.screens import live_table

    survey = _survey(command)
    return live_table(lambda: screen(survey.rows(), scrolls=True), interval_s)


def doctor(command: typer.Context, output: Format) -> int:
    with waiting("checking every host"):
        rows = _survey(command, check_hosts=True).rows()
    say(sys.stdout, *_rendered(rows, output, *_remedies(rows)))
    return {**_UNHEALTHY, "stale": Code.CRITICAL}.get(rows[0].health, Code.DONE)


def check(
    command: typer.Context, member: str, warning_lag_bytes: int, critical_lag_bytes: int, only: Subject | None = None
) -> int:
    """Print one line with performance data, and the table as the plugin's long output."""

    def with_lag(row: Row) -> Row:
        for health, limit_bytes in (("critical", critical_lag_bytes), ("degraded", warning_lag_bytes)):
            if 0 < limit_bytes <= (row.lag_bytes or 0) and HEALTH.index(health) < HEALTH.index(row.health):
                lag = f"replication lag is {size(row.lag_bytes)} (limit {size(limit_bytes)})"
                return replace(row, health=health, detail="; ".join(filter(None, (lag, row.detail))))
        return row

    if member:
        return nagios.report("UNKNOWN", f"--all-contexts checks whole clusters; omit the member {member!r}", {})
    try:
        rows = _survey(command, only=only).rows(with_lag)
    except CommandError as error:
        return nagios.report("UNKNOWN", str(error), {})
    known = {**nagios.STATES, "stale": "UNKNOWN"} if only == "application" else nagios.STATES
    states = [known.get(row.health, "UNKNOWN") for row in rows]
    names = [row.context for row in rows if row.health != "healthy"]
    affected = f"; see {', '.join(names[:_NAMES_SHOWN])}{' and others' * (len(names) > _NAMES_SHOWN)}" if names else ""
    counts = {state.lower(): str(states.count(state)) for state in nagios.CODES}
    code = nagios.report(states[0], summary(rows) + affected, {"clusters": str(len(rows)), **counts})
    say(sys.stdout, *(line.replace("|", "/") for line in table_lines(rows)))  # a bar would start performance data
    return code


def _survey(command: typer.Context, *, check_hosts: bool = False, only: Subject | None = None) -> Survey:
    """Refuse the global options, because each of them belongs to one cluster."""
    root = command.find_root()
    if given := [option.opts[0] for option in root.command.params if root.params.get(option.name or "")]:
        message = f"--all-contexts uses the URLs and the token of each saved context; omit {' and '.join(given)}"
        raise CommandError(Code.USAGE, message)
    return Survey(check_hosts=check_hosts, only=only)


def _rendered(rows: Sequence[Row], output: Format, *below: str) -> Sequence[str]:
    return rendered([asdict(row) for row in rows], table(rows), output, text=[*screen(rows), *below])


def _remedies(rows: Sequence[Row]) -> Iterator[str]:
    for row in rows:
        if problems := [*filter(is_problem, row.findings)]:
            yield from ("", painted(row.context, "bold"), *finding_lines(problems))
