"""Find and disable ALTER SYSTEM settings that override the appliance's.

postgresql.auto.conf takes precedence over every other file.
"""

import re
from collections.abc import Collection
from pathlib import Path

from appliance.cluster.pg_syntax import conf_setting, conf_settings
from appliance.postgres.util.files import read_text, replace_content, write_atomically

AUTO_CONF = "postgresql.auto.conf"
COPY = "postgresql.auto.conf.before-appliance"
OVERRULED = "# pg-appliance: the cluster's configuration decides: "


def foreign_auto_conf(data_dir: Path, names: Collection[str]) -> dict[str, str]:
    """Return the parameters among `names` (lower case) that ALTER SYSTEM has set, with their values in the file."""
    return _foreign(_read(data_dir), names)


def clean_auto_conf(data_dir: Path, names: Collection[str]) -> dict[str, str]:
    """Comment out the lines for `names` and return their values. The first time, keep a copy of the file.

    Do nothing if ALTER SYSTEM changes the file meanwhile. A change within a window of microseconds is lost.
    """
    present = _read(data_dir)
    foreign = _foreign(present, names)
    if not foreign:
        return {}
    if not (data_dir / COPY).exists():
        write_atomically(data_dir / COPY, present)
    cleaned = "".join(OVERRULED + line if _sets(line, names) else line for line in re.split(r"(?<=\n)", present))
    return foreign if replace_content(data_dir / AUTO_CONF, present, cleaned) else {}


def split_lines(text: str, names: Collection[str]) -> tuple[list[str], list[str]]:
    """Return the lines of a configuration file that set one of `names` (lower case), and all other lines."""
    lines = text.split("\n")
    return [line for line in lines if _sets(line, names)], [line for line in lines if not _sets(line, names)]


def _foreign(text: str, names: Collection[str]) -> dict[str, str]:
    return {name: value for name, value in conf_settings(text) if name in names}


def _sets(line: str, names: Collection[str]) -> bool:
    parameter = conf_setting(line)
    return parameter is not None and parameter[0] in names


def _read(data_dir: Path) -> str:
    return read_text(data_dir / AUTO_CONF) or ""
