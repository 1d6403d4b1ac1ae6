"""`appliance adopt` and `appliance adopt finish`, and the requests that all steps send."""

import sys
import time
from collections.abc import Sequence
from contextlib import suppress
from typing import Any

from appliance.cli.client.api import Client, Document, cluster_problems, connect
from appliance.cli.client.deadline import Deadline
from appliance.cli.client.http import Answer
from appliance.cli.handlers.check_table import check_lines, refused
from appliance.cli.handlers.operation import LOOK_S, confirm, expect_terminal
from appliance.cli.options import RunOptions
from appliance.cli.term.exits import Code, CommandError
from appliance.cli.term.output import Format, Table, emit, say
from appliance.cluster.state import OLDEST_FORMAT

_SETTING = "setting."
_REQUEST_LIMIT_S = 60.0
_REPORTS_LIMIT_S = 10.0
_LEFT = {
    "patroni": "Patroni, its DCS, and Patroni's replication and rewind roles with their pg_hba lines",
    "repmgr": "repmgr, its database, its role with its pg_hba lines, and the server of its witness",
    "debian": "the cluster's directory in /etc/postgresql (not with pg_dropcluster, which removes the data)",
    "pgdata": "the old unit or start script",
}


def post(client: Client, step: str, member: str = "", accept: Sequence[str] = (), *, dry_run: bool = False) -> Answer:
    """Return the response, which may be a refusal."""
    body = {"step": step, "member": member, "accept": list(accept)}
    return client.change("/api/v1/adoption", body, dry_run=dry_run, limit_s=_REQUEST_LIMIT_S)


def passed(what: str, answer: Answer) -> Answer:
    """Fail with exit code 4 for a refusal, and show its checks without the list of settings."""
    if not answer.ok:
        checks = [check for check in answer.body.get("checks", []) if not check["code"].startswith(_SETTING)]
        raise refused(what, Answer(answer.status, {**answer.body, "checks": checks}, answer.endpoint))
    return answer


def settled_view(client: Client) -> Document:
    """Give nodes that have just been started a moment to form their Raft group and report."""
    until_s = time.monotonic() + _REPORTS_LIMIT_S
    while True:
        late = time.monotonic() > until_s
        try:
            view = client.cluster()
            if late or (view["quorum"] and view["format"] >= OLDEST_FORMAT):
                return view
        except CommandError:
            if late:
                raise
        time.sleep(LOOK_S)


def ask_first(what: str, question: str, *, yes: bool) -> None:
    if not yes:
        expect_terminal(what)
        confirm(what, question)


def adopt(accept: Sequence[str], options: RunOptions) -> int:
    client = connect()
    view = settled_view(client)
    adoption = view["adoption"]
    if adoption is None and view["system_identifier"]:
        raise CommandError(Code.REFUSED, f"cluster {view['name']} exists already; there is nothing to adopt")
    if options.dry_run:
        return _show_plan(
            post(client, "begin" if adoption is None else "start", "", accept, dry_run=True), options.output
        )
    if adoption is None:
        message = "adopt refused: run `appliance adopt release` on each host first, starting with the primary's"
        raise CommandError(Code.REFUSED, f"{message} (adopt.not_released)")
    if adoption["phase"] in {"releasing", "undone"} or (adoption["phase"] == "standbys" and accept):
        question = f"Restart every server, and stop writes once to restart the primary {adoption['primary']}?"
        ask_first("adopt", question, yes=options.yes)
        checks = passed("adopt", post(client, "start", "", accept)).body["checks"]
        warnings = [check for check in checks if check["warning"]]
        say(sys.stderr, *(f"  {check['candidate']}: {check['detail']}" for check in warnings))
    view = _follow(client, options.timeout_s)
    text = [
        f"✓ cluster {view['name']} is adopted: primary {view['primary']}, timeline {view['timeline']}",
        "Next: `appliance adopt finish`. Until then `appliance adopt undo` returns to the old manager.",
    ]
    emit(view, Table(["CLUSTER", "PRIMARY"], [[view["name"], view["primary"]]]), options.output, text=text)
    return Code.DONE


