"""Restart and reinitialize members, and cancel operations."""

import re
import secrets
import sys
from collections.abc import Sequence

from appliance.cli.client.api import CHANGE_LIMIT_S, REPOSITORY_LIMIT_S, Document, connect
from appliance.cli.handlers.operation import ChangeRequest, carry_out, request
from appliance.cli.options import RunOptions
from appliance.cli.term.exits import Code, CommandError
from appliance.cli.term.output import Table, emit, say
from appliance.frozen import frozen, replace

_VERSION = re.compile(r"([1-9][0-9])(?:\.([0-9]{1,2}))?")
_ROLES = {"": "", "any": "", "primary": "primary", "leader": "primary", "master": "primary"}
_ROLES |= {"standby": "standby", "replica": "standby"} | dict.fromkeys(
    ("standby-leader", "standby_leader"), "standby_leader"
)


@frozen
class Selection:
    """The members to restart."""

    members: Sequence[str]
    all_members: bool
    role: str
    pending: bool
    below_version: str
    any_one: bool = False
    """Restart only one of the selected members, chosen at random."""


def role_of(text: str) -> str:
    """Convert a role, also in patronictl's spelling, to `primary`, `standby`, `standby_leader`, or "" for any."""
    if text not in _ROLES:
        raise CommandError(Code.USAGE, f"--role: {text!r} is not one of primary, standby, standby-leader, any")
    return _ROLES[text]


def with_role(view: Document, role: str, names: Sequence[str] = ()) -> list[Document]:
    """Return the members that run PostgreSQL and have the role. `names`, if given, must all be members."""
    known = [member["name"] for member in view["members"]]
    if unknown := [name for name in names if name not in known]:
        raise CommandError(Code.USAGE, f"{unknown[0]!r} is not a member; the members are {', '.join(known)}")
    found = [m for m in view["members"] if m["role"] != "witness" and (not names or m["name"] in names)]
    return [
        m for m in found if not role or role == (m["role"] if m["role"] in {"primary", "standby_leader"} else "standby")
    ]


def _one_of(chosen: Selection, *, now: bool) -> Selection:
    """Choose one member. Those of a scheduled restart are checked for pending parameters when it is due."""
    below = _version(chosen.below_version)
    found = [
        member["name"]
        for member in with_role(connect().cluster(), role_of(chosen.role), chosen.members)
        if member["state"] != "unknown"
        and (member["pending_restart"] or not (chosen.pending and now))
        and (not below or 0 < (member["server_version"] or 0) < below)
    ]
    if not found:
        raise CommandError(Code.REFUSED, "restart refused: no reachable member matches the selection (restart.nobody)")
    return replace(chosen, members=[secrets.choice(found)], all_members=False)


def restart(chosen: Selection, rolling: bool, reason: str, at: str | None, options: RunOptions, **newer: float) -> int:
    if not (chosen.members or chosen.all_members or chosen.pending or chosen.role or chosen.any_one):
        raise CommandError(Code.USAGE, "no members selected; name them, or use --all, --pending or --role")
    if chosen.members and chosen.all_members:
        raise CommandError(Code.USAGE, "--all cannot be combined with member names")
    if chosen.any_one:
        chosen = _one_of(chosen, now=at is None)
    body = {
        "members": list(chosen.members),
        "role": role_of(chosen.role),
        "pending": chosen.pending,
        "below_version": _version(chosen.below_version),
        "rolling": rolling,
        "at": at,
        "reason": reason,
        **newer,
    }
    question = "Restart PostgreSQL on the selected members, one at a time?"
    return carry_out(ChangeRequest("restart", "/api/v1/restarts", body, question), options)


def _version(text: str) -> int:
    """Convert a version such as `16.4` to its server_version_num, 160004."""
    if not text:
        return 0
    found = _VERSION.fullmatch(text)
    if found is None:
        raise CommandError(Code.USAGE, f"--below-version: {text!r} is not a PostgreSQL version; use for example 16.4")
    return int(found[1]) * 10000 + int(found[2] or 0)


