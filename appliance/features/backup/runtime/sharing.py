"""Find out whether the linked site's stanza is in this site's repository (R25)."""

import re
from contextlib import suppress

from appliance.cluster.backup.commands import ShareStanza
from appliance.cluster.values import NodeRole
from appliance.features.backup.jobs.specs import Listing, ListRepository
from appliance.features.backup.rules.messages import FindStanza
from appliance.features.backup.runtime.context import QUERY_LIMIT_S, Context, ask
from appliance.ha.model.linked.links import Progress
from appliance.postgres.util.errors import PostgresError
from appliance.status.snapshot import NodeSnapshot

_STANZA = re.compile(r"[A-Za-z0-9][A-Za-z0-9_-]{0,127}")
_RETRY_S = 60.0


def offered_stanza(snapshot: NodeSnapshot) -> str:
    """Return the other site's stanza if this node should try to share it."""
    peer, state = snapshot.observation.linked.site.peer, snapshot.state
    if peer is None or state.leader != snapshot.node:
        return ""
    if peer.stanza == state.backups.stanza:
        return "" if state.backups.shared else peer.stanza
    usable = state.standby_leader is not None and peer.windows and peer.archived and _STANZA.fullmatch(peer.stanza)
    return peer.stanza if usable and snapshot.policy.backup.enabled else ""


def share(context: Context) -> float:
    """Return the seconds until the next attempt."""
    snapshot = context.snapshot
    stanza, peer, site = offered_stanza(snapshot), snapshot.observation.linked.site.peer, snapshot.state.site
    with suppress(PostgresError):  # another passphrase makes it a separate repository
        if stanza and peer and site and (stanza == snapshot.state.backups.stanza or _is_here(context, peer)):
            context.propose(ShareStanza(stanza, site.term.number, snapshot.wall_time))
            return 1.0
    return _RETRY_S


def _is_here(context: Context, peer: Progress) -> bool:
    """Every member must see it. An old copy of the repository lacks the newest WAL."""
    assert peer.archived is not None
    members = context.snapshot.state.members.values()
    names = tuple(each.name for each in members if each.role is not NodeRole.WITNESS and each.maintenance is None)
    if any(each.problem for each in ask(context.cluster, names, FindStanza(peer.stanza), QUERY_LIMIT_S).values()):
        return False
    catalog = context.query(ListRepository(Listing(peer.stanza, peer.archived.timeline)), QUERY_LIMIT_S).catalog
    return catalog is not None and catalog.archived_lsn >= peer.archived.lsn
