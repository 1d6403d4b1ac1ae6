"""Whether commits pass. Only the primary knows: a standby's report or a Raft quorum proves nothing (decision 0076)."""

from appliance.cluster import elections, synchronous
from appliance.cluster.values import NodeRole
from appliance.ha.model.reports import Report
from appliance.status.current import CurrentStatus


def heard_primary(present: CurrentStatus) -> Report | None:
    seen = present.heard().get(present.state.primary or "")
    return None if seen is None else seen.report


def connected(present: CurrentStatus) -> frozenset[str]:
    """Return the synchronous standbys that stream according to the primary."""
    report = heard_primary(present)
    senders = () if report is None else report.senders
    return present.state.sync_now.wanted.members & {sender.member for sender in senders if sender.streaming}


def lack_standby(present: CurrentStatus) -> bool:
    """Return whether strict mode has no standby left. The last one stays in the synchronous set when it fails."""
    wanted = present.state.sync_now.wanted
    report = heard_primary(present)
    if report is None or report.in_recovery is not False:  # a missed poll lists no walsenders
        return wanted.blocked
    absent = wanted.k > 0 and wanted.members.isdisjoint(sender.member for sender in report.senders)
    return wanted.blocked or (absent and synchronous.blocks_without_standby(present.state, present.policy))


def unconfirmed(present: CurrentStatus) -> bool:
    """Return whether the primary reports that its commits get no confirmation."""
    report = heard_primary(present)
    return report is not None and report.durability is not None and report.durability.blocked


def continue_without_quorum(present: CurrentStatus, lost: frozenset[str]) -> bool:
    """Return whether a pause (R17) or failsafe mode (R16) would keep commits passing without these members."""
    state = present.state
    if state.appointment is None or state.primary is None or state.primary in lost:
        return False
    # The synchronous set cannot change without a quorum.
    if state.sync_now.wanted.blocked or len(connected(present) - lost) < state.sync_now.wanted.k:
        return False
    if state.pause is not None and state.appointment.unguarded:
        return True
    asked = synchronous.vouchers(state.sync)
    if asked is None:
        return False
    data_members = {member.name for member in state.members.values() if member.role is not NodeRole.WITNESS}
    return (asked or data_members) <= present.heard().keys() - lost


def without_quorum(present: CurrentStatus) -> str:
    """Describe a primary that runs although this node has no quorum; empty if this node knows of none."""
    seen = present.published.seen
    paused = present.state.pause is not None
    if not paused and seen.vouched_by is None and not seen.promised_left_s:
        return ""
    why = "because the cluster is paused" if paused else "in failsafe mode"
    if present.writable:
        blocked = lack_standby(present) or unconfirmed(present)
        return "" if blocked or present.published.report.refuses_writes else f"{present.me} still accepts writes {why}"
    return (
        "" if present.state.primary in {None, present.me} else f"{present.state.primary} may still accept writes {why}"
    )


def unfenced_primary(present: CurrentStatus) -> str:
    """Return the last primary if it may still accept writes although its lease has ended; otherwise an empty string."""
    state = present.state
    heard = present.heard()
    if state.last_primary is None or state.last_primary.node in heard:
        return ""
    votes = [seen.report.vote for seen in heard.values() if seen.report.vote is not None]
    may_run = elections.may_run_on(state, votes) or elections.vouched_for(state, votes)
    return state.last_primary.node if may_run else ""
