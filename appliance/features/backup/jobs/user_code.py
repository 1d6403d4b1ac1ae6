"""Keep the user's event triggers, checks and functions from disturbing work in a database that has no clients."""

from collections.abc import Iterator
from contextlib import contextmanager

from appliance.frozen import replace
from appliance.postgres.client.database import Ask, Database
from appliance.postgres.client.search_path import as_sql, names_of

_SEARCH_PATH = """
    SELECT concat_ws(', ', (
        SELECT nullif(substr(line, 13), '""') FROM pg_db_role_setting JOIN pg_database d ON d.oid = setdatabase,
            unnest(setconfig) line
        WHERE datname = current_database() AND setrole = 0 AND starts_with(line, 'search_path=')
    ), 'public', (SELECT string_agg(DISTINCT extnamespace::regnamespace::text, ', ') FROM pg_extension
        WHERE extnamespace <> 'pg_catalog'::regnamespace))
"""
_WITHOUT_PATH = """
    SELECT oid::regprocedure, nullif(pronamespace, 'pg_catalog'::regnamespace)::regnamespace FROM pg_proc
    WHERE oid >= 16384 AND prolang > 13 AND prosrc <> '' AND provolatile = 'i'
        AND NOT EXISTS (SELECT FROM unnest(proconfig) line WHERE starts_with(line, 'search_path='))
"""


@contextmanager
def without_event_triggers(database: Database) -> Iterator[Ask]:
    """Run one transaction. Before PostgreSQL 17, no setting stops a trigger that is enabled `ALWAYS`."""
    with database.session() as ask:
        ask("BEGIN")
        triggers = ask("SELECT oid, evtenabled FROM pg_event_trigger")
        ask("UPDATE pg_event_trigger SET evtenabled = 'D'")
        yield ask
        for trigger in triggers:
            ask("UPDATE pg_event_trigger SET evtenabled = $2 WHERE oid = $1", *trigger)
        ask("COMMIT")


@contextmanager
def without_checks(database: Database) -> Iterator[None]:
    """Make the checks of tables and domains pass. After an error the database must be dropped.

    A check may read the clock or another table, and then rejects stored rows. It would also run as the superuser.
    Dropping and adding it would lose its inheritance and its comment. An outer join can store NULL in any domain.
    """
    with database.session() as ask:
        ask("CREATE TEMP TABLE saved AS SELECT oid, conbin FROM pg_constraint WHERE contype = 'c' AND oid >= 16384")
        ask("ALTER TABLE saved ADD CHECK (true)")
        ask(
            "UPDATE pg_constraint SET conbin = (SELECT conbin FROM pg_constraint WHERE conrelid = 'saved'::regclass)"
            " WHERE oid IN (SELECT oid FROM saved)"
        )
        domains = ask("UPDATE pg_type SET typnotnull = false WHERE typnotnull AND oid >= 16384 RETURNING oid")
        yield
        for domain in domains:
            ask("UPDATE pg_type SET typnotnull = true WHERE oid = $1", *domain)
        ask("UPDATE pg_constraint c SET conbin = saved.conbin FROM saved WHERE c.oid = saved.oid")
        ask("DROP TABLE saved")


def usual_search_path(database: Database) -> str:
    return database.column(_SEARCH_PATH)[0]


@contextmanager
def with_search_path(database: Database, path: str) -> Iterator[None]:
    """Let the functions of indexes and generated columns find unqualified names. PostgreSQL's tools clear the path."""
    with database.session() as ask:
        functions = [row for row in ask(_WITHOUT_PATH) if is_spellable(row[0])]
        for function, schema in functions:
            ask(f"ALTER FUNCTION {function} SET search_path = {as_sql(names_of(f'{path}, {schema}'))}")
        yield
        for function, _ in functions:
            ask(f"ALTER FUNCTION {function} RESET search_path")


def is_spellable(text: str) -> bool:
    """A database without an encoding may have names that are not UTF-8."""
    return "\N{REPLACEMENT CHARACTER}" not in text


def in_own_encoding(database: Database) -> Database:
    """Return the database with a client encoding in which all its names can be read."""
    plain = database.column("SHOW server_encoding") == ["SQL_ASCII"]
    return replace(database, encoding="SQL_ASCII" if plain else "UTF8")


def roll_back_prepared(database: Database) -> list[str]:
    """End the prepared transactions of a temporary copy. They are not committed at the target, and may hold locks."""
    names = database.column("SELECT gid FROM pg_prepared_xacts WHERE database = current_database()")
    for name in names:
        database.execute("ROLLBACK PREPARED %L", name)
    return names
