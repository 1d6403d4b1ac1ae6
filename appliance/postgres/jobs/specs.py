"""Job specifications: frozen values that are passed to the child process in one file.

Jobs do not write settings. The node does that before every start, regardless of what happened to the directory.
"""

import json
from collections.abc import Callable, Mapping
from dataclasses import asdict
from pathlib import Path
from typing import Any, get_args

from appliance.frozen import frozen
from appliance.postgres.config.credentials import Credentials
from appliance.postgres.config.settings import Settings
from appliance.postgres.datadir.incarnation import NONE, Incarnation
from appliance.postgres.datadir.lost import LostRecord
from appliance.postgres.util.binaries import Binaries


@frozen
class InitdbOptions:
    locale: str = "C.UTF-8"
    """Unlike a language's collation, this one is the same on every host and in every release of the C library."""
    encoding: str = "UTF8"
    wal_segment_mb: int = 16
    arguments: tuple[str, ...] = ()
    """Additional arguments of initdb."""


@frozen
class Initialise:
    """Create a new cluster with its roles. It is moved to `data_dir` only when it is complete."""

    binaries: Binaries
    data_dir: Path
    credentials: Credentials
    application_role: str = ""
    """The role that gets the application password; empty to create none."""
    application_database: str = ""
    """A database owned by that role; empty to create none."""
    wal_dir: Path | None = None
    """The WAL is stored in a subdirectory of this directory, and pg_wal links to it."""
    options: InitdbOptions = InitdbOptions()
    settings: Settings | None = None
    """Settings for one trial start without client access; None to skip the trial."""
    incarnation: Incarnation = NONE
    """The data directory ID, written before the directory is installed (R13)."""
    post_bootstrap: tuple[str, ...] = ()
    """The operator's program, run with a connection string during the trial start. If it fails, the job fails."""
    restore: tuple[str, ...] = ()
    """The operator's program that fills the directory from a backup, instead of initdb."""


@frozen
class Clone:
    """Create a standby from a base backup. The old directory stays until then; one old copy is kept afterwards."""

    binaries: Binaries
    data_dir: Path
    source: str
    """Connection string of the replication role."""
    source_database: str
    """Connection string of the rewind role for database postgres, used to look up the tablespace locations.

    Empty in a standby cluster, which has only the source's roles.
    """
    wal_dir: Path | None = None
    slot: str = ""
    """An existing slot on the source that retains WAL from the start of the backup; empty for none."""
    incarnation: Incarnation = NONE
    """The data directory ID, written before the directory is installed (R13)."""
    keep_present: bool = False
    """If an earlier clone left a replaced directory, keep the current directory instead of that one (R12)."""
    arguments: tuple[str, ...] = ()
    """Additional arguments of pg_basebackup. Of two with the same name, the later one counts."""
    lost: LostRecord | None = None
    """Keep the current directory until an operator drops it (R23)."""
    usable: bool = False
    """The current directory needs no rebuild, so it is removed first only with `in_place` (R12)."""
    in_place: bool = False
    """Remove the current directory first, if the copy then fits (R12a)."""
    consented: bool = False
    """An operator has given up the current directory, so it may be removed without a trial of the copy."""
    system_identifier: str = ""
    """Refuse a source that has another one; empty to accept any."""


@frozen
class Rewind:
    """Rewind a stopped, diverged directory to the source's history and make it a standby."""

    binaries: Binaries
    data_dir: Path
    source_database: str
    """Connection string of the rewind role for database postgres."""
    source_timeline: int
    """Must appear in the source's control file first (R15): until a checkpoint, pg_rewind sees the old timeline."""
    incarnation: Incarnation = NONE
    """The data directory ID, written once the directory is a standby's again (R13)."""
    restore_command: str = ""
    """Fetches WAL that this member or the source no longer has. It exits with code 1 for a missing file."""


@frozen
class Discard:
    """Remove the replaced directory once its successor streams."""

    data_dir: Path
    dropped: bool = False
    """Remove the directory that an operator has dropped instead (R23)."""


Spec = Initialise | Clone | Rewind | Discard

_KINDS: Mapping[str, type[Spec]] = {kind.__name__.lower(): kind for kind in get_args(Spec)}

_READERS: Mapping[str, Callable[[Any], Any]] = {
    "arguments": tuple,
    "binaries": lambda value: Binaries(**{**value, "directory": Path(value["directory"])}),
    "credentials": Credentials.from_json,
    "data_dir": Path,
    "incarnation": lambda value: Incarnation(**value),
    "lost": lambda value: LostRecord.from_json(value) if value else None,
    "options": lambda value: InitdbOptions(**{**value, "arguments": tuple(value.get("arguments", ()))}),
    "settings": lambda value: Settings.from_json(value) if value else None,
    "post_bootstrap": tuple,
    "restore": tuple,
    "wal_dir": lambda value: Path(value) if value else None,
}


def kind_of(spec: Spec) -> str:
    return type(spec).__name__.lower()


def encode(spec: Spec) -> str:
    return json.dumps({"kind": kind_of(spec), "spec": asdict(spec)}, default=str)


def decode(text: str) -> Spec:
    document = json.loads(text)
    kind = _KINDS[document["kind"]]
    # A node process of 0.6.0 still sends these two. Any other unknown field may be a safeguard, and fails the job.
    given = {name: value for name, value in document["spec"].items() if name not in {"asks_again", "may_start_server"}}
    values = {name: _READERS[name](value) if name in _READERS else value for name, value in given.items()}
    return kind(**values)
