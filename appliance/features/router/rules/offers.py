"""What a router assumes about each server's session module. Missing news never ends the protection (decision 0094)."""

from appliance.features.router.messages import View
from appliance.frozen import replace
from appliance.node.routing.sessions import Sessions


def offer_in(view: View) -> Sessions | None:
    """Return what a member offers, without the pretence that is meant for routers of 0.5.0."""
    if view.sessions is not None and view.lacks_module:
        return replace(view.sessions, has_module=False)
    return view.sessions


def for_server(own: Sessions | None, cluster: Sessions | None, last: Sessions) -> Sessions:
    """Combine what a server last offered, the best informed member's offer, and the last result for the primary.

    An unknown server counts as one with the module if clients rely on that. Its connections then check for it.
    """
    is_outdated = own is None or not own.required
    if cluster is not None and cluster.required and is_outdated:
        is_known = own is not None and own.mode != "off"
        own = replace(cluster, has_module=own.has_module if own is not None and is_known else True)
    elif own is None:
        is_expected = last.mode != "off" and (last.has_module or last.refuses_pooled)
        own = replace(last, has_module=True) if is_expected else Sessions()
    return replace(own, was_protected=last.was_protected and own.mode != "off")
