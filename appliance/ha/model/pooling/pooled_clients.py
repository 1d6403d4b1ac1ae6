"""The pooled clients that keep their server connection, and the statements that were refused instead."""

from appliance.frozen import frozen

POOL_FULL = "pool_full"


@frozen
class ClientCount:
    role: str
    database: str
    """both are empty in the sum of the groups that are not named"""
    reason: str
    """listen, advisory_lock, temporary_object, held_cursor, prepare, load, setting, unnamed_statement, hidden_state,
    currval or pool_full"""
    count: int


@frozen
class PooledClients:
    pinned: tuple[ClientCount, ...] = ()
    refused: tuple[ClientCount, ...] = ()
    """since PostgreSQL started"""
    is_full: bool = False
    """a client has just been refused, because too many were pinned"""


@frozen
class FullPool:
    """A pool of a member's PgBouncer in which a client has waited for seconds."""

    role: str
    database: str
    connections: int
