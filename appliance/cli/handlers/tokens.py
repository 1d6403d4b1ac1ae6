"""`appliance tokens`: list, create and revoke bearer tokens for the HTTP API."""

import re

from appliance.cli.client.api import Document, connect
from appliance.cli.handlers.operation import ChangeRequest, request
from appliance.cli.options import RunOptions
from appliance.cli.term.exits import Code, CommandError
from appliance.cli.term.output import Format, Table, emit

_PATH = "/api/v1/tokens"
_NAME = re.compile(r"[A-Za-z0-9._-]{1,63}")


def listed(output: Format) -> None:
    found = connect().read(_PATH)["tokens"]
    emit(found, _table(found), output)


def create(name: str, right: str, valid_for: str, output: Format) -> None:
    """Create a token and print only the token on stdout, so that it can be redirected to a file."""
    body = {"name": name, "right": right, "valid_for": valid_for}
    change = ChangeRequest("token", _PATH, body, "")
    answer = request(connect(), change, RunOptions(True, False, True, 0.0, output))
    assert answer is not None, "this is never a dry run"
    emit(answer.body, _table([answer.body]), output, text=[answer.text("token")])


def revoke(token: str, options: RunOptions) -> None:
    if not _NAME.fullmatch(token):
        raise CommandError(Code.USAGE, f"{token!r} is not a valid token name or ID; see `appliance tokens list`")
    question = f"Revoke {token}? Requests with this token will be rejected."
    change = ChangeRequest("revocation", f"{_PATH}/{token}", {}, question, method="DELETE")
    answer = request(connect(), change, options)
    if answer is not None:
        left = answer.body["tokens"]
        emit(left, _table(left), options.output, text=[f"✓ {token} is revoked"])


def _table(tokens: list[Document]) -> Table:
    rows = [[t["name"], t["id"], t["right"], t["at"], t["requester"], t["expires_at"] or "-"] for t in tokens]
    return Table(["NAME", "ID", "SCOPE", "SINCE", "BY", "EXPIRES"], rows)
