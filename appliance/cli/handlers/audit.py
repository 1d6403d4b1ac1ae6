"""`appliance audit`, and the records of the commands that change a host without the API."""

import os
import sys
from collections.abc import Mapping
from pathlib import Path
from urllib.parse import urlencode

from appliance.cli.client.api import Document, connect
from appliance.cli.client.http import sudo_user
from appliance.cli.term.output import Format, Table, emit, say
from appliance.node.audit import files
from appliance.node.runtime.clock import wall_time
from appliance.status.audit import AuditRecord, other_login_uid, with_person


def audit(since_s: float | None, limit: int, kind: str, output: Format) -> None:
    query = {"limit": str(limit), "kind": kind}
    if since_s is not None:
        query["after"] = wall_time(since_s)
    found = connect().read(f"/api/v1/audit?{urlencode(query)}")
    for member in found["silent"]:
        say(sys.stderr, f"appliance: {member} is unreachable; its records are not included")
    header = ["WHEN", "MEMBER", "BY", "ACTION", "OUTCOME", "DETAILS"]
    emit(found["records"], Table(header, [_row(record) for record in found["records"]]), output)


def _row(record: Document) -> list[str]:
    outcome = record["outcome"]
    if record["code"]:
        outcome += f" ({record['code']})"
    if record["count"] > 1:
        outcome += f", {record['count']} times"
    fields = dict(record["details"])
    if "changes" in fields:
        fields.pop("settings", None)  # the same keys, without their values
    details = " ".join(f"{name}={value}" for name, value in fields.items())
    return [record["at"], record["node"], record["requester"], record["action"], outcome, details or "-"]


def record_local(node: str, state_dir: Path, command: str, details: Mapping[str, str] | None = None) -> None:
    """Record a change that this process has made. The change stands even if that fails."""
    uid = os.geteuid()
    requester = with_person(f"uid {uid} on the host", other_login_uid(os.getpid(), uid), sudo_user())
    record = AuditRecord(
        requester, f"appliance {command}", "accepted", details=details or {}, at=wall_time(), node=node
    )
    try:
        files.append(state_dir, record)
    except OSError as error:
        say(sys.stderr, f"appliance: cannot write the audit log in {state_dir}: {error.strerror}")
