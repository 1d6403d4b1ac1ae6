"""What a node has heard over its links. None of it is stored, so a node process starts without it."""

import math
from collections.abc import Mapping
from dataclasses import field

from appliance.cluster.backup.values import Window
from appliance.cluster.joint.values import Standing
from appliance.cluster.links.values import Authorities, Card
from appliance.cluster.sites.values import SettingsCopy, Term
from appliance.cluster.slots.values import KeptSlot
from appliance.cluster.values import Position, Timeline
from appliance.frozen import frozen
from appliance.ha.model.backup.archiving import Archived
from appliance.ha.model.linked.citus import GroupView
from appliance.ha.model.linked.kept import Kept
from appliance.ha.model.logical_slots import LogicalReport

SITE_SLOT = "site_appliance"
"""Keeps WAL for the other site on every possible primary. No member's slot can have this name."""
FEEDBACK_SLOT = "site_feedback"
"""The other site streams through it while it keeps logical slots, whose catalog rows it then protects."""
DOWN_S = 5.0
"""A peer answers every second. This allows for a Raft election there."""


@frozen
class LinkSeen:
    card: Card
    """the peer's highest card, from the log or heard since"""
    answered: bool = False
    """the peer's Raft leader, or the arbiter, has answered this process"""
    silent_s: float = 0.0
    """since its last answer, or since this process first asked"""
    problem: str = ""
    groups: tuple[GroupView, ...] = ()
    """from a Citus group's last answer"""
    capabilities: tuple[str, ...] = ()
    joint: Standing | None = None
    working: bool = False

    @property
    def up(self) -> bool:
        return self.answered and self.silent_s <= DOWN_S


@frozen
class SiteSlots:
    """A site's logical slots (R21)."""

    version: tuple[int, ...]
    """the sender's term, quorum recovery and log index"""
    kept: tuple[KeptSlot, ...] = ()
    report: LogicalReport | None = None
    """the primary's, as are the next two"""
    address: str = ""
    next_xid: int = 0
    ready: frozenset[str] = frozenset()
    """the IDs that are ready on every member of the standby site that may become primary"""
    creating: bool = False


@frozen
class Progress:
    """What a site's Raft leader knows from its members' reports."""

    position: Position | None = None
    """the primary's; on a standby site the standby leader's"""
    oldest_lsn: int = 0
    """the oldest WAL that a member may need from the other site; 0: unknown"""
    objection: str = ""
    """why the site has no working primary, or could not take over in a switchover"""
    confirms: Position | None = None
    """the standby leader has replayed this shutdown checkpoint of the other site"""
    passwords_at: str | None = None
    """when the primary's passwords were rotated; None without a primary"""
    no_takeover: str = ""
    """why this standby site would not take over automatically"""
    received: Position | None = None
    """the end of the WAL on any member, replayed or not"""
    lossless: tuple[int, ...] = ()
    """`Site.lossless`; every other fork counts as a loss"""
    unconfirmed: tuple[Timeline, ...] = ()
    """`Site.unconfirmed`"""
    settings: SettingsCopy | None = None
    """the primary site's, if the asking site lacks them"""
    copied: tuple[int, ...] = ()
    """the version of the standby site's copy of those"""
    conflict: str = ""
    """how the standby site's own settings conflict with that copy"""
    fault: str = ""
    """a fault of the fittest member that may become primary (R28)"""
    stanza: str = ""
    """empty without backups"""
    archived: Archived | None = None
    """the primary's statement about that stanza (R18)"""
    windows: tuple[Window, ...] = ()
    """its newest recovery windows"""
    slots: SiteSlots | None = None
    outdated: bool = False
    """its primary or standby leader has reported no position, and may be far beyond `position`"""
    replay_bytes_per_s: int = 0
    """of the standby leader; 0: unknown"""
    slow_replay: str = ""
    """its backlog, if that would delay a switchover"""
    kept: Kept | None = None

    @property
    def furthest(self) -> Position | None:
        return max(filter(None, (self.position, self.received)), default=None)


@frozen
class Arbitration:
    """The arbiter's view."""

    term: Term | None = None
    """None until both sites have told it their terms"""
    holder: str = ""
    """the site that it has confirmed last"""
    silence_s: float = 0.0
    """since then, or since its start"""
    position: Position | None = None
    """the last position that the holder has reported"""
    system_identifier: str = ""
    """under which it counts"""


@frozen
class SiteSeen:
    left_s: float = math.inf
    """for how long a primary on this node may accept writes as far as the other site is concerned (R25, R26)"""
    higher: Term | None = None
    """a term that is not in the log yet"""
    peer: Progress | None = None
    """the last one that the other site has sent in this term"""
    known: Position | None = None
    """the highest position that the other site is known to have had in this term; of a standby site, the last"""
    known_age_s: float | None = None
    arbiter: Arbitration | None = None
    silence_s: float = 0.0
    """since this node last confirmed the other site's term; at most the time that it has been the Raft leader"""
    armed_s: float = 0.0
    """since this node first heard that the other site needs a site lease under the agreed settings"""
    stage_s: float = 0.0
    """since the term, the stage or the lease status last changed"""
    shares_settings: bool = False
    """both sites have announced that they copy the owner's settings"""
    peer_primary: str = ""
    """while the link is down: the address of a primary in the other site that this node has just reached"""


@frozen
class Linked:
    links: Mapping[str, LinkSeen] = field(default_factory=dict)
    site: SiteSeen = SiteSeen()
    authorities: Authorities | None = None
    """the CA certificates in this node's tls.ca; None without TLS"""


UNLINKED = Linked()


@frozen
class SiteReport:
    """A linked member's part of its report."""

    term: int
    after_s: float
    """with `term`: the conditions that this node applies to its lease"""
    higher: Term | None = None
    confirms: Position | None = None
    link_up: bool = False
    peer_primary: str = ""
