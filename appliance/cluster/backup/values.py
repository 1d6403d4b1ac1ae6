"""Backups, restores and drills in the cluster state. It holds neither the repository's location nor a secret.

All times are Unix times.
"""

from typing import Literal

from appliance.cluster.causes import Failure
from appliance.cluster.values import Position
from appliance.frozen import frozen, replace

SINCE_FORMAT = 2
SECOND_SUFFIX = "-repo2"
"""Ends the name of a stanza in the second repository."""
_RETIRED_KEPT = 10


@frozen
class Backup:
    label: str
    full: bool
    timeline: int
    start_lsn: int
    stop_lsn: int
    started_s: float
    finished_s: float
    size_bytes: int
    """of the restored files"""
    stored_bytes: int
    """what it added to the repository"""
    key: str = ""
    """names the request or due time that it was taken for"""
    abandoned: bool = False
    """it is not part of the listed history, which a restore or a failover has left before the backup's end"""


@frozen
class Window:
    """A range in which every moment can be restored: from the end of a backup to the last commit before a gap."""

    start_s: float
    end_s: float
    start_lsn: int
    end_lsn: int


@frozen
class Gap:
    """WAL of the cluster's history that the repository lacks."""

    start_lsn: int
    end_lsn: int


@frozen
class Catalog:
    """What a listing of the repository showed for the history of one timeline. Entries are oldest first."""

    timeline: int
    listed_s: float
    archived_lsn: int = 0
    """the end of the newest archived segment"""
    backups: tuple[Backup, ...] = ()
    """also those of abandoned timelines"""
    windows: tuple[Window, ...] = ()
    gaps: tuple[Gap, ...] = ()

    @property
    def open_gap(self) -> Gap | None:
        """A gap after the last window. No later moment can be restored until a new backup is taken."""
        return next((gap for gap in self.gaps if self.windows and gap.start_lsn >= self.windows[-1].end_lsn), None)

    @property
    def ends_at_tablespace(self) -> bool:
        """The archive goes on after the last window without a gap. Only a new tablespace ends a window that way."""
        return bool(self.windows) and self.open_gap is None and self.windows[-1].end_lsn < self.archived_lsn


@frozen
class Damage:
    """A backup or an archived segment that no recovery window relies on."""

    name: str
    """the backup's label, or the segment's name for the kind `wal`"""
    kind: Literal["pages", "files", "drill", "wal"]
    detail: str


@frozen
class Target:
    """The point that an operator wants to restore."""

    kind: Literal["latest", "time", "lsn", "name"] = "latest"
    unix_s: float = 0.0
    lsn: int = 0
    """replay stops before it; a time or a name gets one when it is found in the WAL"""
    name: str = ""
    timeline: int = 0
    """0: the cluster's current timeline, or the repository's newest one"""
    backup: str = ""
    """empty: the best one for this target"""


@frozen
class RestorePlan:
    """A target resolved against the repository. A restore reads nothing but this backup and this WAL."""

    stanza: str
    target: Target
    backup: Backup
    timeline: int
    history: tuple[Position, ...]
    """where each ancestor of `timeline` ended, oldest first"""
    end_lsn: int
    """the end of the window, at a segment boundary"""
    segment_bytes: int


@frozen
class Staged:
    """A restored data directory that is complete and on disk, beside the one in use (R19)."""

    incarnation: str
    end: Position
    """its shutdown checkpoint"""
    fork: Position
    """where its timeline left the restored history"""


@frozen
class Task:
    """The details of a backup, a drill, a restore, or a reinitialization from the repository."""

    member: str = ""
    """the member that does the work; empty for a backup that the current primary takes"""
    full: bool = False
    key: str = ""
    """identifies a backup across retries, so that it is taken once; for an expiry or a pin, the label"""
    due_s: float = 0.0
    """the scheduled time that it is started for; 0 if it is not scheduled"""
    plan: RestorePlan | None = None
    delta: bool = False
    """the member's data directory is given up, and its files are reused"""
    timeline: int = 0
    """the timeline that a restore continues on"""
    staged: Staged | None = None


