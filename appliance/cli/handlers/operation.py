"""Run an operation: show its checks, ask for confirmation, submit it and follow it until it finishes.

Also implements `switchover` and `bootstrap`.
"""

import secrets
import sys
import time
from collections.abc import Sequence
from typing import Any

from appliance.cli.client.api import (
    CHANGE_LIMIT_S,
    REPOSITORY_LIMIT_S,
    Client,
    Document,
    Method,
    cluster_if_known,
    cluster_problems,
    connect,
    leader_of,
    unknown,
)
from appliance.cli.client.deadline import Deadline, StallLimit
from appliance.cli.client.http import Answer
from appliance.cli.handlers.check_table import check_lines, prompt_lines, raise_if_refused, refused
from appliance.cli.options import RunOptions
from appliance.cli.term.exits import Code, CommandError
from appliance.cli.term.output import Format, Table, emit, say
from appliance.cli.term.progress import Bar, waiting
from appliance.frozen import frozen
from appliance.words import escaped

LOOK_S = 0.1
_STATUS_EVERY_S = 1.0
_PRINT_EVERY_S = 10.0
"""Without a terminal, lines replace the progress bar."""
_NO_WRITES = {"primary.opening", "primary.silent", "primary.not_writable", "primary.gated", "sync.blocked"}
_NO_WRITES_IF_CRITICAL = {"storage.full", "sync.checkpoint"}


@frozen
class ChangeRequest:
    what: str
    """The name of the command, for messages."""
    path: str
    body: Document
    question: str
    based_on: str = ""
    """The ETag of the version that the change is based on."""
    method: Method = "POST"
    limit_s: float = CHANGE_LIMIT_S
    is_risky: bool = False
    """The prompt lists every check, because even those that pass measure a risk."""

    @property
    def overrides_checks(self) -> bool:
        """An overridden check counts as passed, and its detail names the accepted fault."""
        return any(value is True for key, value in self.body.items() if key == "force" or key.startswith("allow_"))

    def send(self, client: Client, operation: str | None = None, *, dry_run: bool = False) -> Answer:
        return client.change(
            self.path,
            self.body,
            operation=operation,
            dry_run=dry_run,
            based_on=self.based_on,
            method=self.method,
            limit_s=self.limit_s,
        )


def carry_out(change: ChangeRequest, options: RunOptions) -> int:
    """Request and follow an operation. Use exit code 4 for a refusal, and exit code 5 if the outcome is unknown."""
    client, operation = connect(), secrets.token_hex(8)
    answer = request(client, change, options, operation)
    return Code.DONE if answer is None else conclude(client, answer, operation, options)


def conclude(client: Client, answer: Answer, operation: str, options: RunOptions) -> int:
    """Follow an accepted operation until it finishes, unless it is scheduled or --no-wait was given."""
    if answer.text("phase") == "scheduled":
        text = [
            f"✓ {answer.text('kind')} {operation} is scheduled; to cancel: `appliance operations cancel {operation}`"
        ]
        emit(answer.body, operation_table([answer.body]), options.output, text=text)
        return Code.DONE
    if not options.wait:
        emit(answer.body, Table(["ID"], [[operation]]), options.output, text=[operation])
        return Code.UNKNOWN
    return show_done(completed(client, operation, options.timeout_s), options.output)


def completed(client: Client, operation: str, timeout_s: float) -> Document:
    """Follow an operation until its promise is true. Fail with exit code 1 if it fails or is cancelled."""
    deadline = Deadline(timeout_s)
    ended = _succeeded(follow(client, operation, timeout_s))
    if ended["kind"] == "switchover":
        _await_writes(client, operation, deadline)
    return ended


def _await_writes(client: Client, operation: str, deadline: Deadline) -> None:
    """A switchover is done at the promotion. Commits also need the connection gate and the synchronous standbys."""
    while not (view := _fetch(client, "cluster")).get("standby"):
        if not (reason := _why_no_writes(view)):
            say(sys.stderr, f"  {view['primary']} accepts writes; the old primary rejoins in the background")
            return
        deadline.observe(view, "promoted")
        if deadline.passed:
            raise unknown(operation, f"the new primary was promoted, but writes have not resumed: {reason}")
        time.sleep(LOOK_S)


