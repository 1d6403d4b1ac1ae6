"""Find the configuration lines that keep PostgreSQL from starting or reloading, and comment them out.

One misspelled name makes PostgreSQL ignore a whole reload, so the standby could neither vote nor follow a new primary.
"""

import re
from collections.abc import Collection, Iterator
from pathlib import Path

from appliance.frozen import frozen
from appliance.postgres.config.auto_conf import AUTO_CONF
from appliance.postgres.config.include import MAIN_FILE, has_active_writer
from appliance.postgres.log.errors import plain
from appliance.postgres.util.binaries import Binaries
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.files import read_text, replace_content
from appliance.postgres.util.subprocesses import run

DISABLED = "# pg-appliance: PostgreSQL refused this line: "
_LIMIT_S = 5.0
_LOCATED = re.compile(r'in file "(.+?)" line (\d+)')
_PARAMETER = re.compile(r'parameter (?:name )?"([^"]+)"')
_FILE = re.compile(r'configuration file "(.+)" contains errors')
_UNOPENED = re.compile(r'could not open configuration (?:file|directory) "(.+)"')
_NAME = re.compile(r"\s*([^\s=#]+)")


@frozen
class RefusedLine:
    file: Path
    number: int
    text: str
    reason: str

    @property
    def name(self) -> str:
        found = _NAME.match(self.text)
        return found[1].lower() if found else ""


def refused_line(binaries: Binaries, data_dir: Path) -> RefusedLine | None:
    """Return the first line that PostgreSQL refuses; None if its files load, or the error names no line."""
    argv = [binaries.tool("postgres"), "-C", "server_version", "-D", str(data_dir), "-c", "lc_messages=C"]
    try:
        run(argv, limit_s=_LIMIT_S)
    except PostgresError as error:
        return next(_located(data_dir, error.lines), None)
    return None


def _located(data_dir: Path, messages: Collection[str]) -> Iterator[RefusedLine]:
    failing = [Path(found[1]) for message in messages if (found := _FILE.search(message))]
    files = dict.fromkeys((*failing, data_dir / AUTO_CONF, data_dir / MAIN_FILE))
    for message in messages:
        reason = plain([message])
        if found := _LOCATED.search(message):
            yield from (line for line in _lines([Path(found[1])], reason) if line.number == int(found[2]))
        elif found := _UNOPENED.search(message):
            includes = (line for line in _lines(files, reason) if line.name.startswith("include"))
            yield from (line for line in includes if Path(found[1]).name in line.text)
        elif found := _PARAMETER.search(message):
            # Of several lines for one parameter, the last is the one in effect.
            yield from reversed([line for line in _lines(failing, reason) if line.name == found[1].lower()])


def _lines(files: Collection[Path], reason: str) -> Iterator[RefusedLine]:
    for file in files:
        for number, text in enumerate((read_text(file) or "").split("\n"), 1):
            yield RefusedLine(file, number, text, reason)


def disable(line: RefusedLine) -> bool:
    """Comment the line out; False if its file has changed meanwhile, or is still being written. Raises OSError."""
    file = line.file.resolve()
    if has_active_writer(file):
        return False  # the line may only be incomplete, and the rest of the file would be lost
    present = read_text(file) or ""
    lines = present.split("\n")
    if lines[line.number - 1 : line.number] != [line.text]:
        return False
    lines[line.number - 1] = f"{DISABLED}{line.text}"
    return replace_content(file, present, "\n".join(lines))
