"""What a router assumes about each server's session module (decision 0094)."""

from appliance.features.router.messages import View
from appliance.frozen import replace
from appliance.node.routing.sessions import Sessions


def offer_in(view: View) -> Sessions | None:
    """Return what a member offers. One of 0.6.0 claims a module that it lacks, and corrects that in `lacks_module`."""
    if view.sessions is not None and view.lacks_module:
        return replace(view.sessions, has_module=False)
    return view.sessions


def for_server(own: Sessions | None, cluster: Sessions | None, last: Sessions) -> Sessions:
    """Combine what a server last offered, the best informed member's offer, and the last result for the primary.

    An unknown server is assumed to be like the last primary. If that is wrong, its connections' check ends them.
    """
    mode = (cluster or own or last).mode
    return Sessions(mode, has_module=(own or last).has_module)
