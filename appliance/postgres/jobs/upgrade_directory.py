"""The work directory `<data_dir>.upgrade`, and the steps that move or remove data directories.

It holds the record, the bundle, the new data directory until it is installed, and the old one afterwards. Every
function may be killed at any point and run again.
"""

import json
import os
import shutil
import signal
from contextlib import suppress
from pathlib import Path

from appliance.cluster.json_values import from_json, to_json
from appliance.ha.model.upgrade import UpgradeRecord, UpgradeStep
from appliance.postgres.config.baseline import BASELINES
from appliance.postgres.datadir import host_files
from appliance.postgres.datadir.directory import beside, processes_in
from appliance.postgres.datadir.layout import CONFIGURATION, is_tablespace_data
from appliance.postgres.datadir.swap import keep_once, own_name, remove_discarded, remove_part, wal_location
from appliance.postgres.util.binaries import major_of
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.files import read_text, remove_durably, sync_directory, write_atomically
from appliance.postgres.util.removal import remove_tree

CONTROL_FILE = "global/pg_control"
_DISABLED_CONTROL_FILE = "global/pg_control.old"
"""pg_upgrade gives the control file this name before it creates the first link."""
_DEAD_MARK = "DO_NOT_START"
_DEAD = "This directory shares its files with an upgraded server. Starting it would corrupt both.\n"


class WorkDirectory:
    def __init__(self, data_dir: Path) -> None:
        self.data_dir = Path(os.path.realpath(data_dir))
        self.root = beside(data_dir, "upgrade")
        self.new, self.old, self.bundle = self.root / "new", self.root / "old", self.root / "bundle"
        self._record = self.root / "record.json"
        self._wal = self.root / "wal"
        """A link to the new directory's WAL, if that is stored elsewhere."""
        self._major = self.root / "major"

    def read_record(self) -> UpgradeRecord | None:
        """Raise PostgresError for a damaged record: without it, the state of the data directory is unknown."""
        try:
            text = read_text(self._record) if os.path.isdir(self.root) else None
            return None if text is None else from_json(UpgradeRecord, json.loads(text))
        except ValueError as error:
            remedy = f"move {self.root} and the data directory away, so that this member is reinitialized"
            raise PostgresError(f"{self._record} is damaged ({error}); {remedy}") from error

    def write_record(self, record: UpgradeRecord) -> None:
        if not self.root.exists():
            self.root.mkdir(mode=0o700)
            sync_directory(self.root.parent)
        write_atomically(self._record, json.dumps(to_json(record)))

    def begin_new(self, major: int, wal_dir: Path | None) -> Path | None:
        """Remove an earlier attempt. Return where the new directory stores its WAL, if that is outside."""
        self.remove_new()
        for taken in tablespace_directories(self.data_dir, major):
            raise PostgresError(f"{taken.resolve()} already exists; remove it, unless another server uses it")
        write_atomically(self._major, str(major))
        if wal_dir is None and (self.data_dir / "pg_wal").is_symlink():
            wal_dir = wal_location(self.data_dir / "pg_wal", self.data_dir)
        if wal_dir is None:
            return None
        self._wal.symlink_to(own_name(wal_dir / self.data_dir.name))
        return self._wal.readlink()

    def remove_new(self) -> None:
        """Remove a new directory that was not installed, with its WAL and its part of each tablespace."""
        if (major := read_text(self._major)) is None or self.old.exists():
            return
        for pid in processes_in(self.new):
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        for directory in tablespace_directories(self.data_dir, int(major)):
            remove_tree(directory)
        if self._wal.is_symlink():
            host_files.remove(self._wal.readlink())
            self._wal.unlink()
        remove_tree(self.new / "base")
        host_files.remove(self.new)
        remove_durably(self._major)

    def install(self) -> None:
        """Replace the data directory. The old one loses its control file before the new one can start (R22)."""
        if self.new.exists():
            if not self.old.exists():
                take_configuration(self.data_dir, self.new)
                host_files.keep_access(self.data_dir, self.new)
                self.data_dir.rename(self.old)
            write_atomically(self.old / _DEAD_MARK, _DEAD)
            for name in (CONTROL_FILE, _DISABLED_CONTROL_FILE):
                remove_durably(self.old / name)
            self.new.rename(self.data_dir)
        sync_directory(self.root.parent)
        remove_durably(self._major)

    def remove_old(self) -> None:
        for directory in tablespace_directories(self.old, major_of(self.old)):
            remove_tree(directory)
        if (self.old / "pg_wal").is_symlink():
            remove_part((self.old / "pg_wal").resolve(), self.old)
        remove_tree(self.old / "base")
        host_files.remove(self.old)

    def set_aside(self) -> None:
        """Keep the data directory as `.replaced`, and its host-local files for the clone that follows (R12)."""
        if major := major_of(self.data_dir):
            host_files.save(self.data_dir, major)
            keep_once(self.data_dir, keep_present=True)
        remove_discarded(self.data_dir)

    def discard(self, major: int) -> None:
        """Remove the work directory, its record last. Leave a data directory of version `major`, or none."""
        if self.old.exists():  # an installation may have been interrupted between its renames
            self.install()
        self.remove_new()
        disabled, record = self.data_dir / _DISABLED_CONTROL_FILE, self.read_record()
        converted = record is not None and UpgradeStep.CONVERT in record.begun
        if converted and disabled.exists() and not (self.data_dir / CONTROL_FILE).exists():
            disabled.rename(self.data_dir / CONTROL_FILE)
            sync_directory(disabled.parent)
        self.remove_old()
        if major and major != major_of(self.data_dir):
            self.set_aside()
        for path in set(self.root.glob("*")) - {self._record}:
            host_files.remove(path)
        remove_durably(self._record)
        shutil.rmtree(self.root, ignore_errors=True)


def tablespace_directories(data_dir: Path, major: int) -> list[Path]:
    """List one version's directories in the tablespace locations, by their paths through pg_tblspc."""
    return sorted(path for path in data_dir.glob("pg_tblspc/*/*") if is_tablespace_data(path.name, major))


def scratch_directory(data_dir: Path) -> Path:
    """Return the directory of the checks and the rehearsal."""
    return beside(data_dir, "rehearsal")


def take_configuration(old: Path, new: Path) -> None:
    """Give the new directory this member's own configuration files and other host-local files."""
    for name in CONFIGURATION:
        (new / name).unlink(missing_ok=True)
    host_files.carry(old, new, major_of(old))
    for name in BASELINES:
        if (old / name).exists():
            shutil.copy(old / name, new / name)
