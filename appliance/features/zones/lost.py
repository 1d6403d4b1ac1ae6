"""The kept data directories in the cluster's status, and what is unknown about them."""

from collections.abc import Iterator
from dataclasses import asdict

from appliance.cluster.addresses import parse_address
from appliance.cluster.links.values import LinkKind
from appliance.cluster.lsn import format_lsn
from appliance.cluster.sites.roles import link_of
from appliance.ha.agent.sites import is_up
from appliance.ha.model.linked.kept import Kept, KeptDirectory
from appliance.status.current import CurrentStatus
from appliance.status.feature_views import LostView, PeerLostView
from appliance.status.kept import kept_by_peer, kept_here


def lost_views(status: CurrentStatus) -> Iterator[LostView]:
    """List the kept directories, and the members of the lost zone that have not returned."""
    yield from map(_view, kept_here(status).directories)


def peer_lost_views(status: CurrentStatus) -> Iterator[PeerLostView]:
    link = link_of(status.state, LinkKind.SITE)
    kept = kept_by_peer(status)
    if link is None or link.card is None or kept is None:
        return
    for directory in kept.directories:
        member = link.card.members.get(directory.member)
        address = None if member is None else parse_address(member.postgres)
        yield PeerLostView(**asdict(_view(directory)), site=link.peer, host=address[0] if address else "")


def unknown(status: CurrentStatus) -> Iterator[str]:
    """Name the members and the site that may keep a directory which is not listed."""
    yield from _gaps(kept_here(status), status.snapshot.cluster)
    site = status.state.site
    if site is None:
        return
    if (kept := kept_by_peer(status)) is not None:
        yield from _gaps(kept, site.peer)
    elif is_up(status.state, status.snapshot.observation.linked):
        yield f"site {site.peer} has not reported its directories; run `appliance lost` there"
    else:
        yield f"site {site.peer} could not be asked, because it does not answer"


def _gaps(kept: Kept, cluster: str) -> Iterator[str]:
    for member in kept.unreachable:
        yield f"{member} of {cluster} could not be asked, because it is unreachable"
    if kept.undecided:
        yield f"site {cluster} has not compared its WAL with the new timeline yet"


def _view(kept: KeptDirectory) -> LostView:
    end = None if kept.end is None else format_lsn(kept.end.lsn)
    return LostView(kept.member, kept.operation, kept.path, kept.fork.timeline, format_lsn(kept.fork.lsn), end)
