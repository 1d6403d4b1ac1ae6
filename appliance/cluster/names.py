"""Derive replication slot names and standby names from member names."""

from functools import lru_cache


@lru_cache(maxsize=256)
def slot_name(name: str) -> str:
    """Return the name of a member's physical slot: at most 63 of the characters that PostgreSQL allows.

    PostgreSQL compares synchronous standby names case-insensitively. Members with distinct slot names also have
    distinct standby names.
    """
    kept = "".join(c if c.isascii() and c.isalnum() else "_" for c in name.lower())
    return f"appliance_{kept}"[:63]


def standby_name(name: str, incarnation: str) -> str:
    """Return the application_name under which one data directory of a member confirms commits (R7b).

    PostgreSQL truncates it at 63 bytes, so a long member name is shortened and the incarnation is kept.
    """
    return f"{name[: 62 - len(incarnation)]}@{incarnation}"
