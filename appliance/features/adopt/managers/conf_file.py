"""Read files in the syntax of postgresql.conf, such as repmgr.conf."""

from pathlib import Path

from appliance.cli.term.exits import Code, CommandError
from appliance.cluster.pg_syntax import conf_settings
from appliance.input import InputError, decode, read_file

_INCLUDE_DEPTH = 10


def read_settings(file: Path, depth: int = 0) -> dict[str, str]:
    """Return the last value of each setting, with included files in place. Fail with exit code 2."""
    if depth > _INCLUDE_DEPTH:
        raise CommandError(Code.USAGE, f"{file}: the includes are nested too deeply; does it include itself?")
    try:
        text = decode(read_file(file))
    except InputError as error:
        raise CommandError(Code.USAGE, f"{file}: {error}") from None
    except OSError as error:
        if not depth:
            raise
        raise CommandError(Code.USAGE, f"cannot read the included file {file}: {error.strerror}") from None
    settings: dict[str, str] = {}
    for name, value in conf_settings(text):
        if name in {"include", "include_if_exists", "include_dir"}:
            for included in _included(name, file.parent / value):
                settings |= read_settings(included, depth + 1)
        else:
            settings[name] = value
    return settings


def _included(directive: str, path: Path) -> list[Path]:
    if directive == "include_dir" and path.is_dir():
        return sorted(file for file in path.glob("[!.]*.conf") if not file.is_dir())
    return [path] if directive != "include_if_exists" or path.exists() else []
