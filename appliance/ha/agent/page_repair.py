"""Write the pages of a repair before a standby starts (R29). This rule delays a start, so it is in the core."""

from appliance.cluster.config import Policy
from appliance.cluster.state import ClusterState
from appliance.frozen import frozen
from appliance.ha.model.actions import Decision, FeatureAction
from appliance.ha.model.observation import Observation

STAGED_DIRECTORY, READY_FILE = "repair", "ready.json"


@frozen
class WritePages(FeatureAction):
    """Run the job that writes the staged pages, and removes READY_FILE."""


@frozen
class AbandonPages(FeatureAction):
    """Kill that job, and forget it."""


def write_pages(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """No election waits for this, and the end of the operation also ends the attempts."""
    if not observation.pages_staged or observation.postmaster is not None or state.page_check is None:
        return None
    if state.election is not None or state.leader in {None, observation.me.name}:
        return None
    return Decision("writing the repaired pages", (WritePages(),))
