"""The schema and the SQL of the random sessions. See session_judge.py."""

import struct
from dataclasses import dataclass

from tests.harness.wire import INT4, INT8, TEXT_TYPE

SCHEMA = """
CREATE ROLE reader; CREATE ROLE "Reader"; GRANT reader, "Reader" TO app;
CREATE SCHEMA a; CREATE SCHEMA b; CREATE SCHEMA "B";
CREATE TABLE public.same AS SELECT 'public' AS owner; CREATE TABLE a.same AS SELECT 'a' AS owner;
CREATE TABLE b.same AS SELECT 'b' AS owner; CREATE TABLE "B".same AS SELECT 'B' AS owner;
CREATE TABLE a.other AS SELECT 1 AS one; CREATE TABLE b.other AS SELECT 'x' AS x, 2 AS two;
CREATE TABLE public.secret AS SELECT unnest(ARRAY['a', 'A', 'b', '']) AS tenant;
ALTER TABLE public.secret ENABLE ROW LEVEL SECURITY;
CREATE POLICY own ON public.secret USING (tenant = nullif(current_setting('app.tenant', true), ''));
CREATE FUNCTION public.tenant() RETURNS text IMMUTABLE LANGUAGE plpgsql AS
  $$BEGIN RETURN current_setting('app.tenant'); END$$;
CREATE TABLE public.invoices AS TABLE public.secret;
ALTER TABLE public.invoices ENABLE ROW LEVEL SECURITY;
CREATE POLICY own ON public.invoices USING (tenant = public.tenant());
CREATE FUNCTION public.invoiced() RETURNS text LANGUAGE plpgsql AS
  'BEGIN RETURN (SELECT min(tenant) FROM public.invoices); END';
CREATE FUNCTION public.greeting() RETURNS text LANGUAGE plpgsql AS $$BEGIN RETURN 'hello ' || public.tenant(); END$$;
CREATE TABLE a.address AS SELECT 501 AS zip; CREATE TABLE b.address AS SELECT '00502' AS zip, 'b' AS town;
CREATE TABLE "B".address AS SELECT 503.5 AS zip; CREATE TABLE public.address (zip int);
CREATE FUNCTION public.whole_row() RETURNS text LANGUAGE plpgsql AS
  'DECLARE found address%ROWTYPE; BEGIN SELECT * INTO found FROM address; RETURN to_json(found); END';
CREATE FUNCTION public.one_column() RETURNS text LANGUAGE plpgsql AS
  $$DECLARE zip address.zip%TYPE := '00501'; BEGIN RETURN zip; END$$;
CREATE SEQUENCE public.counter; CREATE SEQUENCE public.cached CACHE 5;
CREATE SCHEMA migrated AUTHORIZATION app;
CREATE TABLE migrated.item AS SELECT 1 AS id, 501 AS code; ALTER TABLE migrated.item OWNER TO app;
GRANT USAGE ON SCHEMA a, b, "B", migrated TO PUBLIC;
GRANT SELECT ON ALL TABLES IN SCHEMA public, a, b, "B", migrated TO PUBLIC;
GRANT ALL ON public.counter, public.cached TO PUBLIC;
CREATE FUNCTION public.assign(name text, value text) RETURNS text LANGUAGE plpgsql AS
  'BEGIN RETURN set_config(name, value, false); END';
CREATE FUNCTION public.assign_within(name text, value text) RETURNS text LANGUAGE sql SET work_mem = '3MB' AS
  'SELECT set_config(name, value, false)';
CREATE FUNCTION public.assign_and_fail(name text, value text) RETURNS void LANGUAGE plpgsql AS
  'BEGIN PERFORM set_config(name, value, false); RAISE division_by_zero; EXCEPTION WHEN division_by_zero THEN END';
CREATE PROCEDURE public.assign_and_commit(name text, value text, fails bool) LANGUAGE plpgsql AS
  'BEGIN PERFORM set_config(name, value, false); COMMIT;
   IF fails THEN PERFORM set_config(''app.other'', ''undone'', false); RAISE division_by_zero; END IF; END';
"""
"""A superuser runs this in the database of the role `app`."""
_TEXTS = (
    "a",
    "A",
    "b",
    "",
    " ",
    "-",
    "it's",
    "back\\slash",
    "\u00e9\u00df",
    "\u00c9\u00df",
    "a;b\n",
    "x" * 130,
    "X" * 130,
)
_LONG = ("y" * 1400, "'" * 900)
VALUES = {
    "app.tenant": _TEXTS,
    "App.Other": (*_TEXTS, *_LONG),
    "search_path": ("a", "b", '"B"', '"b"', "b, a", "", '"$user", a', "$user,a", ", ".join(["b"] * 150)),
    "role": ("reader", "Reader", "none", "missing"),
    "synchronous_commit": ("off", "local", "on"),
    "statement_timeout": ("0", "70s", "2min"),
    "work_mem": ("64kB", "8MB", "wrong"),
    "random_page_cost": ("1.1", "4"),
    "enable_seqscan": ("on", "off"),
    "jit": ("on", "off"),
    "timezone": ("UTC", "Asia/Tokyo", "America/Lima", "<+03>-03"),
    "datestyle": ("ISO, DMY", "German", "SQL, MDY"),
    "intervalstyle": ("iso_8601", "postgres"),
    "application_name": ("web", "WEB", "", "'" * 63, "\u00e9"),
    "client_encoding": ("UTF8", "LATIN1"),
    "extra_float_digits": ("-3", "3"),
    "default_transaction_isolation": ("repeatable read", "read committed"),
    "default_transaction_read_only": ("on", "off"),
    "log_min_duration_statement": ("5",),
}
STARTUP = {
    "search_path": ("a", '"B"', "b"),
    "statement_timeout": ("80s", "0"),
    "jit": ("off",),
    "work_mem": ("5MB",),
    "timezone": ("Asia/Tokyo", "Europe/Oslo"),
    "application_name": ("shop", "worker"),  # the manual lists that PgBouncer misses a difference in case here
    "client_encoding": ("LATIN1",),
    "extra_float_digits": ("2",),
}
_SETTINGS = ", ".join(f"coalesce(current_setting('{name}', true), '')" for name in VALUES)
"""A custom setting that another client has defined reads as empty instead of NULL. The manual lists that."""


