"""Pause and resume the cluster, put a member into maintenance, and set a member's tags."""

import sys
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress

from appliance.cli.client.api import Client, Document, connect
from appliance.cli.client.deadline import Deadline
from appliance.cli.handlers.operation import LOOK_S, ChangeRequest, show_work, submit
from appliance.cli.options import RunOptions
from appliance.cli.term.exits import Code, CommandError
from appliance.cli.term.output import Table, emit, say
from appliance.cli.term.progress import waiting
from appliance.input import InputError, read_single
from appliance.status.config_changes import as_typed
from appliance.words import utc_datetime


def pause(for_: str, reason: str, options: RunOptions) -> None:
    question = "Pause the cluster? Automatic failover and PostgreSQL restarts are disabled until it is resumed."
    view = submit(
        ChangeRequest("pause", "/api/v1/pause", {"for": for_, "reason": reason}, question, method="PUT"), options
    )
    if view is not None:
        _report(view, f"✓ paused{_end(view['pause'])}; run `appliance resume` to end the pause", options)


def resume(options: RunOptions) -> None:
    question = "Resume the cluster?"
    view = submit(ChangeRequest("resume", "/api/v1/pause", {}, question, method="DELETE"), options)
    if view is not None:
        _report(view, "✓ resumed: automatic failover and restarts are enabled", options)


def begin_maintenance(member: str, for_: str, reason: str, options: RunOptions) -> None:
    """Start maintenance and wait until the member can be stopped.

    On timeout, fail with exit code 5. The Raft leader keeps trying.
    """
    path, question = _path(member, "maintenance"), f"Take {member} out of service for maintenance?"
    view = submit(ChangeRequest("maintenance", path, {"for": for_, "reason": reason}, question, method="PUT"), options)
    if view is None:
        return
    if options.wait and not _may_stop(connect(), member, options.timeout_s):
        message = f"{member} is in maintenance but is still the primary or a synchronous standby"
        raise CommandError(Code.UNKNOWN, f"{message}; see `appliance status`")
    ready = options.wait or any(m["name"] == member and m["may_stop"] for m in view["members"])
    state = "can be stopped" if ready else "is entering maintenance and must not be stopped yet"
    if ready and view["primary"] == member:
        say(sys.stderr, f"  {member} is no longer the primary; see `appliance history`")
    if for_:
        say(sys.stderr, f"  the maintenance ends by itself after {for_}, even if {member} is not back")
    _report(view, f"✓ {member} {state}; run `appliance maintenance off {member}` when it is back", options)


def end_maintenance(member: str, options: RunOptions) -> None:
    question = f"Put {member} back into service?"
    view = submit(ChangeRequest("maintenance", _path(member, "maintenance"), {}, question, method="DELETE"), options)
    if view is not None:
        state = next((each["state"] for each in view["members"] if each["name"] == member), "unknown")
        line = f"✓ {member} is in service again"
        if state not in {"running", "streaming"} and not _is_witness_up(view, member):
            line = f"✓ the maintenance of {member} has ended, but its state is {state}; see `appliance status`"
        _report(view, line, options)


def _is_witness_up(view: Document, member: str) -> bool:
    return any(m["name"] == member and m["role"] == "witness" and m["state"] != "unknown" for m in view["members"])


def tag(member: str, settings: Sequence[str], reason: str, options: RunOptions) -> None:
    body = {"tags": _tags(settings), "reason": reason}
    change = ChangeRequest("tags", _path(member, "tags"), body, f"Change the tags of {member}?", method="PATCH")
    view = submit(change, options)
    if view is not None:
        tags = next(m["tags"] for m in view["members"] if m["name"] == member)
        emit(
            tags,
            Table(["TAG", "VALUE"], [[name, as_typed(value)] for name, value in sorted(tags.items())]),
            options.output,
        )


def _report(view: Document, line: str, options: RunOptions) -> None:
    emit(view, Table(["CLUSTER", "PRIMARY"], [[view["name"], view["primary"] or "-"]]), options.output, text=[line])


def _end(rest: Document | None) -> str:
    until = (rest or {}).get("until_unix_s")
    return "" if until is None else f" until {utc_datetime(until):%Y-%m-%dT%H:%M:%SZ}"


def _path(member: str, what: str) -> str:
    """Build a member's URL path. Reject names that would address another resource."""
    if not member or "/" in member or "?" in member or "#" in member:
        raise CommandError(Code.USAGE, f"{member!r} is not a valid member name; see `appliance members list`")
    return f"/api/v1/members/{member}/{what}"


def _may_stop(client: Client, member: str, timeout_s: float) -> bool:
    deadline = Deadline(timeout_s)
    with waiting("waiting until the member can be stopped") as bar:
        while not deadline.passed:
            with suppress(CommandError):
                deadline.observe(view := client.cluster())
                show_work(bar, view)
                if any(m["name"] == member and m["may_stop"] for m in view["members"]):
                    return True
            time.sleep(LOOK_S)
    return False


def _tags(settings: Sequence[str]) -> Mapping[str, object]:
    from appliance.config.tags import typed

    tags = {}
    for setting in settings:
        name, equals, text = setting.partition("=")
        if not name or not equals:
            raise CommandError(Code.USAGE, f"{setting!r} is not in the form TAG=VALUE, such as nofailover=true")
        if name in tags:
            raise CommandError(Code.USAGE, f"{name}: is set twice; remove one")
        try:
            tags[name] = typed(name, read_single(text))
        except InputError as error:
            raise CommandError(Code.USAGE, f"{name}: {error}") from None
    return tags
