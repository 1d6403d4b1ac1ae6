"""A node's observation of itself. All values are frozen, and times are durations rather than instants.

`None` means unknown, never "no": the answer did not arrive in time.
"""

from collections.abc import Mapping
from dataclasses import field

from appliance.cluster import old_texts
from appliance.cluster.causes import Failure
from appliance.cluster.values import Member, Position
from appliance.frozen import frozen
from appliance.ha.model.activity import Activity, StopEstimate, Work
from appliance.ha.model.adoption import AdoptionSeen
from appliance.ha.model.backup.archiving import Archived
from appliance.ha.model.commit_wait import CommitWait
from appliance.ha.model.disk.directory_kind import DirectoryKind
from appliance.ha.model.disk.rebuild import RebuildSeen, Way
from appliance.ha.model.file_reload import FileReload
from appliance.ha.model.health import Health
from appliance.ha.model.linked.links import UNLINKED, Linked
from appliance.ha.model.linked.source import NO_SOURCE, SourceSeen
from appliance.ha.model.logical_slots import NO_LOGICAL, LogicalSeen
from appliance.ha.model.pooling.session_module import SessionModuleSeen
from appliance.ha.model.remedies import Attempts, Remedy
from appliance.ha.model.upgrade import UpgradeSeen

ARCHIVE = "the archive of timeline "
"""Followed by the timeline number, this takes the place of an upstream address."""


@frozen
class DirectorySeen:
    """The data directory on disk, whether or not a postmaster runs in it."""

    kind: DirectoryKind
    system_identifier: str = ""
    timeline: int = 0
    """of the last checkpoint"""
    shut_down: bool = False
    """shut down cleanly, as a primary (then `checkpoint_lsn` ends its WAL) or in recovery"""
    was_primary: bool = False
    """the control file was last written by a primary"""
    checkpoint_lsn: int = 0
    min_recovery_lsn: int = 0
    """on a standby or a copy that is not consistent yet: its data pages may need WAL up to here"""
    wal_end_lsn: int | None = None
    """on a standby that has been unresponsive for SILENT_LIMIT_S: its WAL ends here or just before; otherwise None"""
    standby_signal: bool = False
    """it starts, or runs, as a standby"""
    incarnation: str = ""
    recovery: int = 0
    """the number of the quorum recovery after which it was written (R13a)"""
    laid_aside: str = ""
    """the data directory ID that it had when this node's notes.json was lost"""
    problem: str = ""
    """why it cannot be used: another major version, unreadable"""
    half_rewound: bool = False
    """a rewind started and did not succeed, so a clone is needed"""
    stray_pid: int = 0
    """a postmaster that runs in it without a guard and so cannot be fenced (R4); 0 for none"""
    reverted: bool = False
    """its WAL ends before the position that the log records for this incarnation (R13b)"""
    consistent: bool = True
    """its WAL reaches `min_recovery_lsn`; checked only while PostgreSQL answers no SQL"""
    last_record: Position | None = None
    """with `wal_end_lsn`: the end of the last complete record on the newest timeline that has WAL files"""
    histories: frozenset[int] = frozenset()
    """with `last_record`: the later timelines for which it has a real history file"""


@frozen
class SenderSeen:
    """A walsender of this PostgreSQL that serves a member."""

    member: str
    flushed_lsn: int
    """the position that the member has reported as flushed"""
    streaming: bool
    """it has caught up once"""
    pid: int = 0


@frozen
class ForeignSender:
    """A walsender of the primary that uses a member's name or slot without serving that member (R7b)."""

    pid: int
    description: str
    terminate: bool
    """PostgreSQL counts it as a synchronous standby or it holds a member's slot, and an attempt is due"""
    lasting: bool
    """it is not just a member whose name is changing"""
    counts_as: str = ""
    """the member that PostgreSQL mistakes it for"""


@frozen
class Durability:
    """What a running PostgreSQL reports about the durability of its commits (R7b)."""

    waits: bool = False
    """it has loaded a non-empty synchronous set that the appliance wrote"""
    problem: str = ""
    """a server-wide setting in force that defeats it, such as `fsync = off`"""
    exceptions: tuple[str, ...] = ()
    """roles, databases and subscriptions whose commits do not wait for a standby's disk"""
    impersonated: frozenset[str] = frozenset()
    """members under whose name another client keeps connecting"""
    blocked: bool = False
    """its commits get no confirmation"""