@dataclass(frozen=True)
class Statement:
    text: str
    values: tuple[str | bytes | None, ...] = ()
    types: tuple[int, ...] = ()
    """Declared in the Parse. The server infers the others."""

    @property
    def is_compound(self):
        return "; " in self.text


@dataclass(frozen=True)
class LastingState:
    """State that outlives its transaction, and so pins its client or is refused."""

    take: str
    uses: tuple[str, ...]
    release: str
    """Outside a transaction, it leaves no such state, whatever the settings are and whether `take` has succeeded."""


ALL_SETTINGS = Statement(f"SELECT current_user, {_SETTINGS}")
_READS = (
    ALL_SETTINGS.text,
    ALL_SETTINGS.text,
    "SELECT * FROM same",
    "SELECT * FROM other",
    "SELECT * FROM public.secret ORDER BY 1",
    "SELECT extract(epoch FROM '01.02.2020 03:00'::timestamptz), '1 day'::interval, 1 / 3::float8",
    "",
)
_AS_OWNER = "SET TRANSACTION READ WRITE; SET LOCAL ROLE NONE; "
_LASTING = (
    LastingState("LISTEN news{n}", ("SELECT pg_listening_channels() ORDER BY 1", "NOTIFY news{n}"), "UNLISTEN news{n}"),
    LastingState(
        "SELECT pg_advisory_lock({n})", ("SELECT pg_advisory_unlock({n})",), "SELECT pg_advisory_unlock_all()"
    ),
    LastingState(
        "SELECT pg_try_advisory_lock_shared({n}, 1)",
        ("SELECT pg_advisory_unlock_shared({n}, 1)",),
        "SELECT pg_advisory_unlock_shared({n}, 1)",
    ),
    LastingState(
        "CREATE TEMPORARY TABLE own AS SELECT {n} AS n{n}",
        ("SELECT * FROM own",),
        _AS_OWNER + "DROP TABLE IF EXISTS own",
    ),
    LastingState("CREATE TEMPORARY VIEW same AS SELECT 'view {n}' AS owner", ("SELECT * FROM same",), "DISCARD TEMP"),
    LastingState(
        "DECLARE held CURSOR WITH HOLD FOR SELECT generate_series({n}, {n} + 5)", ("FETCH held",), "CLOSE held"
    ),
    LastingState("PREPARE own AS SELECT {n}", ("EXECUTE own",), "DEALLOCATE own"),
    LastingState(f"SET app.large = '{'z' * 2900}'", (ALL_SETTINGS.text,), "RESET app.large"),
    LastingState(
        f"SET app.large = '{'w' * 4000}'", ("SELECT current_setting('app.large', true) > '' IS TRUE",), "RESET ALL"
    ),
)
_PROBES = (
    "SELECT count(*) FROM pg_listening_channels()",
    "SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid()",
    "SELECT count(*) FROM pg_class WHERE relnamespace = pg_my_temp_schema()",
    "SELECT count(*) FROM pg_cursors WHERE is_holdable",
    "SELECT name FROM pg_prepared_statements WHERE name !~ '^r' ORDER BY 1",  # those are the judge's own
)
"""They would show lasting state that another client has left."""
_RESETS = ("RESET ALL", "RESET ROLE", "SET SESSION AUTHORIZATION DEFAULT", "SET TIME ZONE LOCAL")
_COLUMN_TYPES = ("int", "text", "bigint", "float4", "numeric")
_AMBIGUOUS = ("00501", "00501", "501", b"1234")
"""Each of these is valid input for several of the column types, with another meaning."""
CACHING_CALLS = {
    "app.tenant": ("SELECT * FROM public.invoices", "SELECT public.invoiced()", "SELECT public.greeting()"),
    "search_path": ("SELECT public.whole_row()", "SELECT public.one_column()"),
}
"""A backend caches the value of the setting with which it first runs one of these. A direct connection does so too."""
CACHED_VALUES = {"app.tenant": ("a", "A", "b"), "search_path": ("a", "b", "B")}


