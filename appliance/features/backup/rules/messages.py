"""Questions about the repository that one node asks another. Every answer is a `BackupAnswer`."""

from typing import Literal

from appliance.cluster.backup.values import Catalog, Damage, RestorePlan, Target
from appliance.cluster.citus.points import ConsistentPoint
from appliance.frozen import frozen

RESULT = "result"
DEPENDENTS = "dependents.sql"
"""The file of a find or an extract that the API offers."""


@frozen
class ProbeRepository:
    """One step of the test that all members use the same repository with the same passphrase."""

    token: str
    step: Literal["write", "read", "remove"]
    writer: str = ""
    """the member whose test file is read"""
    second: bool = False


@frozen
class FlushArchive:
    """Asks the primary to archive everything up to now."""

    relist: bool = False
    second: bool = False


@frozen
class ResolveTarget:
    """Asks a member whether it could restore this target."""

    stanza: str
    target: Target
    delta: bool = False
    database: str | None = None
    """for an open or an extract: the only one to restore, or empty for all"""
    moves_copy: bool = False
    finds_point: bool = False
    """only find the last consistent point of all Citus groups up to the target"""
    repository_time_s: int = 0


@frozen
class PlanExpiry:
    """Asks a member what `backup expire` would remove."""

    label: str
    pin: bool | None = None
    """ask about setting or removing the pin of that backup instead"""
    second: bool = False


@frozen
class FindStanza:
    """Asks a member whether its repository has the other site's stanza."""

    stanza: str


@frozen
class CheckNewDatabase:
    """Asks the primary whether a name is free."""

    name: str


@frozen
class AskOutput:
    """Asks for a piece of a result file. The answer is plain bytes."""

    operation: str
    name: str
    offset: int


@frozen
class ServeBackup:
    """Asks the primary to run a pgBackRest server for the backup that the sender takes."""

    operation: str


@frozen
class Server:
    """How a standby's pgBackRest reaches the primary's."""

    host: str
    port: int
    certificate: str
    """self-signed, and used for this one backup; PEM"""
    config_file: str
    data_dir: str
    socket_dir: str
    postgres_port: int


@frozen
class BackupAnswer:
    problem: str = ""
    code: str = ""
    """the reason code of `problem`"""
    detail: str = ""
    catalog: Catalog | None = None
    plan: RestorePlan | None = None
    server: Server | None = None
    reached: str = ""
    """describes where `plan` ends"""
    damage: tuple[Damage, ...] = ()
    """in `catalog`, or of the backup of `plan`"""
    stored_config: str = ""
    has_second: bool = False
    point: ConsistentPoint | None = None


BackupQuestion = (
    CheckNewDatabase
    | FindStanza
    | AskOutput
    | ProbeRepository
    | FlushArchive
    | ResolveTarget
    | ServeBackup
    | PlanExpiry
)
