"""Promote and demote a cluster by changing `standby_cluster` in its configuration, and wait for the result."""

import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from urllib.parse import urlencode

from appliance.cli.client.api import Document, connect, expect_features
from appliance.cli.client.deadline import Deadline
from appliance.cli.handlers.operation import LOOK_S, ChangeRequest, request, show_work
from appliance.cli.handlers.standby_lines import source_words
from appliance.cli.options import RunOptions
from appliance.cli.term.exits import Code, CommandError
from appliance.cli.term.output import Table, emit
from appliance.cli.term.progress import waiting
from appliance.cluster.standby.policy import SECTION
from appliance.frozen import replace

_PATH = "/api/v1/config"
_FORCE_PATH = "/api/v1/standby/force-promotion"
_RECHECK_S = 10.0
"""The standby leader notices within this time that a source has been repaired."""


def promote(reason: str, options: RunOptions, *, allow_data_loss: bool = False) -> None:
    view, held = connect().cluster(), connect().read(_PATH)
    _expect_no_link("promote-cluster", view)
    standby, section = view.get("standby"), held["document"].get(SECTION)
    if standby is None and not view["epoch"]:
        raise CommandError(Code.REFUSED, "promote-cluster refused: the cluster is not initialized")
    warnings = _warnings(standby, section) if standby is not None and section else []
    question = " ".join((*warnings, f"Make cluster {view['name']} writable?"))
    force = ChangeRequest("promote-cluster", _FORCE_PATH, {"reason": reason}, f"Unreadable WAL is lost. {question}")
    if standby is not None and section and not allow_data_loss:
        with suppress(CommandError):  # the request is then refused, with the reason
            wait_until("the source", lambda now: not _missing(now), replace(options, timeout_s=_RECHECK_S))
        if not _change("promote-cluster", held, None, question, reason, options):
            return
    elif standby is not None and section:
        if request(connect(), force, options) is None:
            return
        options = replace(options, yes=True)
    view, lost = wait_until("the promotion", lambda now: _has_stopped(now, force, forces=allow_data_loss), options), []
    if _is_stalled(view):
        if not allow_data_loss:
            _await_repair(view, options)
        elif not _accept_loss(force, options, has_begun=bool(section)):
            return
        else:
            lost = [f"! data loss was accepted: {_missing(view)}"]
        view = wait_until("the promotion", is_writable, options)
    lost += [f"! {problem['message']}" for problem in view["problems"] if problem["code"] == "slot.lost"]
    state = "accepts writes" if standby is not None else "is not a standby cluster, so nothing was changed"
    line = f"✓ cluster {view['name']} {state}: primary {view['primary']}, timeline {view['timeline']}"
    emit(view, Table(["CLUSTER", "PRIMARY"], [[view["name"], view["primary"]]]), options.output, text=[line, *lost])


def _accept_loss(force: ChangeRequest, options: RunOptions, *, has_begun: bool) -> bool:
    """Return False after a dry run. Once this command has begun the promotion, no error may read as a refusal."""
    try:
        return request(connect(), force, options) is not None
    except CommandError as error:
        if not has_begun:
            raise
        hints = ["Check `appliance status`, and repeat the command if the promotion is still waiting."]
        raise CommandError(
            Code.UNKNOWN, f"the promotion has begun, but its next step failed: {error}", hints
        ) from error


def _missing(view: Document) -> str:
    return (view.get("standby") or {}).get("missing") or ""


def _is_stalled(view: Document) -> bool:
    return any(problem["code"] == "standby.incomplete" for problem in view["problems"])


def _has_stopped(view: Document, force: ChangeRequest, *, forces: bool) -> bool:
    if forces and _is_stalled(view):  # the Raft leader may not have that report yet
        return force.send(connect(), dry_run=True).code != "standby.stage"
    return is_writable(view) or _is_stalled(view)


def _await_repair(view: Document, options: RunOptions) -> None:
    try:
        wait_until("the source", lambda now: not _is_stalled(now), replace(options, timeout_s=_RECHECK_S))
    except CommandError as error:
        choices = [
            "It continues by itself once that is corrected.",
            "To accept the loss, run `appliance promote-cluster --allow-data-loss`.",
            f"To cancel it, restore {SECTION} with `appliance config rollback VERSION`.",
        ]
        raise CommandError(Code.UNKNOWN, f"the promotion is waiting: {_missing(view)}", choices) from error


