"""`appliance members`: list and remove cluster members."""

import time
from collections.abc import Mapping
from typing import Any

from appliance.cli.client.api import Client, Document, cluster_if_known, connect
from appliance.cli.handlers.operation import LOOK_S, ChangeRequest, request
from appliance.cli.options import RunOptions
from appliance.cli.term.exits import Code, CommandError
from appliance.cli.term.output import Format, Table, emit
from appliance.cli.term.progress import waiting


def members(output: Format) -> None:
    """List every member in the cluster state or in the Raft configuration."""
    view = connect().cluster()
    emit(view["members"], _table(view), output)


def _table(view: Document) -> Table:
    rows = [_member(member) for member in view["members"]]
    known = {member["name"] for member in view["members"]}
    others = sorted((name, replica) for name, replica in view["raft"]["members"].items() if name not in known)
    rows += [[name, "-", "-", "-", replica["address"], replica["role"]] for name, replica in others]
    return Table(["MEMBER", "ROLE", "STATE", "POSTGRESQL", "RAFT", "VOTE"], rows)


def _member(member: Mapping[str, Any]) -> list[str]:
    postgres = f"{member['host']}:{member['port']}" if member["port"] else "-"
    raft = member["raft"]
    return [member["name"], member["kind"], member["state"], postgres, raft["address"], raft["role"] or "none"]


def remove(name: str, force: bool, reason: str, options: RunOptions) -> None:
    """Remove a member and wait until it has left Raft.

    On timeout, fail with exit code 5. The Raft leader keeps trying.
    """
    body = {"member": name, "force": force, "reason": reason}
    question = f"Remove {name} from the cluster? Its data stays on disk, but the other nodes will reject it."
    client = connect()
    answer = request(client, ChangeRequest("removal", "/api/v1/removals", body, question), options)
    if answer is None:
        return
    if options.wait and not _gone(client, name, options.timeout_s):
        message = f"{name} was removed from the cluster but is still a Raft peer; see `appliance status`"
        raise CommandError(Code.UNKNOWN, message)
    line = f"✓ {name} was removed from the cluster"
    if not options.wait:
        line += "; it may still be a Raft voter, see `appliance members list`"
    emit(answer.body, Table(["MEMBER"], [[name]]), options.output, text=[line])


@waiting("waiting for the member to leave")
def _gone(client: Client, name: str, timeout_s: float) -> bool:
    until_s = time.monotonic() + timeout_s
    while time.monotonic() < until_s:
        view = cluster_if_known(client)
        removed = any(p["code"] == "node.removed" and p["member"] == name for p in view.get("problems", ()))
        if removed or (view.get("quorum") and name not in view["raft"]["members"]):
            return True
        time.sleep(LOOK_S)
    return False
