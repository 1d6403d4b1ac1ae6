"""Options and arguments that several commands share, and parsers for their values."""

import re
import sys
from collections.abc import Callable, Sequence
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from enum import StrEnum
from functools import wraps
from inspect import Parameter, Signature, signature
from typing import Annotated, Any, TypeVar

import typer

from appliance.cli.client.deadline import StallLimit
from appliance.cli.term.exits import Code, CommandError
from appliance.cli.term.output import Format, say
from appliance.frozen import frozen

Output = Annotated[
    Format,
    typer.Option(
        "--output",
        "-o",
        help="Select the output format. json and yaml print all fields; name prints only the first column.",
    ),
]
AllContexts = Annotated[
    bool, typer.Option("--all-contexts", help="Read all saved contexts in parallel, and show one row for each cluster.")
]
Yes = Annotated[bool, typer.Option("--yes", "-y", help="Do not ask for confirmation.")]
DryRun = Annotated[
    bool,
    typer.Option(
        "--dry-run", help="Run the checks and change nothing. Fail with exit code 4 if a check does not pass."
    ),
]
Wait = Annotated[
    bool,
    typer.Option(
        "--wait/--no-wait",
        help="Wait for the operation to finish. With --no-wait, print the operation ID and return exit code 5.",
    ),
]
WaitForMember = Annotated[
    bool,
    typer.Option(
        "--wait/--no-wait", help="Wait until the change is complete. With --no-wait, return as soon as it is accepted."
    ),
]
Timeout = Annotated[str, typer.Option(metavar="DURATION", help="Stop waiting after this time, such as 30s or 2min.")]
MaxStop = Annotated[
    str | None,
    typer.Option(
        metavar="DURATION",
        help="Refuse if writes are expected to stop for longer, or if that is unknown."
        " End a slower shutdown if a synchronous standby can take over.",
    ),
]
Interval = Annotated[str, typer.Option(metavar="DURATION", help="Refresh at this interval.")]
Reason = Annotated[str, typer.Option(metavar="TEXT", help="Record this reason in the event history.")]
At = Annotated[
    str,
    typer.Option(
        "--at",
        "--scheduled",
        metavar="TIME",
        help="Schedule the operation for a time with a time zone (2027-01-31T02:00+01:00) or after a delay (+2h).",
    ),
]

For = Annotated[
    str,
    typer.Option(
        "--for", metavar="DURATION", help="End automatically after this time, such as 30min. Default: no time limit."
    ),
]

ANYWHERE = ("--config", "--instance", "--api", "--token", "--group")

E = TypeVar("E", bound=StrEnum)
_Command = Callable[..., int | None]


@frozen
class RunOptions:
    """The options shared by commands that change the cluster."""

    yes: bool
    dry_run: bool
    wait: bool
    timeout_s: float
    output: Format
    quiet: bool = False
    """Do not list the changed settings."""


def stall_timeout(default: str) -> object:
    text = f"Stop waiting after this time, such as 30s or 2min. Default: after {default} without progress."
    return Annotated[str | None, typer.Option(metavar="DURATION", help=text)]


def timeout_of(given: str | None, default: str) -> float:
    return StallLimit(seconds("--timeout", default)) if given is None else seconds("--timeout", given)


def max_stop_field(given: str | None) -> dict[str, float]:
    return {} if given is None else {"max_stop_s": seconds("--max-stop", given, at_least_s=1.0)}


def run_options(timeout: str = "", *, wait: object = None, asks: bool = True) -> Callable[[_Command], _Command]:
    """Add --yes, --dry-run and --output to a command, and pass them as its first parameter, a `RunOptions`.

    A default `timeout` adds --timeout, and an annotation in `wait` adds --wait. Without `asks`, --yes has no effect.
    """
    shared = (
        ("yes", Yes, False),
        ("dry_run", DryRun, False),
        ("wait", wait, True),
        ("timeout", timeout and stall_timeout(timeout), None),
        ("output", Output, Format.TABLE),
    )

    def decorate(function: _Command) -> _Command:
        @wraps(function)
        def command(*, yes: bool, dry_run: bool, output: Format, wait: bool = True, **own: Any) -> int | None:
            timeout_s = timeout_of(own.pop("timeout"), timeout) if timeout else 0.0
            return function(RunOptions(yes or not asks, dry_run, wait, timeout_s, output), **own)

        _, *parameters = signature(function).parameters.values()
        parameters += (Parameter(n, Parameter.KEYWORD_ONLY, default=d, annotation=a) for n, a, d in shared if a)
        vars(command)["__signature__"] = Signature(parameters)
        command.__annotations__ = {each.name: each.annotation for each in parameters}
        return command

    return decorate


_FOR_A_MEMBER = {
    "dsn": "run `appliance dsn --member {}`",
    "query": "add --member {}",
    "pause": "to take one member out of service, run `appliance maintenance on {}`",
    "resume": "to put one member back, run `appliance maintenance off {}`",
}


