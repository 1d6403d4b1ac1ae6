"""Test settings on a temporary PostgreSQL instance, without touching the running one."""

import json
import os
import re
import shutil
from collections.abc import Iterator, Mapping
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory

from appliance.cluster.pg_syntax import SIZE_UNITS_BYTES
from appliance.cluster.spelling import pg_boolean
from appliance.frozen import replace
from appliance.postgres.config.check_values import refused_values
from appliance.postgres.config.private_server import single_user
from appliance.postgres.config.settings import Settings, check_settings, effective, server_environment
from appliance.postgres.config.trial_start import TRIAL_LOG, try_start
from appliance.postgres.log.errors import plain
from appliance.postgres.util.binaries import Binaries
from appliance.postgres.util.cgroups import physical_memory_bytes, usable_memory_bytes
from appliance.postgres.util.errors import PostgresError, SettingsError
from appliance.postgres.util.files import read_text
from appliance.postgres.util.subprocesses import run

_LIMIT_S = 20.0
_ANSWER = re.compile(r'1: found = "(.*)"\t\(typeid')
"""The format of a column: https://www.postgresql.org/docs/current/app-postgres.html#APP-POSTGRES-SINGLE-USER"""
_HARMLESS = {"shared_buffers": "1MB", "huge_pages": "off", "archive_mode": "off"}
"""The memory and the archive belong to the running server; the test instance must not compete for them."""
_WRONG_LINES = (
    "SELECT coalesce(json_agg(json_build_array(line_number, error)), '[]') AS found FROM {} WHERE error IS NOT NULL"
)
_IDENT_ERROR = re.compile(r"missing entry|multiple values in ident field|invalid regular expression.*")
_PREFIX = "examined-"
_IDENT_SINCE = 15
"""https://www.postgresql.org/docs/15/release-15.html: pg_ident_file_mappings"""


def objections(
    binaries: Binaries, place: Path, settings: Settings, before: Settings | None = None, segment_mb: int = 16
) -> tuple[str, ...]:
    """Return the errors that PostgreSQL would raise on a reload or its next start; empty if there are none.

    `place` is a directory with space for a temporary instance. None is created if only session-level parameters differ
    from `before`, which is known to start. Raise PostgresError or OSError if the test cannot be run.
    """
    try:
        check_settings(settings)
    except SettingsError as error:
        return (str(error),)
    refused = refused_values(binaries, settings.parameters)
    if refused:
        return tuple(f"postgresql.parameters.{name}: {why}" for name, why in refused.items())
    given = {name.lower(): value for name, value in settings.parameters.items()}
    if problem := _too_much_memory(given, before) or _no_huge_pages(given) or _no_log_directory(given):
        return (problem,)
    if before is not None and _of_the_server(binaries, before) == _of_the_server(binaries, settings):
        return ()
    with TemporaryDirectory(prefix=_PREFIX, dir=place) as directory:
        data_dir, harmless = Path(directory) / "data", replace(settings, parameters=given | _HARMLESS)
        options = ["--auth=trust", "--encoding=UTF8", "--locale=C", "--no-sync", f"--wal-segsize={segment_mb}"]
        run([binaries.tool("initdb"), f"--pgdata={data_dir}", *options], limit_s=_LIMIT_S)
        return tuple(_tried(binaries, data_dir, harmless)) or _not_started(binaries, data_dir, harmless)


def remove_leftovers(place: Path) -> None:
    """Remove test instances that a killed node process left. A postmaster exits when its directory is gone."""
    for directory in place.glob(f"{_PREFIX}*"):
        shutil.rmtree(directory, ignore_errors=True)


def _of_the_server(binaries: Binaries, settings: Settings) -> Settings:
    """Drop session-level parameters. Keep the library parameters, because a bad one can block all sessions."""
    contexts = _contexts(binaries)
    kept = {
        name: value
        for name, value in settings.parameters.items()
        if contexts.get(name.lower()) not in {"user", "superuser"} or "librar" in name.lower()
    }
    return replace(settings, parameters=kept)


def _not_started(binaries: Binaries, data_dir: Path, settings: Settings) -> tuple[str, ...]:
    """Start a postmaster, which alone checks some settings, such as reserved connections and ciphers."""

    def check_ident() -> None:  # before release 15, only the log shows that the file was not loaded
        if found := _IDENT_ERROR.search(read_text(data_dir / TRIAL_LOG) or ""):
            raise PostgresError(f"postgresql.pg_ident: {found[0]}")

    try:
        try_start(binaries, data_dir, settings, check_ident)
    except PostgresError as error:
        return (str(error),)
    return ()