@frozen
class Alert:
    """A problem of one node, which `status` shows as a finding."""

    code: str
    message: str
    """without numbers that keep changing: a changed report wakes every member"""
    hint: str
    critical: bool = False
    terminate: tuple[int, int] | None = None
    """the process ID and the transaction's start, only if the hint advises terminating that session"""
    subject: str = ""
    """the name of its object, if `status` or the next primary needs it"""


@frozen
class SyncProgress:
    """The progress of finalizing the newest synchronous set (R8). It starts over when the node process restarts."""

    version: int = 0
    """a new connection has shown that this version is loaded"""
    walsenders: frozenset[int] = frozenset()
    """the pids of the walsenders that were running then; later ones started with the new set"""
    waits: bool | None = None
    """whether a commit after that was seen to wait for a standby; null: unknown"""
    first_lsn: int | None = None
    """the end of WAL written after that"""
    second_lsn: int | None = None
    """the end of WAL when every walsender had acknowledged `first_lsn`"""


NO_PROGRESS = SyncProgress()


@frozen
class Pending:
    """A parameter whose new value takes effect after a restart."""

    old_value: str
    new_value: str


@frozen
class InstanceSeen:
    """The result of one status query to the running PostgreSQL."""

    in_recovery: bool
    timeline: int
    lsn: int
    """primary: flushed; standby: the later of received and replayed"""
    received_lsn: int
    replayed_lsn: int
    receiver_running: bool
    upstream: str
    """host:port in primary_conninfo, or ARCHIVE with a timeline; empty for none"""
    checkpoint_timeline: int
    slots: frozenset[str] = frozenset()
    streaming: bool = False
    moving: bool = False
    """a standby that had a receiver or an upstream at the previous poll, or did not respond. A poll takes time, so
    these positions may have been read before the receiver's last reply to its primary"""
    replay_waits: bool = True
    """recovery waits for more WAL: all that is on this disk has been replayed"""
    pending: Mapping[str, Pending] = field(default_factory=dict)
    """parameters that wait for a restart"""
    config_version: int | None = None
    """see `Report.config_version`"""
    redo_lsn: int = 0
    """where recovery from the last checkpoint or restartpoint would start"""
    active_slots: frozenset[str] = frozenset()
    """slots in use, including logical ones"""
    idle_slots: frozenset[str] = frozenset()
    """physical slots that are not in use"""
    lost_slots: frozenset[str] = frozenset()
    """idle slots whose WAL is gone: PostgreSQL 18 refuses a standby that names one"""
    slot_wal: Mapping[str, int] = field(default_factory=dict)
    """the bytes of WAL that each slot retains, including slots of other clients"""
    doomed_slots: frozenset[str] = frozenset()
    """slots of any client, in use or not, that exceed the size limit; the next checkpoint invalidates them"""
    oldest_lsn: int = 0
    """on a primary with an idle slot: the start of the WAL on its disk; 0: not checked"""
    senders: tuple[SenderSeen, ...] = ()
    sync_version: int = 0
    """the version of the loaded synchronous set; 0: this server is not meant to be primary"""
    refuses_writes: bool = False
    """new transactions default to read-only because the disk is almost full"""
    holds_clients: bool = False
    """the Citus databases reject clients (R30)"""
    admits: bool = True
    """the loaded configuration has an open connection gate (R5a)"""
    applications: bool = False
    """the gate is closed, but earlier client sessions still exist"""
    too_small: tuple[str, ...] = ()
    """on a standby whose replay PostgreSQL has paused: the parameters that are higher on the primary"""
    conf_load_time: str = ""
    """when it last loaded its configuration files"""
    other_source: bool = False
    """it has a WAL source other than a member: an archive, or an address that belongs to no member"""
    silent_s: float = 0.0
    """on a standby: the time since it last streamed, or since its upstream changed if that was later"""
    histories: frozenset[int] = frozenset()
    """on a standby that has not streamed for SILENT_LIMIT_S: the timelines above its own for which it has a real
    history file, not a placeholder"""
    receiver_pid: int = 0
    received_whole: bool = False
    """a standby without an upstream: `lsn` is the end of the last complete record on disk, and replay is behind it"""

    @property
    def detached(self) -> bool:
        """Whether it is a standby that can receive no more WAL, by this observation and the one before (R6)."""
        return self.in_recovery and not (self.receiver_running or self.upstream or self.other_source or self.moving)

    @property
    def replayed_all(self) -> bool:
        return self.replay_waits and self.replayed_lsn >= self.received_lsn

    @property
    def restoring(self) -> bool:
        """Whether the node has configured it to restore WAL from the archive."""
        return self.in_recovery and self.upstream.startswith(ARCHIVE)

    @property
    def gets_wal(self) -> bool:
        """Whether it writes WAL, streams it from a member, or restores it from the archive."""
        return not self.in_recovery or self.streaming or self.restoring


