"""Carry out the `appliance link` commands."""

import sys

from appliance.cli.client.api import Document, connect, expect_features
from appliance.cli.handlers.check_table import raise_if_refused
from appliance.cli.handlers.operation import ChangeRequest, request
from appliance.cli.handlers.printed_token import read_token
from appliance.cli.options import RunOptions
from appliance.cli.term.exits import Code, CommandError
from appliance.cli.term.output import Format, Table, emit, say
from appliance.features.link import token
from appliance.features.sites.text import site_lines


def invite(peer: str, kind: str, valid_for: str, output: Format) -> None:
    body = {"peer": peer, "kind": kind, "valid_for": valid_for}
    answer = connect().change("/api/v1/links/invitations", body)
    raise_if_refused("link invite", answer)
    cells = [answer.body[key] for key in ("id", "kind", "expires_at", "token")]
    emit(answer.body, Table(["ID", "KIND", "EXPIRES", "TOKEN"], [cells]), output, text=[cells[3]])
    if output is Format.TABLE:
        use = f"Run `appliance link accept TOKEN` in {peer or 'the other site'}"
        use = use if kind != "arbiter" else "List this under `tokens` in the arbiter's file, and start the arbiter"
        say(sys.stderr, f"{use} before {cells[2]}. The token works once.")


def accept(line: str, reason: str, options: RunOptions) -> None:
    line = read_token(line)
    try:
        peer = token.decode(line).card.cluster
    except ValueError as error:
        raise CommandError(Code.USAGE, str(error)) from None
    change = ChangeRequest("link accept", "/api/v1/links", {"token": line.strip(), "reason": reason}, "", limit_s=40.0)
    answer = request(connect(), change, options)
    if answer is not None:
        then = "" if answer.body["system_identifier"] else f"; now run `appliance bootstrap --standby-of {peer}`"
        _emit(answer.body, options.output, [f"✓ {answer.body['name']} is linked to {peer}{then}"])


def status(output: Format) -> None:
    view = expect_features(connect().read("/api/v1/cluster"), "link", "sites")
    table, site = _table(view), view.get("site") or {}
    differences = [
        f"{name} is {here or 'the default'} here and {there or 'the default'} in {site['peer']}"
        for name, (here, there) in site.get("differences", {}).items()
    ]
    notes = [*site_lines(view), *differences]
    lines = [*table.lines(), *([""] if notes else []), *notes]
    _emit(view, output, lines if table.rows else ["this cluster has no link; see `appliance link invite`"])


def remove(peer: str, stopped: str, reason: str, options: RunOptions) -> None:
    question = f"End the link to {peer}? For a site, nothing then keeps both clusters from accepting writes."
    body = {"peer": peer, "stopped": stopped, "reason": reason}
    change = ChangeRequest("link remove", "/api/v1/links/removals", body, question)
    answer = request(connect(), change, options)
    if answer is not None:
        _emit(answer.body, options.output, [f"✓ the link to {peer} is removed on this side"])


def _emit(view: Document, output: Format, text: list[str]) -> None:
    emit({"links": view.get("links", []), "site": view.get("site")}, _table(view), output, text=text)


def _table(view: Document) -> Table:
    rows = [
        [
            link["peer"] or "-",
            link["kind"],
            link["state"],
            link["primary"] or "-",
            ",".join(member["name"] for member in link["members"]) or "-",
            link["id"],
            link["problem"] or "-",
        ]
        for link in view.get("links", [])
    ]
    return Table(["PEER", "KIND", "STATE", "PRIMARY", "MEMBERS", "ID", "PROBLEM"], rows)