def _why_no_writes(view: Document) -> str:
    if not view.get("primary"):
        return "no node reports a primary"
    sync = view["sync"]
    streaming = sum(each["state"] == "streaming" for each in view["members"] if each["name"] in sync["members"])
    waiting = "too few synchronous standbys are streaming" if streaming < sync["k"] else ""
    return next((str(each["message"]) for each in view["problems"] if _blocks_writes(each, view["primary"])), waiting)


def _blocks_writes(problem: Document, primary: str) -> bool:
    if problem["code"] in _NO_WRITES_IF_CRITICAL:
        return (problem["severity"], problem["member"]) == ("critical", primary)
    return problem["code"] in _NO_WRITES


def wait(operation: str, timeout_s: float, output: Format) -> int:
    """Wait for an operation that was started with --no-wait or by another client."""
    client = connect()
    if client.read(f"/api/v1/operations/{operation}")["phase"] == "done":  # the cluster may have changed since
        return show_done(follow(client, operation, timeout_s), output)
    return show_done(completed(client, operation, timeout_s), output)


def request(client: Client, change: ChangeRequest, options: RunOptions, operation: str | None = None) -> Answer | None:
    """Show the checks, confirm and send the request. Return None after a dry run; fail with exit code 4 if refused."""
    if not (options.yes or options.dry_run):
        expect_terminal(change.what)
    if options.dry_run or not options.yes:
        _show_plan(client, change, options)
    if options.dry_run:
        return None
    if not options.yes:
        confirm(change.what, change.question)
    answer = change.send(client, operation)
    raise_if_refused(change.what, answer)
    return answer


def submit(change: ChangeRequest, options: RunOptions) -> Document | None:
    """Send the request and return the resulting cluster status, or None after a dry run."""
    answer = request(connect(), change, options)
    return None if answer is None else answer.body


def _show_plan(client: Client, change: ChangeRequest, options: RunOptions) -> None:
    """Show the result of a dry run. Fail with exit code 4 if a check did not pass."""
    answer = change.send(client, dry_run=True)
    if options.dry_run:
        emit_checks(change.what, answer, options.output)
    elif not answer.ok:
        raise refused(change.what, answer, prompt_lines)
    elif change.is_risky or change.overrides_checks:
        say(sys.stderr, *_verdict(answer))
    else:
        # With checks, the message only repeats that they have passed.
        say(sys.stderr, *(prompt_lines(answer.body.get("checks", [])) or [escaped(answer.text("message"))]))


def emit_checks(what: str, answer: Answer, output: Format) -> None:
    """Print the checks of a dry run. Fail with exit code 4 if one did not pass."""
    checks = answer.body.get("checks", [])
    if answer.ok or output is not Format.TABLE:
        rows = [[c["code"], c["candidate"], str(c["ok"]).lower(), c["detail"]] for c in checks]
        emit(answer.body, Table(["CHECK", "CANDIDATE", "OK", "DETAIL"], rows), output, text=_verdict(answer))
    raise_if_refused(what, answer)


def _verdict(answer: Answer) -> list[str]:
    return [*check_lines(answer.body.get("checks", [])), escaped(answer.text("message"))]


def expect_terminal(what: str, instead: str = "--yes") -> None:
    """Fail with exit code 4 if there is no terminal for a confirmation prompt."""
    if not sys.stdin.isatty():
        raise CommandError(Code.REFUSED, f"{what} needs confirmation, but there is no terminal; pass {instead}")


def confirm(what: str, question: str) -> None:
    """Ask a yes/no question. Fail with exit code 4 unless the answer is yes."""
    if typed(f"{question} [y/N] ").lower() not in {"y", "yes"}:
        raise CommandError(Code.REFUSED, f"{what} not confirmed; nothing was changed")


def typed(prompt: str) -> str:
    """Prompt for one line. Return an empty string on end of input or Ctrl-C."""
    sys.stderr.write(escaped(prompt, keep="\n"))
    sys.stderr.flush()
    try:
        return sys.stdin.readline().strip()
    except KeyboardInterrupt:
        return ""


