"""Read `shared_preload_libraries`, and word the commands that add a library to it."""

import shlex
from collections.abc import Iterable
from pathlib import PurePosixPath

PARAMETER = "shared_preload_libraries"
RESTART = "`appliance restart --pending --rolling`"
_OWN_NAME = (
    "citus", "pg_cron", "pg_qualstats", "pg_squeeze", "pg_stat_kcache", "pg_stat_monitor", "pg_stat_statements",
    "pg_wait_sampling", "pg_net", "pg_tle", "pg_show_plans", "pg_store_plans", "pg_duckdb", "pg_tde", "pgaudit",
    "pgauditlogtofile", "pglogical", "pgsentinel", "pgautofailover", "spock", "timescaledb", "orioledb", "vchord",
)  # fmt: skip
_LIBRARIES = {name: (name,) for name in _OWN_NAME} | {
    "pg_stat_kcache": ("pg_stat_statements", "pg_stat_kcache"),
    "pgauditlogtofile": ("pgaudit", "pgauditlogtofile"),
    "pgsentinel": ("pg_stat_statements", "pgsentinel"),
    "powa": ("pg_stat_statements",),
}
"""By extension, in the order of loading. A control file does not say that an extension needs preloading."""


def libraries_in(value: str) -> list[str]:
    """Return the bare names. An entry may be quoted, and may have a directory and a suffix."""
    return [PurePosixPath(entry.strip('"')).name.removesuffix(".so") for entry in _entries(value)]


def _entries(value: str) -> list[str]:
    return [entry.strip() for entry in value.split(",") if entry.strip()]


def missing_libraries(extensions: Iterable[str], value: str) -> list[str]:
    needed = dict.fromkeys(library for name in extensions for library in _LIBRARIES.get(name, ()))
    return [library for library in needed if library not in libraries_in(value)]


def commands_to_load(extensions: Iterable[str], configured: str) -> str:
    """Return what is left to do, given the value in the cluster configuration. Its libraries are kept."""
    missing = missing_libraries(extensions, configured)
    if not missing:
        return RESTART
    entries = sorted((*_entries(configured), *missing), key=lambda entry: entry != "citus")  # Citus must be first
    setting = shlex.quote(f"postgresql.parameters.{PARAMETER}={','.join(entries)}")
    return f"`appliance config set {setting}`, then {RESTART}"
