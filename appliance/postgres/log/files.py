"""Find and read the files of PostgreSQL's log."""

from pathlib import Path

from appliance.postgres.log.entries import Entry, entries
from appliance.postgres.util.files import read_text

_FORMATS = ("jsonlog", "csvlog", "stderr")
"""In the order of preference. Each has all entries, but stderr may lack the SQLSTATE and the names."""


def collector_file(data_dir: Path) -> tuple[Path, str] | None:
    """Return the logging collector's current file and its format.

    https://www.postgresql.org/docs/current/runtime-config-logging.html#GUC-LOG-DESTINATION
    """
    listed = (read_text(data_dir / "current_logfiles") or "").splitlines()
    # A power failure can leave zeros in a name.
    files = dict(line.split(" ", 1) for line in listed if " " in line and "\0" not in line)
    return next(((data_dir / files[form], form) for form in _FORMATS if form in files), None)


def current_file(data_dir: Path, log_file: Path) -> tuple[Path, str]:
    """Return the file to which a running server logs, and its format. `log_file` is its standard error."""
    return collector_file(data_dir) or (log_file, "stderr")


def last_entries(file: Path, form: str, limit_bytes: int, begin: int = 0) -> list[Entry]:
    """Parse the end of a file, but nothing before the offset `begin`. Raises OSError."""
    with file.open("rb") as log:
        size = log.seek(0, 2)
        begin = begin if begin <= size else 0
        is_cut = log.seek(max(begin, size - limit_bytes)) > begin
        text = log.read(limit_bytes).decode(errors="replace")
    return entries(text.partition("\n")[2] if is_cut else text, form)
