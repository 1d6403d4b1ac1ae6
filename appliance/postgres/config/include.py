"""Maintain the line in postgresql.conf that includes the appliance's settings.

The last setting wins, so the include must be the last active line. The operator's own lines stay above it.
"""

from pathlib import Path

from appliance.postgres.util.files import read_text, write_atomically

MAIN_FILE = "postgresql.conf"
INCLUDE_FILE = "appliance.conf"
REPLICATION_FILE = "pgsql_tmp.appliance.replication.conf"
"""The standby's identity and upstream. Backup tools skip this prefix, so a copy cannot pose as the member (R7b)."""
OVERRIDE_FILE = "appliance_override.conf"
"""In the state directory; see override.py."""
_INCLUDE_LINE = f"include '{INCLUDE_FILE}'"
_REMARK = "# Settings of pg-appliance win over the lines above."


def included_last(data_dir: Path) -> bool:
    lines = map(str.strip, reversed((read_text(data_dir / MAIN_FILE) or "").split("\n")))
    return next((line for line in lines if line and not line.startswith("#")), "") == _INCLUDE_LINE


def include_last(data_dir: Path) -> bool:
    """Append the include, or move it to the end. Return whether the file changed."""
    if included_last(data_dir):
        return False
    path = data_dir / MAIN_FILE
    users = [line for line in (read_text(path) or "").split("\n") if line.strip() not in {_INCLUDE_LINE, _REMARK}]
    present = "\n".join(users).rstrip("\n")
    write_atomically(path, f"{present}\n\n{_REMARK}\n{_INCLUDE_LINE}\n" if present else f"{_REMARK}\n{_INCLUDE_LINE}\n")
    return True
