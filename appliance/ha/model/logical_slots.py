"""What a node observes and reports about logical replication slots (R21)."""

from enum import StrEnum

from appliance.cluster.state import ClusterState
from appliance.cluster.values import Position
from appliance.frozen import frozen


class Readiness(StrEnum):
    """Whether a consumer could continue on a member's copy of a slot. The other values give the reason why not."""

    READY = "ready"
    UNPROVEN = "unproven"
    """PostgreSQL 14 and 15: vacuum may have removed catalog rows that the copy needs, and would not invalidate it"""
    INVALID = "invalid"
    FAILING = "failing"
    """the copy exists, but cannot be advanced or lacks its plugin"""
    REPLAYING = "replaying"
    """its files were placed, and it has not been advanced since"""
    COPYING = "copying"
    CONSUMER = "consumer"
    """it is copied once the consumer has confirmed the position of this member's seed slot"""
    RESTART = "restart"
    STRANDED = "stranded"
    """the primary lacks it, and cannot get it"""
    ERROR = "error"
    """it could not be copied"""


_USABLE = frozenset({Readiness.READY, Readiness.UNPROVEN, Readiness.FAILING, Readiness.REPLAYING})


@frozen
class CopySeen:
    """One member's copy of a kept slot."""

    id: str
    readiness: Readiness
    error: str = ""
    confirmed_lsn: int = 0
    """on the history of the report's timeline; 0 without a valid copy"""
    restart_lsn: int = 0
    catalog_xmin: int = 0
    read: bool = False
    """a consumer is using it"""
    two_phase: bool = False
    held_back: bool = False

    @property
    def exists(self) -> bool:
        return self.readiness in _USABLE


@frozen
class Pin:
    """The catalog_xmin that a standby's feedback has set on its physical slot."""

    slot: str
    catalog_xmin: int


@frozen
class LogicalReport:
    timeline: int
    copies: tuple[CopySeen, ...] = ()
    pins: tuple[Pin, ...] = ()
    seeds: tuple[str, ...] = ()
    """the databases in which it has a seed slot"""
    creating: bool = False
    """a slot is being created on this standby, which needs a record of running transactions from the primary"""

    def ready(self, state: ClusterState) -> frozenset[str]:
        """Return the names of the kept slots that are ready."""
        ids = {copy.id for copy in self.copies if copy.readiness is Readiness.READY}
        return frozenset(name for name, slot in state.logical_slots.kept.items() if slot.id in ids)


class Fetch(StrEnum):
    """The progress of fetching slot files for a stopped standby."""

    DUE = "due"
    RUNNING = "running"
    FETCHED = "fetched"


@frozen
class LogicalSeen:
    """The control loop's own observation. The slot service observes more, in its own thread."""

    holds_back: bool = False
    """this server is configured to send a commit to consumers only once synchronous standbys have it"""
    listed: frozenset[str] = frozenset()
    """the slots in the loaded synchronized_standby_slots"""
    present: frozenset[str] = frozenset()
    unflagged: frozenset[str] = frozenset()
    """the logical slots without PostgreSQL's `failover` flag, which are not held back"""
    unpinned: frozenset[str] = frozenset()
    """on a new primary: the physical slots that do not protect their members' copies from vacuum yet"""
    catalog_xmin: int = 0
    """what those copies need, as a 64-bit transaction ID"""
    prepared: bool = False
    """this server's slots have been prepared since its promotion"""
    skipped_to_lsn: int = 0
    """the end of the WAL that was left empty after this server's promotion; 0: none"""
    fetch: Fetch | None = None
    """None: there is nothing to fetch before the next start"""
    fetch_s: float = 0.0
    standby_decodes: bool = False
    """this PostgreSQL version serves consumers in recovery too"""
    undeclared: frozenset[str] = frozenset()
    """the slots that were created after their name was removed from `slots`"""
    new: frozenset[str] = frozenset()
    """the slots that are to be kept, but are not in the log yet"""


NO_LOGICAL = LogicalSeen()


@frozen
class Mark:
    """Identifies a local slot. It is stored in the slot's directory, so PostgreSQL removes it with the slot."""

    id: str
    number: int = 0
    """`KeptSlot.number`, once the log has the slot"""
    recovery: int = 0
    """the quorum recovery after which it got that number (R13a)"""
    placed: Position | None = None
    """the confirmed position in the files that were placed, until the first advance has worked"""