def _show_plan(answer: Answer, output: Format) -> int:
    checks: list[dict[str, Any]] = answer.body.get("checks", [])
    rows = [[c["code"], c["candidate"], str(c["ok"]).lower(), c["detail"]] for c in checks]
    listed = [check for check in checks if check["code"].startswith(_SETTING)]
    settings = [
        [name, check["code"].removeprefix(_SETTING), check["candidate"] or "all", detail]
        for check in listed
        for name, _, detail in [check["detail"].partition(": ")]
    ]
    text = Table(["SETTING", "RESULT", "MEMBERS", "DETAIL"], settings).lines() if settings else []
    if answer.ok:
        primary = next(check["candidate"] for check in checks if check["code"] == "adopt.primary")
        text += [
            "",
            *check_lines([check for check in checks if check not in listed]),
            "",
            f"1. `appliance adopt release` on {primary}, then on each other host. There is no failover from then on.",
            "2. `appliance adopt` restarts the standbys that no commit waits for, one at a time.",
            f"3. It then restarts {primary} and the remaining standbys. Writes stop once, and failover is on again.",
            answer.text("message"),
        ]
    if text or output is not Format.TABLE:
        emit(answer.body, Table(["CHECK", "CANDIDATE", "OK", "DETAIL"], rows), output, text=text)
    passed("adopt", answer)
    return Code.DONE


def _follow(client: Client, timeout_s: float) -> Document:
    """Print each member's activity until the primary accepts writes under its guard."""
    deadline, shown = Deadline(timeout_s), dict[str, str]()
    while not deadline.passed:
        with suppress(CommandError):
            deadline.observe(view := client.cluster())
            phase = view["adoption"]["phase"] if view["adoption"] else "adopted" if view["primary"] else ""
            severities = {problem["severity"] for problem in cluster_problems(view)}
            if phase == "adopted" and not severities & {"critical", "stale"}:
                return view
            doing = {member["name"]: member["doing"] for member in view["members"] if member["doing"]}
            say(sys.stderr, *(f"  {name}: {text}" for name, text in doing.items() if shown.get(name) != text))
            shown = doing
            if phase == "undone":
                break
        time.sleep(LOOK_S)
    message = "the adoption has not completed; see `appliance status`, then run `appliance adopt` again or undo it"
    raise CommandError(Code.UNKNOWN, message)


def finish(*, yes: bool, dry_run: bool) -> None:
    client = connect()
    adoption = client.cluster()["adoption"]
    checked = passed("adopt finish", post(client, "finish", dry_run=True))
    if dry_run:
        say(sys.stdout, checked.text("message"))
        return
    ask_first("adopt finish", "Remove the saved files? `appliance adopt undo` is then no longer possible.", yes=yes)
    unloaded = adoption["source"] == "repmgr" and _unload_repmgr(client)
    passed("adopt finish", post(client, "finish"))
    say(
        sys.stdout,
        "✓ the adoption is finished",
        *(["Run `appliance restart --pending --rolling` before you uninstall repmgr's library."] if unloaded else []),
        f"Left for you to remove: {_LEFT[adoption['source']]}.",
        "On each host, adoption.json beside node.yml lists the masked units and the renamed files.",
    )


def _unload_repmgr(client: Client) -> bool:
    """Remove repmgr from shared_preload_libraries. Return whether it was listed."""
    held = client.get("/api/v1/config").body
    parameters = held["document"].get("postgresql", {}).get("parameters", {})
    libraries = [name.strip() for name in str(parameters.get("shared_preload_libraries", "")).split(",")]
    kept = [name for name in libraries if name.strip('"').removeprefix("$libdir/") != "repmgr"]
    if kept == libraries:
        return False
    patch = {"postgresql": {"parameters": {"shared_preload_libraries": ",".join(kept)}}}
    version = f'"{held["version"]}"'
    passed("adopt finish", client.change("/api/v1/config", patch, based_on=version, method="PATCH"))
    return True