def follow(client: Client, operation: str, timeout_s: float) -> dict[str, Any]:
    """Print an operation's phases to stderr until it finishes, then return it."""
    deadline = Deadline(timeout_s)
    shown, read_s, printed_s = 0, time.monotonic(), time.monotonic()
    try:
        with waiting(operation) as bar:
            while True:
                document = _fetch(client, f"operations/{operation}")
                marks = document.get("marks", [])
                say(sys.stderr, *(_phase_line(mark) for mark in marks[shown:]))
                shown = max(shown, len(marks))
                if document.get("phase") in {"done", "failed", "cancelled"}:
                    return document
                if document and (sys.stderr.isatty() or time.monotonic() - read_s > _STATUS_EVERY_S):
                    view, read_s = _fetch(client, "cluster"), time.monotonic()
                    member = _show_progress(bar, view, document)
                    deadline.observe(view, (shown, (member.get("copying") or {}).get("done_bytes")) if view else None)
                    if _works(member) and not sys.stderr.isatty() and read_s - printed_s > _PRINT_EVERY_S:
                        say(sys.stderr, escaped(f"  {bar.words}"))
                        printed_s = read_s
                if deadline.passed:
                    since = " of its last progress" if isinstance(timeout_s, StallLimit) else ""
                    raise unknown(operation, f"the operation did not finish within {timeout_s:g} s{since}")
                time.sleep(LOOK_S)
    except KeyboardInterrupt:
        message = f"stopped waiting, but the operation continues; see `appliance operations show {operation}`"
        raise CommandError(Code.INTERRUPTED, message) from None


def _show_progress(bar: Bar, view: Document, operation: Document) -> Document:
    """Update the bar from the work of the member that the operation waits for, and return that member."""
    steps, members = operation["steps"], [each for each in view.get("members", []) if each["doing"]]
    names = [step["member"] for step in steps if not step["done"]][:1]
    if task := operation.get("task"):
        names = [(operation["phase"] != "stopping" and task["member"]) or view.get("primary")]
    if names:
        members = [each for each in members if each["name"] in names]
    elif operation["kind"] not in {"upgrade", "verify", "repair"}:
        members = [each for each in members if each.get("activity")]
    member: Document = max(members, key=lambda each: (_works(each), each["role"] == "primary"), default={})
    bar.words = f"{member['name']}: {member['doing']}" if member else f"{operation['kind']}: {operation['phase']}"
    done = sum(step["done"] for step in steps) / len(steps) if len(steps) > 1 else None
    if (activity := member.get("activity")) and activity["total_bytes"]:
        done = min(1.0, activity["done_bytes"] / activity["total_bytes"])
    _advance(bar, member.get("copying"), done)
    return member


def _works(member: Document) -> bool:
    return bool(member.get("progress") or member.get("activity"))


def show_work(bar: Bar, view: Document) -> None:
    """Update the bar of a command that follows no operation."""
    show_copying(bar, view)
    if working := [member for member in view.get("members", []) if _works(member)]:
        bar.words = "; ".join(f"{member['name']}: {member['doing']}" for member in working)


def show_copying(bar: Bar, view: Document) -> None:
    """Update the bar from the member that needs the longest to copy its data."""
    copies = [member["copying"] for member in view.get("members", []) if member.get("copying")]
    _advance(bar, max(copies, key=lambda copy: copy["left_s"], default=None))


def _advance(bar: Bar, copy: Document | None, otherwise: float | None = None) -> None:
    if copy:
        bar.advance(copy["done_bytes"] / copy["total_bytes"], time.monotonic(), copy["left_s"])
    else:
        bar.advance(otherwise, time.monotonic())


def _fetch(client: Client, what: str) -> dict[str, Any]:
    """Fetch a resource. Return an empty dict if no node answers or has it."""
    try:
        answer = client.get(f"/api/v1/{what}")
    except CommandError:
        return {}
    return answer.body if answer.ok else {}


def _phase_line(mark: Document) -> str:
    detail = f"  {mark['detail']}" if mark["detail"] else ""
    return escaped(f"  {mark['at']}  {mark['phase']}{detail}")


