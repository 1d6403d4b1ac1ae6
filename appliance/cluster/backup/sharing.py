"""Two linked sites that reach one repository keep one backup history (R25)."""

from appliance.cluster.backup.commands import ShareStanza
from appliance.cluster.backup.values import Backups
from appliance.cluster.links.values import LinkKind
from appliance.cluster.sites.roles import follows, link_of
from appliance.cluster.state import ClusterState
from appliance.frozen import replace


def share(state: ClusterState, command: ShareStanza) -> ClusterState | str:
    own, due_s = state.backups, command.now_s
    if state.site is None or state.site.term.number != command.term or link_of(state, LinkKind.SITE) is None:
        return f"site.moved: this site is not linked in term {command.term}"
    if command.stanza == own.stanza:
        return replace(state, backups=replace(own, shared=True))
    if not follows(state) or state.standby_leader is None:
        return "site.owner: only the standby site changes its stanza"
    # Version 0 would let this site create the stanza.
    taken = replace(_without_stanza(own), stanza=command.stanza, shared=True, version=1)
    taken = replace(taken, full_due_s=due_s, backup_due_s=due_s, drill_due_s=due_s, verify_due_s=due_s)
    return replace(state, backups=taken.retiring(own.stanza if own.version else "", command.now_s))


def settled(before: ClusterState, after: ClusterState) -> ClusterState:
    """Without the link, both sites may become writable. So the standby site leaves the stanza to the owner."""
    if after.backups.shared and follows(before) and link_of(after, LinkKind.SITE) is None:
        return replace(after, backups=_without_stanza(after.backups))
    return after


def _without_stanza(backups: Backups) -> Backups:
    return Backups(restored_timeline=backups.restored_timeline, retired=backups.retired, artifacts=backups.artifacts)