def _tried(binaries: Binaries, data_dir: Path, settings: Settings) -> Iterator[str]:
    """Yield errors from single-user mode: conflicting parameters, and invalid pg_hba and pg_ident lines."""
    directory = data_dir.parent
    files = {"hba_file": settings.hba, "ident_file": settings.ident}
    for name, lines in files.items():
        (directory / name).write_text("".join(f"{line}\n" for line in lines))
    private = replace(settings, listen="", unix_socket_dir=Path())
    values = {**effective(private, data_dir), **{name: str(directory / name) for name in files}}
    questions = [_WRONG_LINES.format("pg_hba_file_rules")]
    if binaries.major >= _IDENT_SINCE:
        questions.append(_WRONG_LINES.format("pg_ident_file_mappings"))
    argv = [*single_user(binaries, data_dir, values, "-F"), "postgres"]
    try:
        output = run(
            argv, limit_s=_LIMIT_S, text="".join(f"{question}\n" for question in questions), env=server_environment()
        )
    except PostgresError as error:
        if error.exit_code is None:
            raise
        yield f"PostgreSQL does not start with these settings: {plain(error.lines) or 'no reason was given'}"
        return
    answers = _ANSWER.findall(output)
    for section, lines, found in zip(("pg_hba", "pg_ident"), files.values(), answers, strict=False):
        for number, why in json.loads(found):
            yield f"postgresql.{section}: {lines[number - 1]!r}: {why}"


def _too_much_memory(parameters: Mapping[str, str], before: Settings | None) -> str | None:
    """Check shared_buffers against the host's memory. The trial uses less, so it would not detect this.

    PostgreSQL starts with more than its container has. Such a value must not block the change of another setting.
    """
    asked = parameters.get("shared_buffers", "")
    size = _buffers_bytes(asked)
    earlier = {name.lower(): value for name, value in before.parameters.items()} if before is not None else {}
    there = physical_memory_bytes() if asked == earlier.get("shared_buffers") else usable_memory_bytes()
    if size <= there:
        return None
    return f"postgresql.parameters.shared_buffers: {asked!r} is more than the memory of this host, {there >> 20} MB"


def _no_huge_pages(parameters: Mapping[str, str]) -> str | None:
    """The trial runs without huge pages, which the running server may be using."""
    if not pg_boolean(parameters.get("huge_pages", "")):
        return None
    needed = _buffers_bytes(parameters.get("shared_buffers", "128MB"))
    pools = list(_HUGE_PAGES.glob("hugepages-*kB"))
    counts = ("nr_hugepages", "nr_overcommit_hugepages")
    sizes = (int(pool.name[10:-2]) * 1024 * sum(int((pool / n).read_text()) for n in counts) for pool in pools)
    if (reserved := max(sizes, default=0)) > needed:
        return None
    return (
        f"postgresql.parameters.huge_pages: this host has {reserved >> 20} MB of huge pages, and PostgreSQL needs more"
        f" than {needed >> 20} MB; raise vm.nr_hugepages, or use huge_pages: try"
    )


def _no_log_directory(parameters: Mapping[str, str]) -> str | None:
    """The trial runs without the logging collector. PostgreSQL creates only the last component of the path."""
    directory = Path(parameters.get("log_directory", "log"))
    if not pg_boolean(parameters.get("logging_collector", "")) or not directory.is_absolute():
        return None
    place = directory if os.path.lexists(directory) else directory.parent
    if os.path.isdir(place) and os.access(place, os.W_OK | os.X_OK):
        return None
    return f"postgresql.parameters.log_directory: PostgreSQL cannot write to {directory}; create it for its user"


_HUGE_PAGES = Path("/sys/kernel/mm/hugepages")
_UNITS_BYTES = {"": 8192, **SIZE_UNITS_BYTES}


def _buffers_bytes(text: str) -> int:
    """Parse a size that PostgreSQL has already accepted. Without a unit it is a number of pages."""
    match = re.fullmatch(r"\s*([0-9.]+)\s*([kMGT]?B?)\s*", text)
    return int(float(match[1]) * _UNITS_BYTES.get(match[2], 1)) if match else 0


def needing_restart(binaries: Binaries) -> frozenset[str]:
    """Return the parameters that change only with a restart. Raises PostgresError."""
    return frozenset(name for name, context in _contexts(binaries).items() if context == "postmaster")


@cache
def _contexts(binaries: Binaries) -> Mapping[str, str]:
    """Return each parameter's context: https://www.postgresql.org/docs/current/view-pg-settings.html"""
    described = run([binaries.tool("postgres"), "--describe-config"], limit_s=_LIMIT_S).splitlines()
    return {name.lower(): context for name, context, *_ in (line.split("\t") for line in described)}
