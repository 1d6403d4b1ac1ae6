"""The sites in the text of `appliance status` and `appliance link status`."""

from collections.abc import Iterator

from appliance.cli.client.api import Document
from appliance.words import size


def site_lines(view: Document) -> Iterator[str]:
    site = view["site"]
    if not site:
        return
    change = f" · {site['change']}" if site["change"] else ""
    yield f"{view['name']} is the {site['role']} site · term {site['term']} ({site['cause']}){change}"
    yield f"{site['peer']} {_peer(site)}"
    failover = site["failover"]
    if failover["state"] == "ready":
        loss = size(failover["maximum_loss_bytes"])
        yield f"automatic failover after {failover['after_s']:g} s, losing at most {loss} of known WAL"
    elif failover["state"] == "not_ready":
        yield f"no automatic failover: {failover['detail']}"


def _peer(site: Document) -> str:
    if not site["peer_ready"]:
        return site["peer_problem"] or "does not answer"
    if site["role"] == "standby":
        return "accepts writes"
    return "follows" if site["lag_bytes"] is None else f"follows, {site['lag_bytes']} bytes behind"
