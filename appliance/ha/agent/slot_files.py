"""Place the files of logical slots before a standby starts (R21). This rule delays a start, so it is in the core."""

from appliance.cluster.config import Policy
from appliance.cluster.sites.roles import follows
from appliance.cluster.state import ClusterState
from appliance.ha.model.actions import Decision
from appliance.ha.model.logical_slots import Fetch
from appliance.ha.model.observation import Observation
from appliance.ha.slots.actions import FetchSlots, PlaceSlots

_BLOCKED_FETCH_S = 5.0


def place_slots(state: ClusterState, seen: Observation, policy: Policy) -> Decision | None:
    """Give a stopped standby the slots that it lacks. No election waits for this, and blocked commits only briefly."""
    logical = seen.logical
    if (
        logical.fetch is None
        or state.election is not None
        or (state.primary in {None, seen.me.name} and not follows(state))
    ):
        return None
    if logical.fetch is Fetch.DUE:
        return Decision("fetching the files of logical slots", (FetchSlots(),))
    if logical.fetch is Fetch.FETCHED:
        return Decision("placing the files of logical slots", (PlaceSlots(),))
    needed = state.sync_now.wanted.blocked or state.may_wait_for(seen.me.name)
    if needed and logical.fetch_s > _BLOCKED_FETCH_S:
        return None
    return Decision(f"fetching the files of logical slots ({logical.fetch_s:.0f} s)")
