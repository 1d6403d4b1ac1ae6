"""The session state that pins a pooled client, and the statements that create, use, release and find it."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class State:
    """`{id}` in a statement stands for a number that is unique in the run."""

    reason: str
    """as the session module names the pin"""
    take: str
    use: str
    """returns the number; empty if the state has no contents"""
    release: str


TEMPORARY_TABLE = State(
    reason="temporary_object",
    take="CREATE TEMPORARY TABLE held_{id} AS SELECT {id} AS id",
    use="SELECT id FROM pg_temp.held_{id}",
    release="DROP TABLE pg_temp.held_{id}",
)
ADVISORY_LOCK = State(
    reason="advisory_lock",
    take="SELECT pg_advisory_lock({id})",
    use="",
    release="SELECT pg_advisory_unlock({id})",
)
LISTEN = State(
    reason="listen",
    take="LISTEN held_{id}",
    use="NOTIFY held_{id}; SELECT {id}",
    release="UNLISTEN held_{id}",
)
HELD_CURSOR = State(
    reason="held_cursor",
    take="DECLARE held_{id} CURSOR WITH HOLD FOR SELECT {id}",
    use="FETCH held_{id}",
    release="CLOSE held_{id}",
)
PREPARE = State(
    reason="prepare",
    take="PREPARE held_{id} AS SELECT {id}",
    use="EXECUTE held_{id}",
    release="DEALLOCATE held_{id}",
)
STATES = (TEMPORARY_TABLE, ADVISORY_LOCK, LISTEN, HELD_CURSOR, PREPARE)

PROBE = """
    SELECT current_setting('cluster_name') || '/' || pg_backend_pid(), ARRAY(
        SELECT 'temporary_object ' || relname::text FROM pg_class WHERE relnamespace = pg_my_temp_schema()
        UNION ALL SELECT 'advisory_lock held_' || objid FROM pg_locks
            WHERE locktype = 'advisory' AND pid = pg_backend_pid()
        UNION ALL SELECT 'listen ' || pg_listening_channels()
        UNION ALL SELECT 'held_cursor ' || name FROM pg_cursors WHERE is_holdable
        UNION ALL SELECT 'prepare ' || name FROM pg_prepared_statements WHERE from_sql)
"""
"""Returns the backend and all of its state. It names no object, so lost state cannot turn it into a failed write."""


def object_name(id_: int) -> str:
    return f"held_{id_}"


def listed(states: tuple[State, ...], id_: int) -> frozenset[str]:
    """Return what PROBE lists for these states."""
    return frozenset(f"{state.reason} {object_name(id_)}" for state in states)
