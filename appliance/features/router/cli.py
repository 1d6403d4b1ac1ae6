"""Carry out the `appliance router` commands that call the cluster."""

import sys

from appliance.cli.client.api import connect
from appliance.cli.handlers.check_table import raise_if_refused
from appliance.cli.handlers.operation import ChangeRequest, request
from appliance.cli.options import RunOptions
from appliance.cli.term.output import Format, Table, emit, say
from appliance.features.sessions.text import client_lines

_COLUMNS = ("name", "address", "state", "primary", "clients", "waiting", "pgbouncer", "problem")
_GROUPS_SHOWN = 20


def invite(name: str, roles: list[str], valid_for: str, output: Format) -> None:
    body: dict[str, object] = {"name": name, "roles": roles}
    if valid_for:
        body["valid_for"] = valid_for
    answer = connect().change("/api/v1/routers/invitations", body)
    raise_if_refused("router invite", answer)
    cells = [answer.body[key] for key in ("id", "name", "token")]
    emit(answer.body, Table(["ID", "NAME", "TOKEN"], [cells]), output, text=[cells[2]])
    if output is Format.TABLE:
        say(sys.stderr, "Run `appliance router run TOKEN --dir DIR` on each application host. Keep the token secret.")


def list_routers(output: Format) -> None:
    found = connect().read("/api/v1/routers")
    rows = [
        [
            token["name"],
            ",".join(token["roles"]),
            *(str(router.get(key, "")) or "-" for key in _COLUMNS),
            *(token.get(key) or "-" for key in ("requester", "expires_at")),
            "-" if router.get("pinned") is None else str(router["pinned"]),
        ]
        for token in found["tokens"]
        for router in [each for each in found["routers"] if each["token"] == token["id"]] or [{}]
    ]
    table = Table(["TOKEN", "ROLES", "ROUTER", *map(str.upper, _COLUMNS[1:]), "BY", "EXPIRES", "PINNED"], rows)
    lines = [*table.lines()] if rows else ["no router token exists; see `appliance router invite --user ROLE`"]
    if clients := list(client_lines(found.get("pooled_clients", {}), _GROUPS_SHOWN)):
        lines += ["", *clients]
    emit(found, table, output, text=lines)
    for router in found["routers"]:
        if output is Format.TABLE and router.get("unprotected") and router["state"] not in {"starting", "lost"}:
            say(sys.stderr, f"appliance: pooled clients of {router['name']} share settings: {router['unprotected']}")
        if output is Format.TABLE and router.get("not_pooled") and router["state"] != "lost":
            say(sys.stderr, f"appliance: each client of {router['name']} needs a connection: {router['not_pooled']}")


def revoke(name: str, reason: str, options: RunOptions) -> None:
    question = f"Revoke router token {name}? Its routers disconnect their clients and exit."
    change = ChangeRequest("router revoke", "/api/v1/routers/revocations", {"name": name, "reason": reason}, question)
    if request(connect(), change, options) is not None:
        emit(
            {"revoked": name}, Table(["REVOKED"], [[name]]), options.output, text=[f"✓ router token {name} is revoked"]
        )
