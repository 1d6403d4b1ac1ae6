"""Carry out the `appliance site` commands, and wait until the new primary site accepts writes."""

import secrets
import sys
from typing import Any

from appliance.cli.client.api import Document, connect, expect_features
from appliance.cli.handlers.check_table import check_lines
from appliance.cli.handlers.operation import ChangeRequest, request
from appliance.cli.options import RunOptions
from appliance.cli.term.exits import Code, CommandError
from appliance.cli.term.output import Table, emit, say
from appliance.features.standby.cli import is_writable, wait_until

_LIMIT_S = 30.0


def switchover(to: str, reason: str, options: RunOptions, **accepted: bool) -> None:
    name, question = secrets.token_hex(8), f"Stop writes for about two seconds and make {to} the primary site?"
    body = {"to": to, "reason": reason, **accepted}
    change = ChangeRequest("site switchover", "/api/v1/site/switchover", body, question, limit_s=_LIMIT_S)
    client = connect()
    if options.yes and not options.dry_run:
        checks = change.send(client, dry_run=True).body.get("checks", [])
        say(sys.stderr, *(f"note: {check['detail']}" for check in checks if check["code"] == "site.settings"))
    if request(client, change, options, name) is None:
        return

    def has_ended(view: Document) -> bool:
        return _failure(view, name) != "" or _primary(view, to) != ""

    view = wait_until("the site switchover", has_ended, options)
    if failure := _failure(view, name):
        raise CommandError(Code.FAILED, f"site switchover {name} failed: {failure}; see `appliance status`")
    _done(view, to, options)


def _failure(view: Document, name: str) -> str:
    failed = (view.get("site") or {}).get("failed_switchover")
    return failed["reason"] if failed and failed["id"] == name else ""


def _primary(view: Document, owner: str) -> str:
    """Return the member of that site which accepts writes, or an empty string."""
    site = view.get("site")
    if not site or site["owner"] != owner:
        return ""
    if site["role"] == "primary":
        return view["primary"] if is_writable(view) else ""
    linked = (link["primary"] for link in view["links"] if link["kind"] == "site" and link["primary"])
    return next(linked, "") if site["peer_ready"] else ""


def promote(stopped: str, reason: str, options: RunOptions, *, allow_data_loss: bool) -> None:
    if not (allow_data_loss or options.dry_run):
        message = "site promote may lose commits: pass --allow-data-loss, or use `appliance site switchover --to SITE`"
        raise CommandError(Code.REFUSED, message, ["--dry-run shows the positions of both sites"])
    _force("promote", {"allow_data_loss": True, "stopped": stopped, "reason": reason}, options)


def resume(stopped: str, reason: str, options: RunOptions) -> None:
    _force("resume", {"stopped": stopped, "reason": reason}, options)


def _force(what: str, body: dict[str, Any], options: RunOptions) -> None:
    client = connect()
    view, stopped = expect_features(client.cluster(), "sites", "link"), body["stopped"]
    automatic = ((view.get("site") or {}).get("failover") or {}).get("state", "off") != "off"
    statement = f"{stopped} is powered off" + (", and will reach this site when it starts" if automatic else "")
    warning = f"If it is not true that {statement}, both sites accept writes. " if stopped else ""
    change = ChangeRequest(f"site {what}", f"/api/v1/site/{what}", body, f"{warning}Let {view['name']} accept writes?")
    if options.yes and not options.dry_run:  # the positions belong in the operator's log too
        shown = change.send(client, dry_run=True)
        say(sys.stderr, *(check_lines(shown.body.get("checks", [])) if shown.ok else ()))
    if request(client, change, options) is None:
        return
    name = view["name"]
    _done(wait_until(f"site {what}", lambda now: _primary(now, name) != "", options), name, options)


def _done(view: Document, owner: str, options: RunOptions) -> None:
    row = [owner, _primary(view, owner), str(view["site"]["term"])]
    line = f"✓ {owner} is the primary site: primary {row[1]}, term {row[2]}"
    emit(view, Table(["SITE", "PRIMARY", "TERM"], [row]), options.output, text=[line])
