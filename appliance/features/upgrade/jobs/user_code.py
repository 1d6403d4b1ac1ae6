"""Keep the user's event triggers out of our statements, and the superuser's rights out of the user's functions."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager

from appliance.postgres.config.upgrade_objects import MUTE, UNMUTE

Ask = Callable[..., list[tuple[str, ...]]]
_RUN = """
CREATE OR REPLACE FUNCTION pg_temp.run(statement text, path text) RETURNS bool LANGUAGE plpgsql SECURITY DEFINER
AS $$BEGIN PERFORM set_config('search_path', path, true); EXECUTE statement; RETURN true; END$$
"""
_RESTRICTED = (
    "CREATE FUNCTION pg_temp.once(text, text) RETURNS bool IMMUTABLE RETURN pg_temp.run($1, $2)",
    "CREATE INDEX ON pg_temp.appliance_call (pg_temp.once(statement, path))",
)
"""PostgreSQL undoes the settings of an index build, which can leave no cursor, deferred trigger or temporary table."""


@contextmanager
def muted(ask: Ask, end: str = "COMMIT") -> Iterator[None]:
    """Run a transaction in which no event trigger fires. After an error, the session must be closed."""
    ask("BEGIN")
    ask(f"DO $$BEGIN {MUTE} END$$")
    yield
    ask(f"DO $$BEGIN {UNMUTE} END$$")
    ask(end)


def as_owner(ask: Ask, relation: str, statement: str, search_path: str, *, commits: bool = False) -> None:
    """Run a statement inside `muted` as the relation's owner. Unlike SET ROLE, a function cannot undo this.

    `commits` works once in a session. Without it, the caller must roll back before any other statement.
    """
    ((owner,),) = ask("SELECT relowner::regrole FROM pg_class WHERE oid = $1::regclass", relation)
    ask(_RUN)
    ask(f"ALTER FUNCTION pg_temp.run(text, text) OWNER TO {owner}")
    if commits:
        ask("CREATE TEMP TABLE appliance_call (statement text, path text) USING heap")
        ask("INSERT INTO pg_temp.appliance_call VALUES ($1, $2)", statement, search_path)
        for each in _RESTRICTED:
            ask(each)
    else:
        ask("SELECT pg_temp.run($1, $2)", statement, search_path)
