"""A member's rules for logical slots (R21). They delay a standby's start or a primary's gate, so they are core."""

from itertools import takewhile

from appliance.cluster.config import Policy
from appliance.cluster.records import Change, HistoryEntry
from appliance.cluster.sites.roles import follows
from appliance.cluster.sites.values import Cause
from appliance.cluster.slots.values import is_table_sync
from appliance.cluster.state import ClusterState
from appliance.cluster.values import Appointment
from appliance.ha.model.actions import Decision
from appliance.ha.model.logical_slots import Fetch
from appliance.ha.model.observation import Observation
from appliance.ha.model.predicates import may_resume
from appliance.ha.slots.actions import FetchSlots, PlaceSlots, PrepareSlots

_UNWRITTEN_BYTES = 1 << 20
"""A promotion itself writes far less WAL."""
_BLOCKED_FETCH_S = 5.0


def preparation(state: ClusterState, observation: Observation) -> PrepareSlots | None:
    """Return what the elected primary must do behind its closed connection gate before consumers may connect."""
    appointment, instance, logical = may_resume(state, observation), observation.instance, observation.logical
    kept = logical.present & state.logical_slots.kept.keys()
    if appointment is None or instance is None or logical.prepared or not kept:
        return None
    if appointment.opened if instance.in_recovery else instance.admits:
        return None
    flags = sorted(name for name in kept & logical.unflagged if logical.holds_back and not is_table_sync(name))
    ahead = _may_be_ahead(state, appointment, holds_back=logical.holds_back)
    skips = ahead and instance.lsn < appointment.start.lsn + _UNWRITTEN_BYTES
    return PrepareSlots(tuple(flags), skips) if flags or skips else None


def _may_be_ahead(state: ClusterState, appointment: Appointment, *, holds_back: bool) -> bool:
    """Return whether a consumer may have received WAL that the elected primary lacks.

    Earlier failovers at about the same position count too: their winners were lost before they skipped any WAL.
    """
    if appointment.ends_standby and state.site is not None:
        return state.site.term.cause is not Cause.SWITCHOVER
    recent = takewhile(
        lambda e: e.start and e.start.lsn + _UNWRITTEN_BYTES > appointment.start.lsn, state.history[-2::-1]
    )
    earlier = (entry for entry in recent if entry.change is not Change.SWITCHOVER)
    last = () if appointment.has_all_wal else state.history[-1:]
    return any(_left_wal_behind(state, entry, holds_back=holds_back) for entry in (*last, *earlier))


def _left_wal_behind(state: ClusterState, entry: HistoryEntry, *, holds_back: bool) -> bool:
    if entry.lost is not None:
        return True
    if entry.change is Change.BOOTSTRAP or entry.previous in entry.votes:
        return False
    # A standby does not hold its own consumers back.
    silent = {m.name for m in state.members.values() if m.incarnation} - {entry.previous, *entry.votes}
    return not holds_back or bool(silent)


def prepare_slots(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    action = preparation(state, observation)
    if action is None or observation.instance is None or observation.instance.in_recovery:
        return None
    return Decision("preparing the logical slots before clients connect", (action,))


def place_slots(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Give a stopped standby the slots that it lacks. No election waits for this, and blocked commits only briefly."""
    logical = observation.logical
    if (
        logical.fetch is None
        or state.election is not None
        or (state.primary in {None, observation.me.name} and not follows(state))
    ):
        return None
    if logical.fetch is Fetch.DUE:
        return Decision("fetching the files of logical slots", (FetchSlots(),))
    if logical.fetch is Fetch.FETCHED:
        return Decision("placing the files of logical slots", (PlaceSlots(),))
    needed = state.sync_now.wanted.blocked or state.may_wait_for(observation.me.name)
    if needed and logical.fetch_s > _BLOCKED_FETCH_S:
        return None
    return Decision(f"fetching the files of logical slots ({logical.fetch_s:.0f} s)")
