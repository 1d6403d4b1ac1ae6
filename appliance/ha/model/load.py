"""What a member's sessions are doing, for display. No rule reads it, and it has no text that a client has chosen."""

from appliance.frozen import frozen
from appliance.ha.model.observation import Alert

WAITS = ("CPU", "I/O", "Lock", "Replication", "Idle in transaction", "Other")
CONNECTION_CODES = frozenset({"connections.full", "connections.high"})
UNCHECKED_CODE = "activity.unchecked"


@frozen
class Load:
    sessions: tuple[float, ...] = ()
    """the number of sessions in each of WAITS at the last sample; empty if all are 0"""
    alerts: tuple[Alert, ...] = ()
    blockers: tuple[str, ...] = ()
    """the first lines of the blocker trees"""
    holders: str = ""
    """who holds most connections; set while they are scarce"""
    lock_waiters: int = 0
    lock_wait_s: int = 0
    snapshot_age_s: int = 0
    prepared_age_s: int = 0
    sequence_used: float | None = None
    """the highest share of any sequence; None: not checked here"""
    blind_spots: tuple[Alert, ...] = ()
    """the settings that keep a finding from being checked, for `doctor`"""
    cores: int | None = None
    """of the host, within the node's CPU quota"""
    remembered: tuple[Alert, ...] = ()
    """on a standby, those of the primary's alerts whose cause outlives the primary"""
    unmatched_exemptions: tuple[str, ...] = ()
    """on the primary, the exempted objects that do not exist, each as its kind and its name"""
    notices: tuple[Alert, ...] = ()
    """these are advice, which changes no verdict"""
