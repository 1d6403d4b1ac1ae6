"""The relation files of a data directory. A fork is named by the path of its first segment."""

import errno
import os
import re
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from appliance.cluster.integrity.values import FILE_ITSELF
from appliance.features.integrity.pages import Page, examined
from appliance.frozen import frozen
from appliance.postgres.datadir.control import read_control
from appliance.postgres.jobs.page_headers import page_layout
from appliance.postgres.util.binaries import Binaries

FORK = re.compile(
    r"(?:global|(?:base|pg_tblspc/(?P<space>\d+)/PG_\w+)/(?P<database>\d+))/(?P<file>\d+)(?:_(?:fsm|vm|init))?"
)
_SEGMENT = re.compile(r"(\d+(?:_fsm|_vm|_init)?)(?:\.(\d+))?")
UNREADABLE = frozenset({errno.EIO, errno.EBADMSG, errno.EUCLEAN})


def is_map(path: str) -> bool:
    return path.endswith(("_fsm", "_vm"))


@frozen
class DataFiles:
    directory: str
    major: int
    page_bytes: int
    file_pages: int
    checksums: bool

    @classmethod
    def of(cls, directory: Path, binaries: Binaries) -> "DataFiles":
        layout, control = page_layout(binaries, directory), read_control(binaries, directory)
        return cls(str(directory), binaries.major, *layout, control.checksums)

    def segments(self) -> Iterator[tuple[str, int, bool]]:
        """Yield each fork's path and segment numbers in order, and whether the members have the same pages there."""
        spaces = (
            f"pg_tblspc/{oid}/{name}"
            for oid in self._list("pg_tblspc")
            for name in self._list(f"pg_tblspc/{oid}")
            if name.startswith(f"PG_{self.major}_")
        )
        databases = (f"{top}/{oid}/" for top in ("base", *spaces) for oid in self._list(top) if oid.isdecimal())
        for folder in sorted(("global/", *databases)):
            names = set(self._list(folder))
            for fork, number in sorted(
                (found[1], int(found[2] or 0)) for found in map(_SEGMENT.fullmatch, names) if found
            ):
                yield folder + fork, number, fork.isdecimal() and f"{fork}_init" not in names

    def _list(self, folder: str) -> list[str]:
        with suppress(FileNotFoundError):  # it was dropped meanwhile, or the comparison finds it missing
            return os.listdir(Path(self.directory, folder))
        return []

    def file(self, path: str, segment: int) -> Path:
        if not FORK.fullmatch(path):
            raise ValueError(f"{path!r} is not the file of a relation")
        return Path(self.directory, f"{path}.{segment}" if segment else path)

    def read(self, path: str, block: int) -> bytes:
        """Return an invalid page for one that the disk cannot read."""
        segment, number = divmod(block, self.file_pages)
        try:
            with self.file(path, segment).open("rb", buffering=0) as file:
                return os.pread(file.fileno(), self.page_bytes, number * self.page_bytes)
        except OSError as error:
            if error.errno not in {errno.ENOENT, *UNREADABLE}:
                raise
            return b"\xff" * self.page_bytes * (error.errno != errno.ENOENT)

    def page(self, path: str, block: int) -> Page:
        """Read an invalid page a second time, because PostgreSQL may have been writing it."""
        if block == FILE_ITSELF:
            return Page("valid", 1, "exists") if self.file(path, 0).exists() else Page("no file")
        page = examined(content := self.read(path, block), block, self.page_bytes, checksums=self.checksums)
        if page.state == "invalid" and (again := self.read(path, block)) != content:
            return examined(again, block, self.page_bytes, checksums=self.checksums)
        return Page("no file") if not content and not self.file(path, 0).exists() else page
