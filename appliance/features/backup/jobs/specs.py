"""What a job is asked to do. The repository's secrets are only in the generated pgBackRest configuration."""

import hashlib
import json
import re
from collections.abc import Mapping
from pathlib import Path
from typing import ClassVar, get_args

from appliance.cluster.backup.values import (
    SECOND_SUFFIX,
    Catalog,
    Damage,
    OutputFile,
    RestorePlan,
    Selection,
    Staged,
    Target,
)
from appliance.cluster.citus.points import ConsistentPoint
from appliance.cluster.json_values import from_json, to_json
from appliance.cluster.values import Position
from appliance.features.backup.rules.messages import Server
from appliance.frozen import frozen
from appliance.postgres.datadir.directory import beside
from appliance.postgres.datadir.incarnation import Incarnation

RESULT_FILE = "result.json"
_SOCKET_DIRECTORY = re.compile(r"[\w/.-]{1,90}", re.ASCII)


@frozen
class Site:
    """The programs and directories of this host."""

    CONFIG_FILE: ClassVar[str] = "pgbackrest.conf"
    SECOND_CONFIG_FILE: ClassVar[str] = "pgbackrest-second.conf"

    program: str
    directory: str
    bin_dir: str
    data_dir: str
    wal_dir: str
    socket_dir: str
    port: int
    prepared_transactions: int = 0
    has_second: bool = False
    repository_time_s: int = 0
    """read a versioned repository as it was at this Unix time; 0: as it is now"""

    @property
    def config_file(self) -> Path:
        return Path(self.directory) / self.CONFIG_FILE

    def config_of(self, stanza: str) -> Path:
        """A host with one repository finds every stanza there, as after the loss of the first one."""
        second = self.has_second and stanza.endswith(SECOND_SUFFIX)
        return Path(self.directory) / self.SECOND_CONFIG_FILE if second else self.config_file

    @property
    def copy_socket_dir(self) -> str:
        """For the servers of restored copies. Several clusters may share `socket_dir`."""
        return self.directory if _SOCKET_DIRECTORY.fullmatch(self.directory) else self.socket_dir

    @property
    def open_dir(self) -> Path:
        return beside(Path(self.data_dir), "open")

    @property
    def open_work_dir(self) -> Path:
        return Path(self.directory) / "open"

    @property
    def outputs_dir(self) -> Path:
        return beside(Path(self.data_dir), "outputs")

    def output_dir(self, operation: str) -> Path:
        return self.outputs_dir / plain_name(operation)

    @property
    def restored_dir(self) -> Path:
        """Where a restore of the whole cluster waits for its installation (R19)."""
        return beside(Path(self.data_dir), "restored")

    @property
    def drill_dir(self) -> Path:
        """Holds the temporary copy of a drill or an extract."""
        return beside(Path(self.data_dir), "drill")


def plain_name(operation: str) -> str:
    """Return a name for files and databases. Clients choose the IDs of operations."""
    return hashlib.sha256(operation.encode()).hexdigest()[:16]


@frozen
class Listing:
    """Which history to list, and what is already known about it."""

    stanza: str
    timeline: int = 0
    """0: the newest one in the repository"""
    forks: tuple[Position, ...] | None = None
    """the history of `timeline` by the cluster state, for as long as its file is not archived"""
    settled_lsn: int | None = None
    """the primary will not archive any more WAL before this position"""
    known: Catalog | None = None
    highest_timeline: int = 0
    """that this site has assigned, if another site may write to the stanza"""
    turn: int | None = None
    """selects the part of `known` that is listed again; None for all of it"""
    damaged: tuple[str, ...] | None = None
    """the names with known damage; None to list the files of every backup again"""


@frozen
class ListRepository:
    listing: Listing
    create: bool = False
    """create the stanza if it does not exist"""
    verify_s: float = 0.0
    """check the content of the files for this long"""


@frozen
class Resolve:
    listing: Listing
    target: Target
    delta: bool
    database: str | None = None
    """for an open or an extract: the only one to restore, or empty for all"""
    moves_copy: bool = False
    finds_point: bool = False