def reinit(
    member: str, source: str, reason: str, options: RunOptions, *, delta: bool = False, in_place: bool = False
) -> int:
    question = f"Replace the data directory of {member} with a new base backup{f' from {source}' if source else ''}?"
    body = {"member": member, "from": source, "reason": reason, **({"delta": True} if delta else {})}
    if in_place:
        body["in_place"] = True
        question = f"Destroy the data directory of {member}, with any commits that only it has, and then rebuild it?"
    limit_s = REPOSITORY_LIMIT_S if source == "backup" else CHANGE_LIMIT_S
    return carry_out(ChangeRequest("reinit", "/api/v1/reinits", body, question, limit_s=limit_s), options)


def without_cluster(names: Sequence[str]) -> Sequence[str]:
    """Drop a leading cluster name, which patronictl expects before the member names."""
    view = connect().cluster() if names else {}
    named = names and names[0] == view["name"] and all(member["name"] != names[0] for member in view["members"])
    return names[1:] if named else names


def candidate(names: Sequence[str], to: str | None) -> str | None:
    """Return the member to promote, from `[CLUSTER] [MEMBER]` or from --to.

    A name of both the cluster and a member means the cluster, as it does for patronictl.
    """
    if not names:
        return to
    view = connect().cluster()
    members = [member["name"] for member in view["members"]]
    # A blank is an unset variable in a script. Released versions take it for an omitted cluster name.
    if list(names) == [""] and to is None:
        say(sys.stderr, "appliance: the blank argument names no member, and is ignored")
    rest = names[1:] if names[0] in {view["name"], ""} else names
    if unknown := [name for name in rest if name not in members]:
        known = f"its members are {', '.join(members)}"
        raise CommandError(Code.USAGE, f"this cluster is named {view['name']}, not {unknown[0]!r}, and {known}")
    wanted = list(dict.fromkeys(rest if to is None else [*rest, to]))
    if len(wanted) > 1:
        raise CommandError(Code.USAGE, f"both {wanted[0]} and {wanted[1]} are named; name only the member to promote")
    return wanted[0] if wanted else None


def cancel(operation: str, options: RunOptions) -> None:
    client, path = connect(), f"/api/v1/operations/{operation}"
    change = ChangeRequest("cancel", path, {}, f"Cancel {operation}?", method="DELETE")
    answer = request(client, change, options, "")
    if answer is not None:
        text = [f"✓ {answer.text('kind')} {operation} is {answer.text('phase')}"]
        emit(answer.body, Table(["ID", "PHASE"], [[operation, answer.text("phase")]]), options.output, text=text)


def flush(words: Sequence[str], role: str, options: RunOptions) -> None:
    """Cancel scheduled operations of one kind, like `patronictl flush`. Restarts can be selected by member or role."""
    given = [word for word in words if word]
    kind = given[-1] if given else ""
    if kind not in {"restart", "switchover"}:
        raise CommandError(Code.USAGE, "specify what to flush: restart or switchover; see `appliance schedule list`")
    waiting = [
        o for o in connect().read("/api/v1/operations")["operations"] if (o["phase"], o["kind"]) == ("scheduled", kind)
    ]
    view, names, role = connect().cluster(), without_cluster(given[:-1]), role_of(role)
    members = {member["name"] for member in with_role(view, role, names)}
    if kind == "restart" and (names or role):
        waiting = [o for o in waiting if members & _restarted_by(view, o["wish"], by_role=not names)]
    found = [o["id"] for o in waiting]
    if not found:
        raise CommandError(Code.FAILED, f"no {kind} is scheduled")
    for operation in found:
        cancel(operation, options)


def _restarted_by(view: Document, wish: Document, *, by_role: bool) -> set[str]:
    """Return the members of a scheduled restart. One that names no members is found only by its role."""
    if wish["members"] or not (by_role and wish["role"]):
        return set(wish["members"])
    return {member["name"] for member in with_role(view, wish["role"])}
