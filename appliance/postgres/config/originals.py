"""The original configuration files of an adopted server: save them, replace them, and put them back."""

import json
import shutil
from dataclasses import asdict
from pathlib import Path

from appliance.frozen import frozen
from appliance.postgres.config.auto_conf import AUTO_CONF, COPY
from appliance.postgres.config.baseline import BASELINES, keep_originals
from appliance.postgres.config.include import INCLUDE_FILE, MAIN_FILE, REPLICATION_FILE, include_last
from appliance.postgres.config.settings import HBA_FILE, IDENT_FILE
from appliance.postgres.datadir.incarnation import INCARNATION_FILE
from appliance.postgres.util.files import RESERVE_NAME, read_text, remove_durably, sync_directory, write_atomically

OPTIONS = "postmaster.opts"
_REPLACED = (MAIN_FILE, AUTO_CONF, "pg_hba.conf", "pg_ident.conf")
_OF_PATRONI = (
    "patroni.dynamic.json",
    "postgresql.base.conf",
    *(f"{name}.backup" for name in ("postgresql.base.conf", MAIN_FILE, "pg_hba.conf", "pg_ident.conf")),
)
_OURS = (
    *BASELINES,
    COPY,
    INCARNATION_FILE,
    RESERVE_NAME,
    f"pg_wal/{RESERVE_NAME}",
    "appliance_probe",
    INCLUDE_FILE,
    REPLICATION_FILE,
)
_HEAD = "# The settings of this server are in the cluster configuration; see `appliance config show`.\n"


@frozen
class Upstream:
    """How a standby streamed before the adoption; empty for the primary."""

    conninfo: str = ""
    slot: str = ""
    application_name: str = ""
    reconnects: bool = False
    """the node could connect with `conninfo`, so a server that it starts can too"""


class Originals:
    """A directory below state_dir. Every method can be repeated after a kill, and raises OSError."""

    def __init__(self, state_dir: Path, data_dir: Path) -> None:
        self.directory = state_dir / "adoption"
        self._data_dir = data_dir
        self._complete = self.directory / "upstream.json"
        self._converted = self.directory / "converted"

    @property
    def converted(self) -> bool:
        return self._converted.exists()

    def upstream(self) -> Upstream | None:
        """Return None unless the files have been saved completely."""
        text = read_text(self._complete)
        return None if text is None else Upstream(**json.loads(text))

    def save_options(self) -> str:
        """Save and return the last intact postmaster.opts, if any. Each start rewrites that file without a sync."""
        self.directory.mkdir(mode=0o700, exist_ok=True)
        sync_directory(self.directory.parent)
        text = read_text(self._data_dir / OPTIONS) or ""
        if text.endswith("\n") and "\0" not in text:
            write_atomically(self.directory / OPTIONS, text)
        return read_text(self.directory / OPTIONS) or ""

    def copy_files(self) -> None:
        self.save_options()
        for name in (*_REPLACED, *_OF_PATRONI):
            _copy(self._data_dir / name, self.directory / name)

    def complete(self, upstream: Upstream) -> None:
        write_atomically(self._complete, json.dumps(asdict(upstream)))

    def convert(self, timeline: int) -> None:
        """Give the stopped server files that name no path of this host, and make them the baseline for drift.

        History files above the current timeline are set aside, because a standby would try to follow them.
        """
        for history in (self._data_dir / "pg_wal").glob("????????.history"):
            if int(history.stem, 16) > timeline:
                _copy(history, self.directory / history.name)
                remove_durably(history)
        for name in _REPLACED:
            write_atomically(self._data_dir / name, _HEAD)
        include_last(self._data_dir)
        keep_originals(self._data_dir)
        write_atomically(self._converted, "")

    def restore(self) -> None:
        """Put the saved files back. The appliance's hba and ident files stay, because the running server reads them."""
        if self.upstream() is not None:
            for name in (*_REPLACED, *_OF_PATRONI):
                _copy(self.directory / name, self._data_dir / name)
            for history in self.directory.glob("*.history"):
                _copy(history, self._data_dir / "pg_wal" / history.name)
        for name in _OURS:
            remove_durably(self._data_dir / name)

    def remove_authentication(self) -> None:
        """Call once the server has stopped or runs with its original files."""
        for name in (HBA_FILE, IDENT_FILE):
            remove_durably(self._data_dir / name)

    def remove(self) -> None:
        for name in _OF_PATRONI:
            remove_durably(self._data_dir / name)
        for path in self.directory.iterdir():
            if path != self._complete:  # last, so that an interrupted removal is repeated
                path.unlink()
        shutil.rmtree(self.directory)


def _copy(source: Path, target: Path) -> None:
    """Make `target` durably what `source` is: a file with its mode, a symbolic link, or missing."""
    if source.is_symlink():
        target.unlink(missing_ok=True)
        target.symlink_to(source.readlink())
        sync_directory(target.parent)
    elif (text := read_text(source)) is None:
        remove_durably(target)
    else:
        write_atomically(target, text)
        shutil.copymode(source, target)