@frozen
class Backlog:
    """WAL that waits for one step, such as its replay."""

    waited_s: float = 0.0
    """for how long this node has known of the oldest such WAL"""
    bytes_per_s: int = 0
    """the step's recent rate while it had work"""


@frozen
class Lag:
    """How far a standby is behind, measured on its own clock."""

    receive: Backlog
    replay: Backlog
    receive_s: float | None = 0.0
    """the age of the oldest WAL that it has not received; None: unknown"""
    replay_s: float | None = 0.0
    """the age of the oldest WAL that it has not replayed, whether received or not"""
    replayed_all: bool = False
    """it has replayed every complete record that it has received"""
    delay_s: float = 0.0
    """its recovery_min_apply_delay"""
    delaying: bool = False
    """replay waits for that delay"""
    blocker: str = ""
    """the session or the pause that replay waits for"""
    stale_s: float | None = None
    """how old a commit may be that it does not show; unlike `replay_s`, this grows while the primary is unreachable"""


@frozen
class Drift:
    """A local change on one member, made in a file or with ALTER SYSTEM. It does not carry over in a failover."""

    file: str
    name: str
    """the parameter; empty for the whole file"""
    value: str
    """the value, without anything that looks like a secret"""
    effective: bool
    """false if another setting overrides it, or PostgreSQL does not read this file"""


@frozen
class PostmasterSeen:
    age_s: float
    started: str = ""
    """the start time that PostgreSQL reports (RFC 3339), which identifies the instance that a restart replaces; empty:
    it has not responded yet"""
    dead: bool = False
    """all of its processes were killed, but one is stuck in the kernel; nothing can start until that is gone"""
    outdated: bool = False
    """a package update has replaced its executable, so it may be unable to load the installed libraries"""


@frozen
class FailedStart:
    """PostgreSQL exited with an error, or could not be started."""

    seconds: float
    """since it exited"""
    in_a_row: int
    error: str
    """the reason, in PostgreSQL's own words if available; empty if its log has none"""
    crashed: bool = False
    """it had responded before it exited"""
    record_lsn: int = 0
    """the WAL record that recovery could not apply; 0 if the log names none"""
    in_recovery: bool = False
    """the startup process has failed, or the postmaster keeps exiting and its log does not say why"""


@frozen
class FailedCheckpoint:
    """The failure of the last checkpoint that this node requested."""

    seconds: float
    """since it failed"""
    error: str


@frozen
class NotPromoted:
    """The operator's pre_promote script refused the promotion in this epoch."""

    epoch: int
    seconds: float
    """since then"""
    error: str


@frozen
class FailedSlots:
    """The failure of the last attempt to create slots for members."""

    seconds: float
    """since then"""
    error: str


@frozen
class JobSeen:
    """A long-running job in a child process: initialise, clone, rewind or discard."""

    kind: str
    running: bool
    failed: bool
    seconds: float
    """since it started, or since it finished if it is no longer running"""
    took_s: float = 0.0
    """from start to finish, or until now"""
    phase: str = ""
    done_bytes: int | None = None
    total_bytes: int | None = None
    error: str = ""
    earlier_error: str = ""
    """why the job before it failed; empty when it did not"""
    needs_clone: bool = False
    source_away: bool = False
    """it failed because its source did not respond"""
    note: str = ""
    """what it kept, or could not verify"""
    earlier_s: float = 0.0
    """the part of `seconds` before `done_bytes` began to count"""
    cause: Failure | None = None
    asks: bool = False
    """its trial has passed, and it waits for the permission to give up the data directory (R12a)"""


