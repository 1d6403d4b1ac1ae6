"""Tell PostgreSQL's processes apart by their titles, for a server that answers no SQL.

https://www.postgresql.org/docs/current/monitoring-ps.html
"""

import re

CLIENT = "client"
_TITLE = re.compile(r"postgres: (?:.*?: )?(.*?) *", re.DOTALL)
_CONNECTED = re.compile(r" (?:\[local\]|[^ ]+\(\d+\))(?: |$)")
_OWN = re.compile(
    "(startup|checkpointer|archiver|logger|walreceiver|walwriter|walsummarizer|background writer|stats collector"
    "|io worker|autoprewarm)(?: |$)"
)
_NAME_LIMIT = 120


def process_kind(title: str) -> str:
    """Return the name of one of the server's own processes, CLIENT, or an empty string for any other program.

    Background workers and autovacuum run users' code, and count as clients. A role may be named like a process.
    """
    found = _TITLE.fullmatch(title)
    if found is None:
        return ""
    if found[1].startswith("walsender "):
        return "walsender"
    own = _OWN.match(found[1])
    return own[1] if own is not None and not _CONNECTED.search(found[1]) else CLIENT


def session_name(title: str) -> str:
    found = _TITLE.fullmatch(title)
    name = found[1] if found is not None else title
    return "".join(character if character.isprintable() else "?" for character in name[:_NAME_LIMIT])
