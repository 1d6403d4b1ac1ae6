"""What the cluster state records about the replay of the archive."""

from appliance.cluster.values import Position
from appliance.frozen import frozen

SINCE_FORMAT = 5


@frozen
class ArchiveEnd:
    """What the archives have beyond the WAL of one member."""

    position: Position | None = None
    """the end of the last complete record; None: they have nothing more, as far as they can be read"""
    stanza: str = ""
    """the stanza that has it; empty for `postgresql.recovery_conf.restore_command`"""
    timeline: int = 0
    """the timeline whose history the member follows"""
    ancestors: tuple[Position, ...] = ()
    """where each ancestor of `timeline` ended, oldest first; empty if the cluster has recorded that timeline"""
    problems: tuple[str, ...] = ()
    """each archive that cannot be read, and archived WAL that cannot be reached"""
    furthest: Position | None = None
    """WAL is archived at least up to here, also behind a gap; None: no further than the member's own"""


@frozen
class ArchiveReplay:
    """The last replay. It runs while its election is the open one."""

    epoch: int
    """of the last appointment"""
    election: int
    member: str
    start: Position
    """the member's position before the replay"""
    operation: str = ""
    """the forced failover that it belongs to; empty after a quorum recovery, and in a site's promotion"""
    found: ArchiveEnd | None = None
    """None until the member has searched the archives"""
    finished: frozenset[str] = frozenset()
    """the members that need no further replay for this epoch and operation"""
    result: str = ""
