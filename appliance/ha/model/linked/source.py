"""What a member of a standby cluster knows about the source (R24)."""

from appliance.cluster.standby.commands import AdoptHistory
from appliance.cluster.values import Position
from appliance.frozen import frozen

ACCEPT_LOSS = "correct that, or accept the loss with `appliance promote-cluster --allow-data-loss`"


@frozen
class SourceReport:
    """The standby leader's part of its report."""

    address: str = ""
    """the host:port that it streams from, or is about to; empty if there is none"""
    writable: bool | None = None
    """that server is a primary; None: unknown"""
    current: bool = False
    """the source has just shown the timeline history that the cluster has"""
    drained: bool = False
    """in a promotion: it has reached the end of the source's WAL"""
    archive_delivers: bool | None = None
    """the archive can be read from the replay position on; None: unknown"""
    missing: str = ""
    """why the source may have WAL that cannot be fetched"""
    stalled: bool = False
    """in a promotion: it has all that can be fetched, so only a repair or an accepted loss helps"""
    owed: Position | None = None
    """while it does not stream: a position that the source has shown, and that it has not reached"""
    refusal: str = ""
    """how the source refused the last connection that reached it"""


@frozen
class SourceSeen:
    report: SourceReport | None = None
    """None: this member is not the standby leader"""
    lag_bytes: int | None = None
    adopt: AdoptHistory | None = None
    """the source's history, if the cluster state lacks it"""
    wal_removed: bool = False
    """the source no longer has the WAL that this member needs next"""
    may_copy: bool = False
    """this member's upstream, the source or the standby leader, is known to be on the cluster's timeline"""
    may_rewind: bool = True
    astray: bool = False
    """PostgreSQL waits for a timeline that the source does not have, as after a manual promotion of its upstream"""
    lsn: int = 0
    """the end of the source's WAL at the last survey; 0: unknown"""


NO_SOURCE = SourceSeen()
