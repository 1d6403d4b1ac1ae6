"""The generation of the cluster's data, and the progress of a major upgrade."""

from collections.abc import Mapping
from dataclasses import field
from enum import StrEnum

from appliance.cluster.backup.values import Backups
from appliance.cluster.values import Position, Timeline
from appliance.frozen import frozen

SINCE_FORMAT = 2
SLOT_PREFIX = "keep_current_"
"""Of the kept member's logical slots."""
OPEN_LIMIT_S = 30.0
"""After the switch: the time for a primary to start, and for its standbys to connect."""


@frozen
class Generation:
    """An upgrade or its rollback starts a generation. Timelines and WAL positions have meaning only within one."""

    number: int = 0
    major: int = 0
    """0 until the first upgrade begins"""
    start: Position | None = None
    """the shutdown checkpoint that pg_upgrade wrote"""
    subscribed: bool = False
    """a rollback has left subscriptions that must be dropped or disabled"""


class Stage(StrEnum):
    PREPARE = "prepare"
    STOP = "stop"
    CONVERT = "convert"
    CARRY = "carry"
    SWITCHED = "switched"
    """the new version starts behind a closed connection gate"""
    OPEN = "open"
    """clients may connect; statistics and extensions are being updated"""
    UNFINISHED = "unfinished"
    """the kept member waits for `--finish` or `--rollback`"""
    FINISH = "finish"
    ROLLBACK = "rollback"

    @property
    def frozen(self) -> bool:
        """Whether the primary stops or is stopped, and no other may be elected."""
        return self in {Stage.STOP, Stage.CONVERT, Stage.CARRY, Stage.ROLLBACK}


@frozen
class UpgradePlan:
    old_major: int
    new_major: int
    primary: str
    """empty in a standby site, which takes the converted catalogs of the primary site"""
    kept: str
    """the standby that stays on the old version; empty for none"""
    max_stop_s: float
    document: Mapping[str, object] = field(hash=False)
    """the cluster configuration for the new version"""
    update_extensions: bool = False
    subscribes: bool = False
    """a subscription writes as soon as the new version runs, whatever the connection gate does"""
    awaits_statistics: bool = False
    """clients wait for minimal statistics until `max_stop_s`, and not just briefly"""


@frozen
class Bundle:
    """Identifies the file from which standbys build their new data directories."""

    sha256: str
    size_bytes: int
    system_identifier: str
    checkpoint_lsn: int
    """of the new version, on timeline 1"""


@frozen
class Stopped:
    """A data directory that was shut down cleanly at this checkpoint."""

    incarnation: str
    checkpoint: Position


@frozen
class Built:
    """A data directory of the new version that is complete and on disk, beside its source."""

    member: str
    incarnation: str
    source: Stopped
    bundle: Bundle


@frozen
class Previous:
    """What a rollback restores."""

    system_identifier: str
    timelines: tuple[Timeline, ...]
    kept_incarnation: str
    """empty if there is no way back"""
    document: Mapping[str, object]
    backups: Backups


@frozen
class Current:
    """The kept member follows the new version by logical replication (R31)."""

    published: str = ""
    """while the publications exist: a digest of what they do not carry, such as the roles"""
    problem: str = ""
    """why a rollback can no longer be lossless; final"""
    running: bool = False
    """the kept member may run its private server"""
    catches_up: bool = False
    """a lossless rollback keeps clients away; this and the rest are of one attempt at a rollback"""
    verified_lsn: int = 0
    """the kept member has every commit up to here, and the sequences"""
    compared: str = ""
    audited: bool = False
    """the new version has stopped without a later write"""
    sealed: Stopped | None = None
    """the kept directory, ready to be promoted"""


@frozen
class Upgrade:
    number: int
    """counts the upgrades that began, so that a member can tell leftover files from a log that is behind"""
    plan: UpgradePlan
    operation: str
    """the last operation that worked on it"""
    epoch: int
    """the epoch in which it began; from the switch on, the first epoch of the new generation"""
    stage: Stage = Stage.PREPARE
    deadline_s: float = 0.0
    """the Unix time at which `max_stop_s` is used up; safety does not depend on it"""
    converted: Built | None = None
    previous: Previous | None = None
    """set by the switch"""
    opened: bool = False
    """the connection gate may have been open on the new version"""
    current: Current | None = None

    @property
    def diverged(self) -> bool:
        """Whether the kept member may have left the old primary's shutdown checkpoint."""
        return self.current is not None and self.opened

    @property
    def kept(self) -> str:
        """The member that is stopped on the old version while the others run the new one."""
        return self.plan.kept if self.previous is not None and self.stage is not Stage.FINISH else ""

    @property
    def gated(self) -> bool:
        return self.previous is not None and not self.opened

    @property
    def may_have_writes(self) -> bool:
        return self.opened or self.plan.subscribes
