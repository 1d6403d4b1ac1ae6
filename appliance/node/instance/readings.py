"""The inputs of one observation: what the control loop knows, and what `Reader` has read from the host."""

from collections.abc import Mapping

from appliance.cluster.config import Policy
from appliance.cluster.state import ClusterState
from appliance.cluster.values import Member, Position
from appliance.frozen import frozen
from appliance.guard.client import GuardStatus, Postmaster
from appliance.ha.model.adoption import AdoptionSeen
from appliance.ha.model.backup.archiving import Archived
from appliance.ha.model.commit_wait import CommitWait
from appliance.ha.model.file_reload import FileReload
from appliance.ha.model.observation import (
    DirectorySeen,
    Drift,
    Durability,
    FailedStart,
    InstanceSeen,
    JobSeen,
    LeaseSeen,
    LostSeen,
    Notes,
    Pending,
    PostmasterSeen,
    WatchdogSeen,
)
from appliance.ha.model.pooling.session_module import SessionModuleSeen
from appliance.ha.model.reports import ReportSeen
from appliance.ha.model.upgrade import UpgradeSeen
from appliance.postgres.client.status_query import ServerStatus as Answer


@frozen
class Context:
    """What the control loop knows before anything is read."""

    me: Member
    state: ClusterState
    policy: Policy
    reports: Mapping[str, ReportSeen]
    guard: GuardStatus | None
    notes: Notes
    lease: LeaseSeen | None
    contact_s: float | None
    log_incarnation: int
    file_reload: FileReload
    now_s: float


@frozen
class ServerReading:
    """The control file, the postmaster and the status query, read in that order."""

    directory: DirectorySeen
    postmaster: Postmaster | None
    answer: Answer | None
    instance: InstanceSeen | None
    """from the answer alone, without the files in pg_wal"""
    refuses: bool = False
    """PostgreSQL accepts connections, but rejects the node's"""
    adopting: bool = False
    """it still runs with the settings of its earlier manager"""
    upgrade: UpgradeSeen | None = None


@frozen
class Details:
    """The smaller readings. A field without a note is the field of that name in `Observation`."""

    postmaster: PostmasterSeen | None
    job: JobSeen | None
    """its `seconds` count from its start, even if it has ended"""
    failed_start: FailedStart | None
    switch: Mapping[int, Position]
    told_upstream: str | None
    replay_still_s: float
    wall_time: str = ""
    replaced_kept_s: float | None = None
    """by the wall clock"""
    pages_staged: bool = False
    drift: tuple[Drift, ...] = ()
    fault: str = ""
    """a latent fault of the running PostgreSQL"""
    wrong_roles: tuple[str, ...] = ()
    watchdog: WatchdogSeen | None = None
    adoption: AdoptionSeen | None = None
    lost: LostSeen | None = None


@frozen
class Upkeep:
    """The results of the periodic checks. A field without a note is the field of that name in `Observation`."""

    durability: Durability | None
    unfit: str
    """what would make it unfit if it were a standby"""
    archived: Archived | None = None
    keeps_unarchived: bool = False
    commit_wait: CommitWait | None = None
    session_module: SessionModuleSeen | None = None
    weak_subscriptions: tuple[tuple[str, str], ...] = ()
    copy_bytes: int | None = None


@frozen
class SettingsReading:
    """How the settings of a PostgreSQL that has answered compare with the desired ones."""

    changed: bool
    pending: Mapping[str, Pending]
    config_version: int | None