@frozen
class PlaceSeen:
    """The probe's result for a directory that PostgreSQL writes to."""

    stalled_s: float = 0.0
    """for how long a write has waited while the disk made no progress; 0: the last one succeeded, or none is tried"""
    error: str = ""
    """the error of the last finished write"""
    free_bytes: int | None = None
    """the space available to PostgreSQL's user; None: unknown"""
    total_bytes: int | None = None
    free_inodes: int | None = None
    """None: there are plenty, or the file system has no fixed number"""
    path: str = ""
    exhausted: bool = False
    """a new file found no space, inode or quota"""
    queued_s: float = 0.0
    """for how long that write had waited before, behind others that the disk completed"""
    burst_bytes_per_s: int = 0
    """how fast free space has fallen in the last seconds"""
    fill_bytes_per_s: int = 0
    """how fast it has fallen throughout the last minute"""
    recent_s: float = 0.0
    """the wait of the last slow write, for some seconds after it has ended"""
    compresses: bool = False
    """files may take less space than their size"""

    @property
    def waited_s(self) -> float:
        """For how long the current write has waited, whether the disk is busy or hung."""
        return self.stalled_s + self.queued_s


@frozen
class FailedLogins:
    seconds: float
    """from the first failure to the last one, without a success in between"""
    error: str
    needs_restart: bool = False
    """the server has lost shared memory, for example to systemd's RemoveIPC"""
    never_worked: bool = False
    """no login to this postmaster is known to have succeeded"""


@frozen
class StorageSeen:
    """The state of this node's disks, and whether its postmaster accepts connections."""

    data: PlaceSeen
    wal: PlaceSeen | None = None
    """None: in the file system of the data directory"""
    door_stalled_s: float = 0.0
    """since the start of the oldest connection attempt that the postmaster has not accepted"""
    unwatched: str = ""
    """why the storage is not being monitored at present"""
    other: PlaceSeen | None = None
    """the directory in which a new file hangs or fails; otherwise the fullest tablespace on another file system"""
    logins: FailedLogins | None = None
    state: PlaceSeen | None = None
    """the node's state directory; None: in the file system of the data directory"""
    journal: PlaceSeen | None = None
    """the directory of the Raft journal; None: in the file system of the state directory"""


@frozen
class Notes:
    """The local state that must survive a restart. It is stored in notes.json, outside the data directory."""

    epoch: int = 0
    """the highest epoch whose election result it has acted on (R5)"""
    pledge: int = 0
    """the highest election that it has pledged to (R6)"""
    fenced_epoch: int = 0
    """the highest epoch that it was fenced in or released; it never resumes that epoch (R4)"""
    needs_clone: bool = False
    """a rewind failed or left the directory unusable, or the WAL that it needs is gone (R15)"""
    rewinds_failed: int = 0
    """consecutive failures that did not modify the directory"""
    recovery: int = 0
    """the quorum recovery that this state belongs to (R13a); state from another one is not trusted"""
    sync_version: int = 0
    """the highest synchronous set version that it let PostgreSQL load; a lower one is never loaded again (R8, T8)"""
    promised_epoch: int = 0
    """the highest epoch whose primary it has promised not to vote (R16)"""
    promised_s: float = 0.0
    """how long that promise lasts, from the last promise or from the start of the node process if that was later"""
    unguarded_epoch: int = 0
    """the epoch in which its primary runs without a deadline (R17). The log records this too, but a node process that
    has just started may not have read it"""
    clone_optional: bool = False
    """only an operator's request has caused `needs_clone`, so the directory is still usable (R12)"""
    damaged_sources: tuple[str, ...] = ()
    """the servers whose base backups had damaged pages in this rebuild, the latest last"""
    damage: str = ""
    """the error of that last base backup"""
    way: Way = Way.NONE
    """how the member is coming back"""
    way_reason: str = ""
    lacks_space: str = ""
    """why a base backup of this rebuild did not fit"""
    restores_failed: int = 0
    """the failed attempts of this rebuild to restore a backup"""
    damage_cause: Failure | None = None
    """the cause of `damage`; never set before 0.5.0, so rules read `copy_failure`"""

    @property
    def copy_failure(self) -> Failure | None:
        return self.damage_cause or old_texts.job_failure(self.damage)


