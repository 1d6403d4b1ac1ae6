"""The log commands that move the primary role between sites. They are part of appliance.cluster.commands.Command."""

from typing import ClassVar

from appliance.cluster.records import BY_ITSELF, Order
from appliance.cluster.sites.values import FACTS_SINCE_FORMAT, SettingsCopy, Term
from appliance.cluster.slots.values import KeptSlot
from appliance.cluster.values import Position
from appliance.frozen import frozen


@frozen
class BeginHandover:
    """Stop the primary cleanly for a site switchover."""

    id: str
    term: int
    order: Order = BY_ITSELF


@frozen
class CancelHandover:
    id: str
    order: Order = BY_ITSELF


@frozen
class HandOverSite:
    """Give the next term to the other site, which has confirmed WAL beyond `end`."""

    id: str
    end: Position
    order: Order = BY_ITSELF


@frozen
class TakeTerm:
    """Record a higher term that the other site or the arbiter has reported."""

    term: Term
    order: Order = BY_ITSELF


@frozen
class ForceTerm:
    """Raise the term at an operator's request: `site promote` or `site resume`."""

    term: int
    """the term that the proposer has read"""
    stopped: bool
    order: Order = BY_ITSELF


@frozen
class EndWait:
    """Start the promotion, because the other site can no longer accept writes."""

    term: int
    order: Order = BY_ITSELF


@frozen
class NoteSettings:
    """Record the primary site's roles, databases, logical slots and backup retention."""

    since_format: ClassVar[int] = FACTS_SINCE_FORMAT
    copy: SettingsCopy
    order: Order = BY_ITSELF


@frozen
class BeginSlotHandover(BeginHandover):
    """The other site keeps copies of the logical slots (R21)."""

    since_format: ClassVar[int] = 3
    allow_slot_loss: bool = False


@frozen
class FollowSlots:
    """Keep the primary site's logical slots, and no others."""

    since_format: ClassVar[int] = 3
    version: tuple[int, ...]
    slots: tuple[KeptSlot, ...]
    order: Order = BY_ITSELF


SiteCommand = (
    BeginSlotHandover
    | FollowSlots
    | BeginHandover
    | CancelHandover
    | HandOverSite
    | TakeTerm
    | ForceTerm
    | EndWait
    | NoteSettings
)
