"""Create a missing tablespace directory, which replay of CREATE TABLESPACE needs on every member."""

import os
import re
from pathlib import Path

from appliance.postgres.datadir.layout import is_tablespace_data
from appliance.postgres.util.errors import PostgresError

_MISSING = re.compile(r'directory "([^"]+)" does not exist \(Create this directory for the tablespace')


def make_missing(data_dir: Path, said: str) -> Path | None:
    """Create the directory that the last start's error `said` reports as missing. Return it, or None.

    Only a new tablespace qualifies. If an existing tablespace's directory is missing, its data are lost or not mounted.
    """
    found = _MISSING.search(said)
    if found is None or found[1] in _locations(data_dir):
        return None
    try:
        Path(found[1]).mkdir(mode=0o700)
    except OSError:  # PostgreSQL repeats its error and hint at the next start
        return None
    return Path(found[1])


def _locations(data_dir: Path) -> set[str]:
    links = (data_dir / "pg_tblspc").iterdir()
    return {os.readlink(link) for link in links if link.is_symlink()}


class NotMountedError(PostgresError):
    hint = "mount its volume, or reinitialize this member"

    def __init__(self, link: Path) -> None:
        self.subject = f"tablespace {link.name}"
        self.problem = f"{self.subject} has no data in {link.readlink()}"
        super().__init__(f"{self.problem}; {self.hint}")


def check_mounted(data_dir: Path, major: int) -> None:
    """Raise PostgresError if a tablespace has no data. PostgreSQL would run, and fail only when a table is read."""
    for link in sorted(data_dir.glob("pg_tblspc/*")):
        if link.is_symlink() and not any(is_tablespace_data(path.name, major) for path in link.glob("*")):
            raise NotMountedError(link)
