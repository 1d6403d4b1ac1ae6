"""`appliance raft status` and `transfer-leader`: inspect and control Raft on running nodes."""

from collections.abc import Iterator

from appliance.cli.client.api import Document, connect
from appliance.cli.handlers.operation import ChangeRequest, request
from appliance.cli.options import RunOptions
from appliance.cli.term.exits import Code, CommandError
from appliance.cli.term.output import Format, Table, emit
from appliance.words import size


def status(output: Format) -> None:
    """Print the Raft state of the first node that answers."""
    view = connect().read("/api/v1/raft")
    table = _members(view)
    emit(view, table, output, text=[*_summary(view), "", *table.lines(), *_problems(view)])


def transfer_leader(to: str, options: RunOptions) -> None:
    """Transfer Raft leadership and wait for the result, which takes at most one election timeout."""
    target = to or "the voter with the most complete log"
    question = f"Transfer Raft leadership to {target}? The PostgreSQL primary does not change."
    change = ChangeRequest("transfer", "/api/v1/raft/leader", {"to": to}, question)
    try:
        answer = request(connect(), change, options)
    except CommandError as error:
        if error.code is not Code.UNKNOWN:
            raise
        # A transfer is not tracked as an operation, so there is no operation ID to refer to.
        message = "the outcome of the leadership transfer is unknown; check `appliance raft status`"
        raise CommandError(Code.UNKNOWN, message) from None
    if answer is None:
        return
    message = answer.text("message")
    emit(answer.body, Table(["MESSAGE"], [[message]]), options.output, text=[f"✓ {message}"])


def _summary(view: Document) -> Iterator[str]:
    votes = "" if view["votes"] else " (non-voting)"
    yield f"{view['node']} is {view['role']}{votes}; term {view['term']}, {_leader(view)}"
    yield (
        f"Raft cluster ID {view['cluster_id'] or 'none yet'}, generation {view['incarnation']},"
        f" peer ID {view['replica_id']}"
    )
    yield (
        f"log {view['first_index']}..{view['last_index']} ({size(view['log_bytes'])}),"
        f" committed {view['commit_index']}, applied {view['applied_index']}"
    )
    fsyncs = view["fsyncs"]
    yield (
        f"fsync {_ms(fsyncs['last_s'])}, longest {_ms(fsyncs['longest_s'])} of {fsyncs['count']};"
        f" tick delay {_ms(view['tick_late_s'])}, recent maximum {_ms(view['tick_late_longest_s'])}"
    )
    yield f"certificate {_certificate(view)}"


def _leader(view: Document) -> str:
    """Describe the leader. A peer without a quorum still names the last leader of its term."""
    if not view["leader"]:
        return "no leader"
    lost = any(member["leads"] and member["connected"] is False for member in view["members"])
    return f"leader {view['leader']}{' (not connected)' * lost}"


def _certificate(view: Document) -> str:
    certificate = view["certificate"]
    if certificate is None:
        return "none: connections between members are unencrypted"
    return certificate["problem"] or f"valid until {certificate['expires_at']}"


def _problems(view: Document) -> Iterator[str]:
    refusals = {reason: count for reason, count in view["refusals"].items() if count}
    lines = [f"{member['name']}: {member['problem']}" for member in view["members"] if member["problem"]]
    lines += [line for member in view["members"] if (line := _refused_us(member))]
    if refusals:
        counted = ", ".join(f"{reason} {count}" for reason, count in sorted(refusals.items()))
        lines.append(f"connections refused since startup: {counted}")
    if view["removed_by"]:
        lines.append(f"removed from the Raft cluster, as reported by {', '.join(view['removed_by'])}")
    if view["failure"]:
        lines.append(f"failed: {view['failure']}")
    if lines:
        yield ""
        yield from lines


def _refused_us(member: Document) -> str:
    """Describe the peer's last refusal of this node, unless it is already shown as the current problem."""
    reason, age_s = member["refused_us"], member["refused_us_age_s"]
    if reason is None or reason in (member["problem"] or ""):
        return ""
    return f"{member['name']}: refused this node {age_s:.0f} s ago: {reason}"


def _members(view: Document) -> Table:
    header = ["MEMBER", "ROLE", "PEER ID", "ADDRESS", "LINK", "MATCH", "LAG"]
    return Table(header, [_row(member) for member in view["members"]])


def _row(member: Document) -> list[str]:
    link = {None: "-", True: "up", False: "down"}[member["connected"]]
    role = f"{member['role']}, leader" if member["leads"] else member["role"]
    numbers = ["-" if number is None else str(number) for number in (member["match_index"], member["lag"])]
    return [member["name"], role, member["replica_id"], member["address"], link, *numbers]


def _ms(seconds: float) -> str:
    return f"{seconds * 1000:.1f} ms"
