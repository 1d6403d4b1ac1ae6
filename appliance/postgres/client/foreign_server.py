"""Interpret the socket and the replication settings of a server that the appliance has not started."""

import re
from pathlib import Path

from psycopg.conninfo import conninfo_to_dict
from psycopg.errors import ProgrammingError


def socket_of(data_dir: Path) -> tuple[Path, int] | None:
    """Return the directory and port of the postmaster's first Unix socket; None if it has none yet."""
    try:
        port, directory = (data_dir / "postmaster.pid").read_text().split("\n")[3:5]
        return (data_dir / directory, int(port)) if directory else None
    except (OSError, ValueError):
        return None


def by_name(senders: list[tuple[str, str]]) -> dict[str, tuple[str, ...]]:
    """Group the `sync_state` of walsenders by application name, which PostgreSQL compares case-insensitively."""
    found: dict[str, tuple[str, ...]] = {}
    for name, state in sorted(senders):
        found[name.lower()] = (*found.get(name.lower(), ()), state)
    return found


def standby_name(primary_conninfo: str, cluster_name: str) -> str:
    """Return the application name under which a standby with these settings streams."""
    try:
        named = conninfo_to_dict(primary_conninfo).get("application_name")
    except ProgrammingError:
        named = None
    return str(named or cluster_name or "walreceiver")


def synchronous_rule(names: str) -> tuple[int, bool]:
    """Return how many standbys `synchronous_standby_names` makes commits wait for, and whether any of them do."""
    if found := re.fullmatch(r"\s*(any\s+|first\s+)?(\d+)\s*\(.*\)\s*", names, re.IGNORECASE | re.DOTALL):
        return int(found[2]), (found[1] or "").lower().startswith("any")
    return int(bool(names.strip())), False
