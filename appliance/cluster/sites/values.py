"""What a site records about its role, and what it tells the other site."""

from collections.abc import Mapping
from dataclasses import field
from enum import StrEnum

from appliance.cluster.values import Position, Timeline
from appliance.frozen import frozen

FACTS_SINCE_FORMAT = 3
"""From this state format on, a site records its lossless failovers and the other site's settings."""


class Cause(StrEnum):
    LINK = "link"
    SWITCHOVER = "switchover"
    PROMOTION = "promotion"
    """`site promote` while the other site responds"""
    STATEMENT = "statement"
    """an operator has stated that the other site is stopped"""
    FAILOVER = "failover"
    """granted by the arbiter"""


@frozen
class Term:
    """Only the owner of the highest term may accept writes. No number ever has two owners."""

    number: int
    owner: str
    cause: Cause
    end: Position | None = None
    """of a switchover: the last primary's shutdown checkpoint"""
    timeline: int = 0
    """of a switchover: the highest timeline that the old site has assigned"""


@frozen
class SiteFailover:
    """The section `site_failover`: a standing acceptance of data loss for the loss of the primary site (R26)."""

    after_s: float = 60.0
    maximum_loss_bytes: int = 16 << 20
    arbiter: str = ""
    """the name of the arbiter's CA, which identifies it; not part of the configuration"""


@frozen
class FailedHandover:
    id: str
    reason: str


@frozen
class SettingsCopy:
    """The primary site's settings that describe the data (appliance.cluster.sites.settings)."""

    version: tuple[int, ...]
    """the sender's term, quorum recovery and configuration version"""
    document: Mapping[str, object]


@frozen
class Site:
    peer: str
    term: Term
    waits: bool = False
    """this site owns the term, but the other one may still accept writes"""
    doubt: bool = False
    """this site has yielded, but a pause or failsafe mode may have kept its last primary running"""
    gave_up: bool = False
    """this site has yielded without a switchover, and has not seen the new timeline yet"""
    handover: str = ""
    """the ID of the switchover in progress"""
    failed: FailedHandover | None = None
    agreed: SiteFailover | None = None
    """the settings under which this site may take over; set while both sites want the same"""
    round: int = 0
    """counts the changes of `agreed`"""
    waived: bool = False
    """after a statement, this site needs no site lease until the other one follows it"""
    lossless: tuple[int, ...] = ()
    """this site's timelines whose parent has no acknowledged commit beyond the fork (R7)"""
    unconfirmed: tuple[Timeline, ...] = ()
    """this site's abandoned timelines that have no acknowledged commit (R7)"""
    copy: SettingsCopy | None = None
    """while this site follows: the last one that the present link has delivered"""
    differing: tuple[str, ...] = ()
    """the keys that were set here to something else than the copy"""
    unusable: bool = False
    """the copy and this site's other settings make no valid configuration"""
    slots_version: tuple[int, ...] = ()
    """of the primary site's logical slots that this site keeps"""
    needs_slots: bool = False
    """the switchover in progress requires ready copies of the logical slots"""


@frozen
class SiteCard:
    """The part of a card that concerns the sites."""

    term: Term
    stopped: bool = False
    """the sender is a standby cluster of this term's owner"""
    fenced: bool = False
    """and its last primary is certainly stopped"""
    handover: str = ""
    stopped_at: Position | None = None
    """in a switchover: the shutdown checkpoint that the receiver is to confirm"""
    failed: FailedHandover | None = None
    wanted: SiteFailover | None = None
    agreed: SiteFailover | None = None
    round: int = 0
    bound: SiteFailover | None = None
    """the sender's primary needs a site lease under these settings"""
    bound_round: int = 0
    """the receiver's round that they are from"""
    ttl_s: float = 0.0
    parameters: Mapping[str, str] = field(default_factory=dict)
    """those that should be equal in both sites"""
