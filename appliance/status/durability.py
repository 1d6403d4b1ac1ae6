"""Commit durability in `status`. It comes from the running primary, not from the configuration (R7b)."""

from appliance.cluster.synchronous import union
from appliance.ha.model.observation import Durability
from appliance.status import commits
from appliance.status.current import CurrentStatus

_EXCEPTIONS_SHOWN = 3


def reported(status: CurrentStatus) -> Durability | None:
    """Return what the primary has verified; None if it is offline or has not verified anything yet."""
    report = commits.heard_primary(status)
    return None if report is None else report.durability


def verified(status: CurrentStatus) -> bool:
    """Whether the primary's commits wait for a standby's disk, apart from the named exceptions."""
    found, state = reported(status), status.state
    # T7: the first synchronous set is in effect for every session only once it is finalized.
    return found is not None and not undermined(status) and state.synchronous and union(state.sync)[1] > 0


def undermined(status: CurrentStatus) -> bool:
    """Whether the primary reports that a commit could be acknowledged without a member's disk having it."""
    found, (members, _) = reported(status), union(status.state.sync)
    return found is not None and (bool(found.problem) or not found.waits or not members.isdisjoint(found.impersonated))


def has_commit_wait(status: CurrentStatus) -> bool:
    report = commits.heard_primary(status)
    found = report.commit_wait if report is not None and report.in_recovery is False else None
    return found is not None and bool(found.in_force)


def claim(status: CurrentStatus) -> str:
    """Return the end of the summary line, after "commits"."""
    wanted, found = status.state.sync_now.wanted, reported(status)
    if wanted.blocked:
        return "wait for a standby"
    if commits.lack_standby(status) or commits.unconfirmed(status):
        return "are blocked"
    if not wanted.k:
        return "are asynchronous"
    if found is not None and found.problem:
        return f"are not durable: {found.problem}"
    if found is None or not verified(status):
        return "are not verified to be synchronous"
    if not found.exceptions:
        return "are synchronous"
    more = len(found.exceptions) - _EXCEPTIONS_SHOWN
    shown = ", ".join(found.exceptions[:_EXCEPTIONS_SHOWN])
    return f"are synchronous, except for {shown}{f' and {more} more' if more > 0 else ''}"
