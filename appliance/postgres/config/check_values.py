"""Validate parameter values with the `postgres` program before they are distributed to the members."""

import difflib
import re
from collections.abc import Mapping
from pathlib import Path
from tempfile import TemporaryDirectory

from appliance.postgres.config.auto_conf import AUTO_CONF
from appliance.postgres.config.settings import Settings, check_settings, parameter_lines
from appliance.postgres.log.errors import plain
from appliance.postgres.util.binaries import Binaries
from appliance.postgres.util.errors import PostgresError, SettingsError
from appliance.postgres.util.subprocesses import run

_LIMIT_S = 5.0
_PLACE = re.compile(r' in file "[^"]*" line \d+')


def check_values(binaries: Binaries, settings: Settings) -> None:
    """Raise SettingsError with PostgreSQL's message. Contradictions between values show only at a start."""
    check_settings(settings)
    if objection := _objection(binaries, settings.parameters):
        raise SettingsError(f"PostgreSQL rejects the settings: {objection}")


def refused_values(binaries: Binaries, parameters: Mapping[str, str]) -> Mapping[str, str]:
    """Return, by name, why PostgreSQL would not load a value. Raises PostgresError if it cannot be run."""
    if not _objection(binaries, parameters):
        return {}
    objections = {name: _objection(binaries, {name: value}) for name, value in parameters.items()}
    return {name: message + _nearest(binaries, name, message) for name, message in objections.items() if message}


def _objection(binaries: Binaries, parameters: Mapping[str, str]) -> str:
    """Test the lines that would be written: a file accepts fewer names than the command line does."""
    with TemporaryDirectory(prefix="appliance-") as directory:
        (Path(directory) / AUTO_CONF).touch()
        file = Path(directory) / "postgresql.conf"
        file.write_text("".join(f"{line}\n" for line in parameter_lines(parameters)), errors="surrogateescape")
        try:
            # As the first option, -C is also allowed to root.
            run([binaries.tool("postgres"), "-C", "server_version", "-D", directory], limit_s=_LIMIT_S)
        except PostgresError as error:
            if error.exit_code is None:
                raise
            lines = (_PLACE.sub("", line) for line in error.lines if "contains errors" not in line)
            return plain(lines) or f"no reason was given (exit code {error.exit_code})"
    return ""


def _nearest(binaries: Binaries, name: str, message: str) -> str:
    if "unrecognized configuration parameter" not in message:
        return ""
    described = run([binaries.tool("postgres"), "--describe-config"], limit_s=_LIMIT_S).splitlines()
    near = difflib.get_close_matches(name.lower(), [line.partition("\t")[0] for line in described], n=1)
    return f"; did you mean {near[0]}?" if near else ""