def _expect_cluster(context: typer.Context, name: str) -> str:
    is_completing = context.resilient_parsing
    if name and not is_completing:
        from appliance.cli.client.api import connect

        view = connect().cluster()
        if name != view["name"]:
            advice = "omit the name, or see --help"
            if any(member["name"] == name for member in view["members"]):
                advice = _FOR_A_MEMBER.get(context.info_name or "", advice).format(name)
            elif context.info_name == "dsn":
                advice = "select a login with --user, or a database with --dbname"
            raise CommandError(Code.USAGE, f"this cluster is named {view['name']}, not {name!r}; {advice}")
    return name


Cluster = Annotated[
    str,
    typer.Argument(
        metavar="CLUSTER", help="Fail with exit code 2 unless the cluster has this name.", callback=_expect_cluster
    ),
]


def hoisted(arguments: Sequence[str]) -> list[str]:
    """Move the global options to the front, where the parser expects them.

    After `join`, --token is that command's own option and stays in place.
    """
    front: list[str] = []
    rest: list[str] = []
    given = iter(arguments)
    for argument in given:
        if argument == "--":
            return [*front, *rest, argument, *given]
        if rest[:1] == ["join"] and argument.partition("=")[0] == "--token":
            rest.append(argument)
        elif argument in ANYWHERE:
            value = next(given, None)
            if value is None:
                raise CommandError(Code.USAGE, f"option '{argument}' requires an argument; see `appliance --help`")
            front += [argument, value]
        elif argument.startswith(tuple(f"{option}=" for option in ANYWHERE)):
            front.append(argument)
        else:
            rest.append(argument)
    return front + rest


def split_global(arguments: Sequence[str]) -> tuple[list[tuple[str, str]], list[str]]:
    """Split the result of `hoisted` into the global options with their values, and the command."""
    options, rest = [], list(arguments)
    while rest and rest[0].partition("=")[0] in ANYWHERE:
        name, sign, value = rest.pop(0).partition("=")
        options.append((name, value if sign else rest.pop(0)))
    return options, rest


def seconds(option: str, text: str, *, at_least_s: float = 0.0) -> float:
    """Parse a duration such as 2min. A number without a unit is in seconds."""
    from appliance.cluster.config_parsers import ConfigError, typed_duration_s

    try:
        found_s = typed_duration_s(option, text)
    except ConfigError as error:
        raise CommandError(Code.USAGE, str(error)) from None
    if found_s < at_least_s:
        raise CommandError(Code.USAGE, f"{option}: {text!r} is too short; use at least {at_least_s:g}s")
    return found_s


def bytes_of(option: str, text: str) -> int:
    """Parse a size such as 100MB. A number without a unit is in bytes."""
    from appliance.cluster.config_parsers import ConfigError, size_bytes
    from appliance.cluster.spelling import size

    try:
        return size_bytes(option, size(text))
    except ConfigError as error:
        raise CommandError(Code.USAGE, str(error)) from None


def moment(option: str, text: str) -> str | None:
    """Convert a scheduled time to RFC 3339. Return None if the option is omitted or is `now`."""
    return None if text.lower() in {"", "now"} else time_of(option, text, sign="+").isoformat(timespec="seconds")


def time_of(option: str, text: str, *, sign: str) -> datetime:
    """Parse a time with a zone, or a duration from now, and print the result. `sign` is + for the future, or -."""
    from appliance.input import InputError
    from appliance.input.times import TIME_RANGE, is_possible, read_time

    now, written = datetime.now(UTC), " ".join(text.split())
    pattern = r"(?:now ?)?\+(.+)|in (.+)|(.+) from now" if sign == "+" else r"(?:now ?)?-(.+)|(.+) ago"
    found = now if written.lower() == "now" else None
    if relative := re.fullmatch(pattern, written, re.IGNORECASE):
        found = now + int(f"{sign}1") * timedelta(seconds=seconds(option, "".join(relative.groups(""))))
    try:
        found = found or read_time(written, now, future=sign == "+")
    except InputError as error:
        raise CommandError(Code.USAGE, f"{option}: {text!r} {error}") from None
    if found > now and not is_possible(found):
        raise CommandError(Code.USAGE, f"{option}: {text!r} is too late; {TIME_RANGE}")
    with suppress(OverflowError):  # the node refuses such a year
        shown = found.astimezone(UTC).replace(tzinfo=None).isoformat(" ", "seconds" if relative else "auto")
        say(sys.stderr, f"{option}: understood as {shown} UTC")
    return found


def seconds_ago(option: str, text: str) -> float:
    """Parse a duration, or a past time. The result reaches back to 1970 at most."""
    now = datetime.now(UTC)
    if ":" not in text:  # 13:05:07 is a time of day here
        with suppress(CommandError):
            return min(seconds(option, text), now.timestamp())
    return min((now - time_of(option, text, sign="-")).total_seconds(), now.timestamp())


def named(option: str, text: str | None) -> str:
    """Return a member name, or an empty string if the option is omitted.

    Reject a blank name, so that an unset variable in a script does not select the default member.
    """
    if text is not None and not text.strip():
        raise CommandError(Code.USAGE, f"{option}: {text!r} is blank; specify a member name")
    return text or ""


def one_of(option: str, allowed: type[E], text: str) -> E:
    try:
        return allowed(text.lower())
    except ValueError:
        raise CommandError(Code.USAGE, f"{option}: {text!r} is not one of {', '.join(allowed)}") from None