def _literal(text):
    return "E'" + "".join(each if each.isascii() and each.isalnum() else f"\\u{ord(each):04x}" for each in text) + "'"


def _change(dice):
    name = dice.choice([*VALUES, "app.tenant", "search_path", "role"])
    value = _literal(dice.choice(VALUES[name]))
    arguments = f"'{name}', {value}"
    return dice.choice(
        (
            f"SET {name} = {value}",
            f"SET {name} = {value}",
            f"SET LOCAL {name} = {value}",
            f"SET {name} = {value}; SET LOCAL {name} = {_literal(dice.choice(VALUES[name]))}",
            f"SET {name} = {value}; SELECT 1 / 0",
            f"RESET {name}",
            f"SET {name} TO DEFAULT",
            f"SELECT set_config({arguments}, {dice.choice(('true', 'false'))}), repeat('.', {dice.randrange(9000)})",
            f"SELECT public.assign({arguments})",
            f"SELECT public.assign_within({arguments})",
            f"SELECT public.assign_and_fail({arguments})",
            f"CALL public.assign_and_commit({arguments}, {dice.choice(('true', 'false'))})",
            "SET SESSION CHARACTERISTICS AS TRANSACTION ISOLATION LEVEL REPEATABLE READ",
            dice.choice(_RESETS),
        )
    )