@frozen
class TakeBackup:
    listing: Listing
    key: str
    full: bool
    keep_days: int
    server: Server | None = None
    """the primary, if this host is a standby"""
    client: tuple[str, ...] = ()
    """this member's certificate and key, for `server`"""
    expired_stanzas: tuple[str, ...] = ()
    document: Mapping[str, object] | None = None
    """the cluster configuration"""
    holds_expiry: bool = False
    boot_unix_s: float | None = None
    """as in `Expire`"""


@frozen
class Expire:
    listing: Listing
    keep_days: int
    stanzas: tuple[str, ...] = ()
    """those that were retired more than `keep_days` ago"""
    label: str = ""
    """remove this backup instead of the outdated ones"""
    dry_run: bool = False
    held: bool = False
    """nothing expires by age, because only a backup may have a sound version of some page (R29)"""
    boot_unix_s: float | None = None
    """when this host booted, by the clocks of most members; 0 if that is unknown, and None to use this host's clock"""


@frozen
class Pin:
    expiry: Expire
    """names the backup"""
    pinned: bool


@frozen
class Verify:
    listing: Listing


@frozen
class Serve:
    """Run a pgBackRest server that accepts one member."""

    stanza: str
    member: str
    listen: str
    port: int
    ca_file: str
    certificate_file: str
    key_file: str


@frozen
class Drill:
    listing: Listing


@frozen
class Stage:
    """Restore beside the data directory, onto a new timeline."""

    operation: str
    plan: RestorePlan
    timeline: int
    incarnation: Incarnation
    delta: bool
    allow_damage: bool = False


@frozen
class Install:
    incarnation: str


@frozen
class CleanUp:
    """Remove what restores and drills have left beside the data directory."""


@frozen
class CreateStandby:
    listing: Listing
    plan: RestorePlan | None
    """None: the newest sound backup"""
    incarnation: Incarnation
    delta: bool
    keep_present: bool
    slot_lsn: int
    """the primary retains the WAL from here on for this member"""
    consented: bool = False
    """an operator has given up the old directory, so `delta` need not read the backup first"""


@frozen
class CreateFirst:
    plan: RestorePlan
    initialise: str
    """the encoded specification of an ordinary bootstrap, with the new passwords"""
    allow_damage: bool = False


@frozen
class Find:
    operation: str
    listing: Listing
    selection: Selection


@frozen
class Open:
    plan: RestorePlan
    selection: Selection
    timeline: int
    """the one that a restore would take now"""


@frozen
class Dump:
    operation: str
    plan: RestorePlan
    selection: Selection


@frozen
class Load:
    operation: str
    selection: Selection
    free_bytes: int | None
    """the least that any member can spare"""


RestoreSpec = Stage | CreateStandby | CreateFirst
RecoverySpec = Find | Open | Dump | Load
_RepositorySpec = ListRepository | TakeBackup | Expire | Pin | Verify | Serve | Resolve
Spec = _RepositorySpec | Install | CleanUp | Drill | RestoreSpec | RecoverySpec


@frozen
class Result:
    message: str = ""
    code: str = ""
    """set if `message` is a refusal"""
    seconds: float = 0.0
    size_bytes: int = 0
    catalog: Catalog | None = None
    plan: RestorePlan | None = None
    staged: Staged | None = None
    reached: str = ""
    """describes where a restore ends"""
    damage: tuple[Damage, ...] = ()
    """in `catalog`, or of the backup of `plan`"""
    pinned: tuple[str, ...] = ()
    files: tuple[OutputFile, ...] = ()
    dsn: str = ""
    stored_config: str = ""
    """the annotation of the backup of `plan`"""
    point: ConsistentPoint | None = None


def encode(site: Site, spec: Spec) -> str:
    return json.dumps({"kind": type(spec).__name__, "site": to_json(site), "spec": to_json(spec)})


def decode(text: str) -> tuple[Site, Spec]:
    document = json.loads(text)
    kind = next(kind for kind in get_args(Spec) if kind.__name__ == document["kind"])
    return from_json(Site, document["site"]), from_json(kind, document["spec"])
