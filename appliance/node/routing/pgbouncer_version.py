"""The settings that depend on PgBouncer's version. It refuses to start with a setting that it does not know."""

import re
import subprocess

Version = tuple[int, ...]
NEWEST_TESTED = (1, 26)


def parse_version(text: str) -> Version:
    found = re.search(r"PgBouncer (\d+)\.(\d+)\.?(\d*)", text)
    return tuple(int(part or 0) for part in found.groups()) if found else ()


def version_of(program: str) -> Version:
    """Return an empty tuple if the program does not run, or is no PgBouncer."""
    try:
        printed = subprocess.run([program, "--version"], capture_output=True, timeout=20, check=False).stdout
    except (OSError, subprocess.TimeoutExpired):
        return ()
    return parse_version(printed.decode(errors="replace"))


def why_untested(version: Version) -> str:
    """Describe a release series that is newer than the tested ones; empty otherwise."""
    if version[:2] <= NEWEST_TESTED:
        return ""
    tested = ".".join(map(str, NEWEST_TESTED))
    return f"PgBouncer {version[0]}.{version[1]} is newer than {tested}, the newest that pg-appliance was tested with"


def driver_settings(version: Version) -> str:
    """Accept what drivers do by default. From 1.20 on, PgJDBC's extra_float_digits is a tracked parameter."""
    # With this setting, any client can hang 1.20 to 1.26.0 (CVE-2026-107349).
    return "ignore_startup_parameters = extra_float_digits\n" if version < (1, 20) else ""
