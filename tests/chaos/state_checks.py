"""What must hold for the session state of a router's clients, as long as their connection is open. Pure."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field

MISSING_OBJECT = frozenset({"42P01", "34000", "26000"})
"""SQLSTATEs for a table, a cursor and a prepared statement that does not exist"""
LOST_UNNAMED = "the unnamed prepared statement does not outlive its transaction"
"""The session module sends it instead of 26000."""
LOST_PIN = "the pooler has separated a pinned client from its server connection"
"""The session module then ends the connection. Its client sees only a lost connection, as in any fault."""


@dataclass(frozen=True, slots=True)
class Session:
    """What a client has on the server, or expects there."""

    backend: str = ""
    """member and process ID; empty if the client may get any"""
    objects: frozenset[str] = frozenset()


@dataclass(slots=True)
class HolderTally:
    taken: int = 0
    """how often a client created its state"""
    checked: int = 0
    """later transactions that found it on the same backend, and on a pooled port had the server's report of a pin"""
    released: int = 0
    """how often a client then used and released it"""
    ended: int = 0
    """how often the connection ended with an error instead"""


@dataclass(slots=True)
class SessionTally:
    checked: int = 0
    """transactions that found the settings of their client, and no state of another"""
    moved: int = 0
    """those of them that ran on another member than the previous one of the same connection"""
    unnamed: int = 0
    """unnamed statements that returned their client's own value, one round trip after they were parsed"""
    holders: dict[str, HolderTally] = field(default_factory=dict)
    """by kind of client"""


def check_session(expected: Session, found: Session) -> Iterator[str]:
    if expected.backend and found.backend != expected.backend:
        yield f"it was moved from backend {expected.backend} to {found.backend} without an error"
    if lost := expected.objects - found.objects:
        yield f"it lost {sorted(lost)} on {found.backend} without an error"
    if foreign := found.objects - expected.objects:
        yield f"it found {sorted(foreign)} on {found.backend}, which it does not hold"


def check_pin(expected: str, reported: str) -> Iterator[str]:
    """Compare the reasons of a pin. Without a pin, state can also survive by luck, in a pool that has little to do."""
    if reported != expected:
        yield f"the server reports the pin {reported or 'none'}, and not {expected or 'none'}"


def check_contents(reason: str, id_: int, rows: Sequence[tuple[object, ...]]) -> Iterator[str]:
    if list(rows) != [(id_,)]:
        yield f"its {reason} returned {list(rows)}, and not its own {id_}"


def check_notifications(expected: Sequence[str], received: Sequence[str]) -> Iterator[str]:
    if list(received) != list(expected):
        yield f"it was notified on {list(received)}, and not on {list(expected)}"


def check_error(sqlstate: str | None, message: str) -> Iterator[str]:
    """Judge the error of a statement that names the client's own state. A fault can cause any other error."""
    if sqlstate in MISSING_OBJECT or LOST_UNNAMED in message:
        yield f"it lost its state on an open connection: {message}"


def check_server_log(member: str, log: str) -> Iterator[str]:
    if LOST_PIN in log:
        yield f"{member} has logged that {LOST_PIN}"


def check_coverage(kinds: Sequence[str], holders: Mapping[str, HolderTally]) -> Iterator[str]:
    """A run proves nothing about a kind of client that never got through its cycle."""
    for kind in kinds:
        tally = holders.get(kind, HolderTally())
        if not tally.checked:
            yield f"no client of the kind {kind} was ever checked while it held its state: {tally}"
        elif not tally.released:
            yield f"no client of the kind {kind} ever released its state: {tally}"
