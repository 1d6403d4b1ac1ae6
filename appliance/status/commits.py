"""Whether commits pass. Only the primary knows: a standby's report or a Raft quorum proves nothing (decision 0076)."""

from appliance.cluster import elections, synchronous
from appliance.cluster.values import NodeRole
from appliance.ha.model.reports import Report
from appliance.status.current import CurrentStatus


def heard_primary(status: CurrentStatus) -> Report | None:
    seen = status.heard().get(status.state.primary or "")
    return None if seen is None else seen.report


def connected(status: CurrentStatus) -> frozenset[str]:
    """Return the synchronous standbys that stream according to the primary."""
    report = heard_primary(status)
    senders = () if report is None else report.senders
    return status.state.sync_now.wanted.members & {sender.member for sender in senders if sender.streaming}


def lack_standby(status: CurrentStatus) -> bool:
    """Return whether strict mode has no standby left. The last one stays in the synchronous set when it fails."""
    wanted = status.state.sync_now.wanted
    report = heard_primary(status)
    if report is None or report.in_recovery is not False:  # a missed poll lists no walsenders
        return wanted.blocked
    absent = wanted.k > 0 and wanted.members.isdisjoint(sender.member for sender in report.senders)
    return wanted.blocked or (absent and synchronous.blocks_without_standby(status.state, status.policy))


def unconfirmed(status: CurrentStatus) -> bool:
    """Return whether the primary reports that its commits get no confirmation."""
    report = heard_primary(status)
    return report is not None and report.durability is not None and report.durability.blocked


def continue_without_quorum(status: CurrentStatus, lost: frozenset[str]) -> bool:
    """Return whether a pause (R17) or failsafe mode (R16) would keep commits passing without these members."""
    state = status.state
    if state.appointment is None or state.primary is None or state.primary in lost:
        return False
    # The synchronous set cannot change without a quorum.
    if state.sync_now.wanted.blocked or len(connected(status) - lost) < state.sync_now.wanted.k:
        return False
    if state.pause is not None and state.appointment.unguarded:
        return True
    asked = synchronous.vouchers(state.sync)
    if asked is None:
        return False
    data_members = {member.name for member in state.members.values() if member.role is not NodeRole.WITNESS}
    return (asked or data_members) <= status.heard().keys() - lost


def without_quorum(status: CurrentStatus) -> str:
    """Describe a primary that runs although this node has no quorum; empty if this node knows of none."""
    observation = status.snapshot.observation
    paused = status.state.pause is not None
    if not paused and observation.vouched_by is None and not observation.promised_left_s:
        return ""
    why = "because the cluster is paused" if paused else "in failsafe mode"
    if status.writable:
        blocked = lack_standby(status) or unconfirmed(status)
        return "" if blocked or status.snapshot.report.refuses_writes else f"{status.me} still accepts writes {why}"
    return "" if status.state.primary in {None, status.me} else f"{status.state.primary} may still accept writes {why}"


def unfenced_primary(status: CurrentStatus) -> str:
    """Return the last primary if it may still accept writes although its lease has ended; otherwise an empty string."""
    state = status.state
    heard = status.heard()
    if state.last_primary is None or state.last_primary.node in heard:
        return ""
    votes = [seen.report.vote for seen in heard.values() if seen.report.vote is not None]
    may_run = elections.may_run_on(state, votes) or elections.vouched_for(state, votes)
    return state.last_primary.node if may_run else ""
