"""The records of the audit log, and the name of the person behind a local request."""

import re
from collections.abc import Mapping
from dataclasses import field
from functools import lru_cache
from pathlib import Path
from typing import Literal

from appliance.frozen import frozen

USER_HEADER = "appliance-user"
"""The command line sends the user who has called sudo. It counts only from root or the node's user."""
_USER = re.compile(r"[\w.@$\\-]{1,64}", re.ASCII)
_NO_LOGIN = 0xFFFFFFFF

Outcome = Literal["started", "accepted", "refused", "unknown", "denied"]


@frozen
class AuditRecord:
    requester: str
    action: str
    """the method and path of a request, or a local command"""
    outcome: Outcome
    """started: the request has not ended yet, or the node process ended first"""
    status: int = 0
    """of the HTTP response; 0 without one"""
    code: str = ""
    """the reason code of a refusal or a denial"""
    details: Mapping[str, str] = field(default_factory=dict)
    """the fields of the request, without secrets"""
    operation: str = ""
    count: int = 1
    """the number of denials that this record stands for"""
    id: str = ""
    """the same for the start and the end of one change"""
    at: str = ""
    """RFC 3339, by that host's clock"""
    node: str = ""
    identified: bool = True
    """false if the client has shown no credential that the cluster has issued"""


@frozen
class Audit:
    records: tuple[AuditRecord, ...] = ()
    """sorted by time"""
    silent: tuple[str, ...] = ()
    """the members whose records are missing"""


@frozen
class AskAudit:
    """Asks a member for its newest records, as an `Audit`."""

    after: str
    limit: int
    kind: Literal["all", "changes", "denials"] = "all"


def other_login_uid(pid: int, uid: int) -> int | None:
    """Return the kernel's login uid of a process, which sudo and su do not change, if it is not `uid`."""
    try:
        login = int(Path(f"/proc/{pid}/loginuid").read_text())
    except (OSError, ValueError):
        return None
    return None if login in {_NO_LOGIN, uid} else login


def with_person(account: str, login_uid: int | None, sudo_user: str) -> str:
    """Add the user who has logged in, and the one who has called sudo if that is another."""
    names = [] if login_uid is None else [_user_name(login_uid)]
    if _USER.fullmatch(sudo_user) and sudo_user not in {*names, "root"}:
        names.append(sudo_user)
    return f"{account} ({', '.join(names)})" if names else account


@lru_cache(maxsize=256)
def _user_name(uid: int) -> str:
    """Read only the local file, because a directory service could block the caller."""
    try:
        entries = (line.split(":") for line in Path("/etc/passwd").read_text(errors="replace").splitlines())
        return next(entry[0] for entry in entries if entry[2:3] == [str(uid)])
    except (OSError, StopIteration):
        return f"login uid {uid}"