def _expect_no_link(what: str, view: Document) -> None:
    if site := expect_features(view, "standby", "sites").get("site"):
        raise CommandError(
            Code.REFUSED, f"{what} refused: this cluster is linked to {site['peer']}; see `appliance site --help`"
        )


def _warnings(standby: Document, section: Document) -> list[str]:
    writable = f"The source {standby['source']} still accepts writes, which this cluster will not receive."
    unknown = "The source cannot be checked: make sure that it accepts no writes. WAL that has not arrived is lost."
    delayed = "All WAL that has arrived is replayed, despite recovery_min_apply_delay."
    warnings = {True: [writable], None: [unknown], False: []}[standby["source_writable"]]
    return warnings + ([delayed] if section.get("recovery_min_apply_delay") else [])


def is_writable(view: Document) -> bool:
    opening = {"cluster.no_primary", "primary.opening", "primary.not_writable", "primary.gated", "primary.silent"}
    return view["primary"] and not view.get("standby") and opening.isdisjoint(p["code"] for p in view["problems"])


def demote(section: Mapping[str, str], reason: str, options: RunOptions) -> None:
    if not section.keys() & {"host", "restore_command"}:
        raise CommandError(Code.USAGE, "name the source with --host, --restore-command or both")
    view, held = connect().cluster(), connect().read(_PATH)
    _expect_no_link("demote-cluster", view)
    source = section.get("host", "the archive")
    question = (
        f"Make cluster {view['name']} read-only and follow {source}? Commits that the source lacks are discarded."
    )
    port = section.get("port", "")
    wanted = {**section, "port": int(port)} if port.isascii() and port.isdecimal() and len(port) < 6 else section
    before = held["document"].get(SECTION) or {}
    if dropped := sorted(before.keys() - wanted.keys()):
        question = f"This removes {', '.join(dropped)} from {SECTION}. {question}"
    if before != wanted and not _change("demote-cluster", held, wanted, question, reason, options):
        return
    view = wait_until("the demotion", _is_following, options)
    standby = view["standby"]
    line = f"✓ cluster {view['name']} is a standby cluster: leader {standby['leader']}, {source_words(standby)}"
    emit(view, Table(["CLUSTER", "LEADER"], [[view["name"], standby["leader"]]]), options.output, text=[line])


def _is_following(view: Document) -> bool:
    """Without a host, the other cluster can get this one's last commits only from the archive."""
    standby = view.get("standby")
    if standby and not standby["sources"] and any(p["code"] == "archive.failing" for p in view["problems"]):
        return False
    return standby is not None and standby["stage"] == "following" and standby["receiving"] in {"stream", "archive"}


def _change(
    what: str, held: Document, section: Mapping[str, object] | None, question: str, reason: str, options: RunOptions
) -> bool:
    """Replace or remove the section. Return False after a dry run."""
    document = {key: value for key, value in held["document"].items() if key != SECTION}
    document |= {} if section is None else {SECTION: dict(section)}
    path = f"{_PATH}?{urlencode({'reason': reason or what})}"
    change = ChangeRequest(what, path, document, question, f'"{held["version"]}"', "PUT")
    return request(connect(), change, options) is not None


def wait_until(what: str, is_done: Callable[[Document], bool], options: RunOptions) -> Document:
    """On timeout, fail with exit code 5. The cluster keeps trying."""
    client, deadline, problems = connect(), Deadline(options.timeout_s), []
    with waiting(f"waiting for {what}") as bar:
        while True:
            with suppress(CommandError):
                view = client.cluster()
                deadline.observe(view)
                show_work(bar, view)
                if view["quorum"] and is_done(view):
                    return view
                problems = [problem["message"] for problem in view["problems"]]
            if deadline.passed:
                message = f"{what} has not finished after {options.timeout_s:g} s; see `appliance status`"
                raise CommandError(Code.UNKNOWN, message, problems)
            time.sleep(LOOK_S)
