"""Keep the user's event triggers out of our statements, and the superuser's rights out of the user's functions."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager

Ask = Callable[..., list[tuple[str, ...]]]
MUTE = """
PERFORM set_config('appliance.unmute', concat(
  string_agg(format('ALTER EVENT TRIGGER %I ENABLE %s;', evtname,
    CASE evtenabled WHEN 'A' THEN 'ALWAYS' ELSE 'REPLICA' END), ''),
  'SET LOCAL session_replication_role = ', quote_literal(current_setting('session_replication_role'))
), true) FROM pg_event_trigger WHERE evtenabled IN ('A', 'R');
EXECUTE (SELECT concat(string_agg(format('ALTER EVENT TRIGGER %I DISABLE;', evtname), ''),
  'SET LOCAL session_replication_role = replica') FROM pg_event_trigger WHERE evtenabled IN ('A', 'R'));
"""
UNMUTE = "EXECUTE current_setting('appliance.unmute');"
"""PL/pgSQL. Both belong in one transaction, so that no other session finds a trigger disabled."""
_RUN = """
CREATE OR REPLACE FUNCTION pg_temp.run(statement text, path text) RETURNS void LANGUAGE plpgsql SECURITY DEFINER
AS $$BEGIN PERFORM set_config('search_path', path, true); EXECUTE statement; END$$
"""


@contextmanager
def muted(ask: Ask, end: str = "COMMIT") -> Iterator[None]:
    """Run a transaction in which no event trigger fires. After an error, the session must be closed."""
    ask("BEGIN")
    ask(f"DO $$BEGIN {MUTE} END$$")
    yield
    ask(f"DO $$BEGIN {UNMUTE} END$$")
    ask(end)


def as_owner(ask: Ask, relation: str, statement: str, search_path: str) -> None:
    """Run a statement inside `muted` as the relation's owner. Unlike SET ROLE, a function cannot undo this."""
    ((owner,),) = ask("SELECT relowner::regrole FROM pg_class WHERE oid = $1::regclass", relation)
    ask(_RUN)
    ask(f"ALTER FUNCTION pg_temp.run(text, text) OWNER TO {owner}")
    ask("SELECT pg_temp.run($1, $2)", statement, search_path)
    ask("SET search_path = pg_catalog, pg_temp")