@frozen
class Attempt:
    """The result of a backup or a drill."""

    ok: bool
    ended_s: float
    seconds: float
    """for a drill: how long the restore took, without the checks"""
    message: str
    size_bytes: int = 0


@frozen
class Selection:
    """The arguments of `backup find`, `open` and `extract`."""

    database: str = ""
    """empty: all"""
    tables: tuple[str, ...] = ()
    into: str = ""
    since_s: float = 0.0
    until_s: float = 0.0
    """0: the end of the archive"""
    least_rows: int = 0
    keep_s: float = 3600.0
    allow_damage: bool = False


@frozen
class OutputFile:
    name: str
    size_bytes: int
    sha256: str


@frozen
class Artifact:
    """An open copy, result files, or the database of an unfinished load. The first two exist only while listed."""

    operation: str
    kind: Literal["copy", "files", "database"]
    member: str = ""
    """empty for a database"""
    expires_s: float = 0.0
    files: tuple[OutputFile, ...] = ()
    plan: RestorePlan | None = None
    database: str = ""
    """the only one that a copy has; empty: all"""
    dsn: str = ""
    """of a copy, on its host"""


@frozen
class RetiredStanza:
    name: str
    since_s: float


@frozen
class Backups:
    stanza: str = ""
    """this cluster's part of the repository; a quorum recovery takes a new one"""
    catalog: Catalog | None = None
    """None until the stanza has been created and listed"""
    version: int = 0
    """counts the catalogs since backups were enabled, so that an older listing cannot replace a newer one"""
    full_due_s: float = 0.0
    backup_due_s: float = 0.0
    drill_due_s: float = 0.0
    """the last scheduled times for which a full backup, any backup and a drill were started"""
    last_backup: Attempt | None = None
    failures: int = 0
    """consecutive failed backups"""
    retry: Task | None = None
    """the backup that failed last, until it is started again"""
    last_drill: Attempt | None = None
    passed_drill: Attempt | None = None
    drill_failure: Failure | None = None
    """the cause, if the last drill failed with one; None before format 5"""
    restored_timeline: int = 0
    """the timeline of the last restore of the whole cluster; lower ones were written before it (R19)"""
    retired: tuple[RetiredStanza, ...] = ()
    """the stanzas of other major versions; a backup removes them once `backup.keep` has passed (R22)"""
    damage_allowed: bool = False
    """the last restore or bootstrap from a backup was requested with --allow-damage"""
    reached: str = ""
    """describes the data of the last restore"""
    damage: tuple[Damage, ...] = ()
    """as of the last listing; recorded from format 3 on"""
    pinned: tuple[str, ...] = ()
    """for display; an expiry reads the pins from the repository"""
    verify_due_s: float = 0.0
    last_verify: Attempt | None = None
    selection: Selection = Selection()
    """of the last find, open or extract"""
    artifacts: tuple[Artifact, ...] = ()
    second: "Backups | None" = None
    """the stanza, catalog, schedule and results of the second repository"""
    shared: bool = False
    """the linked site has used `stanza` too (R25)"""
    task_in_second: bool = False
    """the running task uses the second repository"""
    replaced_end: Position | None = None
    """the last record of the history that the last restore replaced, if the repository had all of it (R12a)"""
    repository_time_s: int = 0
    """the bootstrap from a backup reads a versioned repository as it was at this Unix time; 0: as it is now"""
    loss_allowed: bool = False
    """the last restore was accepted although the primary could not archive"""

    @property
    def open_copy(self) -> Artifact | None:
        return next((each for each in self.artifacts if each.kind == "copy"), None)

    @property
    def repositories(self) -> tuple["Backups", ...]:
        return (self,) if self.second is None else (self, self.second)

    def of(self, *, second: bool) -> "Backups":
        """Return one repository's part. That of a disabled second one is empty."""
        return (self.second or Backups()) if second else self

    def unlisted(self) -> "Backups":
        """Forget the catalogs, because the cluster's history has changed."""
        return replace(self, catalog=None, version=self.version + 1, second=self.second and self.second.unlisted())

    def retiring(self, stanza: str, now_s: float) -> "Backups":
        retired = (*self.retired, RetiredStanza(stanza, now_s))[-_RETIRED_KEPT:]
        return replace(self, retired=retired) if stanza else self