@frozen
class WatchdogSeen:
    """The watchdog device, which resets the host if the guard cannot stop PostgreSQL in time."""

    device: str
    required: bool
    """the node cannot become primary without it"""
    armed_s: int | None = None
    """the device's timeout; null if it is not armed"""
    problem: str = ""
    """why it could not be armed or is not being fed; empty if no problem is known"""

    @property
    def keeps_from_promotion(self) -> bool:
        return self.required and bool(self.problem)


@frozen
class LeaseSeen:
    epoch: int
    left_s: float
    adopted: bool = False
    """taken over from an earlier node process, and not renewed since"""
    reads_too_long: bool = False
    """the guard may still have a read lease that only an earlier synchronous set allowed (R9a)"""


@frozen
class LostSeen:
    """A data directory with WAL that an automatic failover gave up. It is kept until `appliance lost drop` (R23)."""

    operation: str
    path: str
    fork: Position
    """the last position that the cluster kept"""
    end: Position | None
    """the end of its WAL; None: unreadable"""


@frozen
class Observation:
    me: Member
    """this node as it announces itself"""
    directory: DirectorySeen
    notes: Notes
    lease: LeaseSeen | None
    postmaster: PostmasterSeen | None
    """as reported by the guard"""
    instance: InstanceSeen | None
    """None: not running, starting, or no answer in time"""
    job: JobSeen | None = None
    failed_start: FailedStart | None = None
    """the last start, when it failed"""
    answer_age_s: float = 0.0
    """since PostgreSQL last answered or ended a planned stop, the node process started, or the cluster was created"""
    stopping_s: float | None = None
    """since a stop was signalled; None if none is in progress"""
    drained_s: float = 0.0
    """for how long pooled clients had waited before that signal"""
    activity: Activity | None = None
    """None: PostgreSQL has no such work"""
    stop_estimate: StopEstimate | None = None
    """None: nothing has been measured"""
    killed_s: float | None = None
    """since the stop in progress became an immediate shutdown or a kill"""
    killed: str = ""
    """see `Report.killed`"""
    killed_in: Work | None = None
    """the work that this kill cut short"""
    end_holders: frozenset[str] = frozenset()
    """the standbys that have received this stopping primary's shutdown checkpoint"""
    caught_up: frozenset[str] = frozenset()
    """the streaming standbys that have all WAL which this stopping primary is known to have flushed"""
    vote_awaited: bool = False
    """another member, which seems to have all of this standby's WAL, is ready to win the open election"""
    shut_down_s: float | None = None
    """since the control file showed all WAL as written, while the postmaster only waits for others to receive it"""
    promoting_s: float | None = None
    """since a promotion was signalled"""
    role_changed_s: float | None = None
    """since PostgreSQL started or stopped running as a primary; None: not while this node process was running"""
    wall_time: str = ""
    """RFC 3339; recorded in commands for display, and not read by any rule"""
    contact_s: float | None = None
    """age of the last proof of contact with a quorum; None: none yet"""
    removed: bool = False
    """the other members have refused this host as removed or replaced, and no quorum has accepted it since"""
    guarded: bool | None = True
    """the guard holds a deadline; None: the guard does not respond"""
    switch: Mapping[int, Position] = field(default_factory=dict)
    """from a new primary's history file: for its timeline and each earlier one, where the parent timeline ended"""
    checkpointing: bool = False
    checkpointed_operation: str = ""
    """the operation for which the checkpoint before the shutdown has finished"""
    checkpointed_s: float = 0.0
    """since the last requested checkpoint ended"""
    failed_checkpoint: FailedCheckpoint | None = None
    """the last one, when it failed"""
    failed_slots: FailedSlots | None = None
    """None: the last attempt succeeded"""
    replaced_kept_s: float | None = None
    """how long the directory that a clone replaced has been kept; None: there is none (R12)"""
    told_upstream: str | None = None
    """the upstream host:port last configured in PostgreSQL, empty for none; None: not set by this node process"""
    settings_changed: bool = False
    """the rendered configuration differs from the files that PostgreSQL reads"""
    sync_names_changed: bool = False
    """a primary has loaded another synchronous_standby_names than it needs; checked only while a disk is busy"""
    source_oldest_lsn: int = 0
    """the start of the primary's WAL, according to its report; 0: not reported"""
    sync: SyncProgress = NO_PROGRESS
    admitted: bool = True
    """whether the connection gate was open when PostgreSQL last responded"""
    opened_lsn: int | None = None
    """the end of WAL when this postmaster was first observed as a primary. All commits that did not wait for a standby
    lie before it (R5a). None: it is not a primary"""
    log_incarnation: int = 0
    """the Raft cluster generation of this node; the state must contain the recovery with this number (R13a)"""
    electing_s: float = 0.0
    """how long this node process has seen an open election without interruption"""
    watchdog: WatchdogSeen | None = None
    """None: no watchdog is configured"""
    storage: StorageSeen | None = None
    """None: not known yet, or a witness"""
    unseen_s: float = 0.0
    """how long the running PostgreSQL has not responded to this node, even if it serves other clients"""
    replay_still_s: float = 0.0
    """for how long the startup process has used no CPU time; watched only without SQL and before a promotion"""
    trouble: str = ""
    """a problem of PostgreSQL that persists although it is running"""
    wrong_roles: tuple[str, ...] = ()
    """on a primary: the appliance's roles that its standbys could not connect as"""
    away: Mapping[str, float] = field(default_factory=dict)
    """the members that have been unreachable for at least AWAY_S, and for how many seconds"""
    not_promoted: NotPromoted | None = None
    """None: the last promotion was not refused"""
    relay: str = ""
    """the standby to stream from instead of the primary; empty: the primary"""
    pages_staged: bool = False
    """a repair has stored pages for the stopped server (R29)"""
    donor: str = ""
    """the standby to copy a new data directory from instead of the primary; empty: the primary"""
    slots_there: Mapping[str, int] = field(default_factory=dict)
    """the oldest WAL position that each slot must retain, according to the reports of the primary and its owner"""
    drift: tuple[Drift, ...] = ()
    successors: frozenset[str] = frozenset()
    """the members that could take over from this node as primary now, by their reports"""
    promised_left_s: float = 0.0
    """the remaining time of its failsafe promise, during which this node does not vote (R16)"""
    vouched_by: frozenset[str] | None = None
    """the members whose promises last extended this node's lease (R16); None: the Raft leader renewed it"""
    told_admits: bool | None = None
    """whether PostgreSQL was last started or reloaded with an open gate; None: not by this node process"""
    started_detached: bool = False
    """this node process started the running standby without an upstream, and has given it none since (R6)"""
    wal_end: Position | None = None
    """the end of WAL, read from the files of a standby that can receive no more; None: not read, or not needed"""
    foreign_senders: tuple[ForeignSender, ...] = ()
    durability: Durability | None = None
    """None: not verified"""
    weak_subscriptions: tuple[tuple[str, str], ...] = ()
    """database and name of each subscription that commits asynchronously, when an attempt to change it is due"""
    pinned_slots: frozenset[str] = frozenset()
    """idle physical slots whose xmin is due to be cleared"""
    recent_crashes: int = 0
    """the number of primary crashes in the last minute"""
    unfit: str = ""
    """why this standby might not be able to vote, or to keep what it confirms"""
    archived: Archived | None = None
    """None: archiving is off, or nothing is known"""
    keeps_unarchived: bool = False
    """archive_mode is `on`, so only a primary archives"""
    commit_wait: CommitWait | None = None
    session_module: SessionModuleSeen | None = None
    file_reload: FileReload | None = None
    copy_bytes: int | None = None
    """the space that a new copy of the data directory needs; None: unknown"""
    alerts: tuple[Alert, ...] = ()
    """problems found outside the rules: configuration files, the archive and the layout of the data directory"""
    adoption: AdoptionSeen | None = None
    """None: this member takes no part in an adoption"""
    logical: LogicalSeen = NO_LOGICAL
    upgrade: UpgradeSeen | None = None
    """None: this member has no files of a major upgrade"""
    lost: LostSeen | None = None
    source: SourceSeen = NO_SOURCE
    linked: Linked = UNLINKED
    lag: Lag | None = None
    unarchived: Backlog | None = None
    health: Health | None = None
    dead_rows: Mapping[str, int] = field(default_factory=dict, hash=False)
    """by database, for the metrics only"""
    rebuild: RebuildSeen | None = None
    fetch_idle_s: float = 0.0
    """for how long a standby that fetches missing WAL from the archive has not advanced"""
    ineffective: Mapping[Remedy, Attempts] = field(default_factory=dict)
    """the remedies that have succeeded, and have shown no effect so far"""