def _with_parameters(dice):
    number = dice.randrange(1, 8)
    return dice.choice(
        (
            Statement("SELECT generate_series(1, $1::int)", (str(number),)),
            Statement("SELECT generate_series(1, $1)", (struct.pack("!i", number),), (INT4,)),
            Statement("SELECT generate_series(1, $1)", (struct.pack("!q", number),), (INT8,)),
            Statement("SELECT 6 / (4 - generate_series(1, $1::int))", (str(number),)),
            Statement("SELECT $1, pg_typeof($1)::text", ("007",), (dice.choice((INT4, TEXT_TYPE)),)),
            Statement("SELECT $1::int + 1", (dice.choice((str(number), "no number", None)),)),
            Statement("SELECT $1::int - 1", (str(number),)),
            Statement("SELECT length($1), $2", ("x" * dice.randrange(9000), str(number)), (0, INT8)),
            Statement("SELECT extract(epoch FROM $1::timestamptz)", ("01.02.2020 03:00",)),
            Statement("SELECT set_config('app.tenant', $1, false)", (dice.choice(("a", "A", "b")),)),
            Statement("SELECT (CASE WHEN false THEN zip ELSE $1 END)::text FROM address", (dice.choice(_AMBIGUOUS),)),
        )
    )


def _on_sequences(dice):
    """Set the value before drawing it, so that it does not depend on other clients."""
    sequence = dice.choice(("'public.counter'", "'public.counter'", "'public.cached'"))
    draw = Statement(f"SELECT setval({sequence}, $1, false), nextval({sequence})", (str(dice.randrange(1, 10**9)),))
    return dice.choice((draw, draw, Statement(f"SELECT currval({sequence})"), Statement("SELECT lastval()")))


def on_migrated_table(dice):
    value = (dice.choice(_AMBIGUOUS),)
    return dice.choice(
        (
            Statement("SELECT * FROM migrated.item"),
            Statement("SELECT code FROM migrated.item WHERE id = $1", ("1",)),
            Statement("SELECT id FROM migrated.item WHERE code = $1", value),
            Statement("SELECT (CASE WHEN false THEN code ELSE $1 END)::text FROM migrated.item", value),
        )
    )


def ordinary(dice):
    """Return a statement that neither begins nor ends a transaction block, and leaves no lasting state."""
    kinds = {
        lambda: Statement(_change(dice)): 8,
        lambda: Statement(dice.choice(_READS)): 6,
        lambda: Statement(dice.choice(_PROBES)): 1,
        lambda: _with_parameters(dice): 4,
        lambda: _on_sequences(dice): 2,
        lambda: on_migrated_table(dice): 2,
    }
    (draw,) = dice.choices(list(kinds), list(kinds.values()))
    return draw()


def lasting_state(dice, number):
    state = dice.choice(_LASTING)
    uses = tuple(use.format(n=number) for use in state.uses)
    return LastingState(state.take.format(n=number), uses, state.release.format(n=number))


def staging(dice):
    """Return the statements of a transaction with a temporary table. Other clients give its column other types."""
    create = f"CREATE TEMPORARY TABLE staging (zip {dice.choice(_COLUMN_TYPES)}) ON COMMIT DROP"
    insert = f"INSERT INTO staging VALUES ($1) RETURNING {dice.choice(('zip', 'zip::text'))}"
    return Statement(create), Statement(insert, (dice.choice(_AMBIGUOUS),))


def migration(dice):
    """Return SQL whose result does not depend on the earlier migrations."""
    column_type = dice.choice(_COLUMN_TYPES)
    note = dice.choice(("", "", "; ALTER TABLE migrated.item ADD note text DEFAULT 'note'"))
    alter = f"ALTER TABLE migrated.item DROP IF EXISTS note, ALTER code TYPE {column_type} USING 501"
    swap = (
        f"CREATE TABLE migrated.next AS SELECT 1 AS id, 501::{column_type} AS code;"
        " GRANT SELECT ON migrated.next TO PUBLIC; DROP TABLE migrated.item; ALTER TABLE migrated.next RENAME TO item"
    )
    return dice.choice((alter, alter, swap)) + note