def _succeeded(operation: Document) -> Document:
    if operation["phase"] != "done":
        message = operation["message"] or "no reason was recorded"
        raise CommandError(Code.FAILED, f"{operation['kind']} {operation['id']} {operation['phase']}: {message}")
    return operation


def show_done(operation: Document, output: Format) -> int:
    kind = operation["kind"].replace("_", " ")
    text = f"✓ {kind} done: {operation['message'] or 'no reason was recorded'}"
    emit(operation, operation_table([operation]), output, text=[text])
    return Code.DONE


def _target(operation: Document) -> str:
    """Return the new primary, or the members of a rolling operation in order."""
    members = dict.fromkeys(step["member"] for step in operation["steps"])
    return operation["target"] or ",".join(members) or "-"


def operation_table(operations: Sequence[Document]) -> Table:
    rows = [
        [o["id"], o["kind"], o["source"] or "-", _target(o), o["phase"], o["requester"], o["message"] or "-"]
        for o in operations
    ]
    return Table(["ID", "KIND", "FROM", "TO", "PHASE", "BY", "MESSAGE"], rows)


def bootstrap(timeout_s: float, wait: bool, output: Format, dry_run: bool = False, body: Document | None = None) -> int:
    """Initialize the cluster. No confirmation is needed, because a node with existing data refuses."""
    client = connect()
    operation = secrets.token_hex(8)
    limit_s = REPOSITORY_LIMIT_S if body else CHANGE_LIMIT_S
    answer = client.change("/api/v1/bootstrap", body or {}, operation=operation, dry_run=dry_run, limit_s=limit_s)
    if dry_run:
        emit_checks("bootstrap", answer, output)
        return Code.DONE
    raise_if_refused("bootstrap", answer)
    if not wait:
        emit(answer.body, Table(["ID"], [[operation]]), output, text=[operation])
        return Code.UNKNOWN
    with waiting("bootstrap") as bar:
        view = wait_for_primary(client, timeout_s, operation, bar)
    if view is None:
        message = f"no primary accepts writes after {timeout_s:g} s; see `appliance status`"
        raise CommandError(Code.UNKNOWN, message, [f"operation {operation}"])
    row, role = (
        [view["name"], leader_of(view) or "", view["system_identifier"]],
        "primary" if view["primary"] else "standby leader",
    )
    text = [f"✓ cluster {row[0]} is initialized: {role} {row[1]}, system identifier {row[2]}"]
    if answer.text("message"):
        text.append(f"  {escaped(answer.text('message'))}")
    emit(view, Table(["CLUSTER", "PRIMARY", "SYSTEM"], [row]), output, text=text)
    return Code.DONE


def expect_bootstrap(view: Document, operation: str) -> None:
    """Raise CommandError if the bootstrap with this operation ID has failed."""
    failed = view.get("failed_bootstrap")
    if failed and failed["operation"] == operation:
        message = f"bootstrap on {failed['node']} failed: {failed['reason']} (bootstrap.failed)"
        again = "nothing was kept; fix the cause, restart the node process if you changed node.yml, and bootstrap again"
        raise CommandError(Code.FAILED, message, [again])


def wait_for_primary(client: Client, timeout_s: float, operation: str, bar: Bar) -> Document | None:
    """Wait until a primary accepts writes or a standby leader receives WAL, reporting progress on stderr.

    Return the cluster status, or None on timeout. Raise CommandError if this bootstrap has failed.
    """
    deadline = Deadline(timeout_s)
    shown = ""
    while not deadline.passed:
        view = cluster_if_known(client)
        if view and not [p for p in cluster_problems(view) if p["severity"] == "critical"] and leader_of(view):
            return view
        expect_bootstrap(view, operation)
        deadline.observe(view)
        show_copying(bar, view)
        doing = "; ".join(f"{m['name']}: {m['doing']}" for m in view.get("members", []) if m["doing"])
        if doing and doing != shown:
            say(sys.stderr, f"  {escaped(doing)}")
            shown = doing
        time.sleep(LOOK_S)
    return None
