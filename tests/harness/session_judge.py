"""Run random interleaved sessions through a port, repeat them on direct connections, and compare every result.

The port may refuse a statement with a clear error. The direct session then fails at the same point.
"""

from collections import Counter
from dataclasses import dataclass, field
from itertools import count
from random import Random

from psycopg import pq
from psycopg.conninfo import make_conninfo

SCHEMA = """
CREATE ROLE reader; CREATE ROLE "Reader"; GRANT reader, "Reader" TO app;
CREATE SCHEMA a; CREATE SCHEMA b; CREATE SCHEMA "B";
CREATE TABLE public.same AS SELECT 'public' AS owner; CREATE TABLE a.same AS SELECT 'a' AS owner;
CREATE TABLE b.same AS SELECT 'b' AS owner; CREATE TABLE "B".same AS SELECT 'B' AS owner;
CREATE TABLE a.other AS SELECT 1 AS one; CREATE TABLE b.other AS SELECT 'x' AS x, 2 AS two;
CREATE TABLE public.secret AS SELECT unnest(ARRAY['a', 'A', 'b', '']) AS tenant;
ALTER TABLE public.secret ENABLE ROW LEVEL SECURITY;
CREATE POLICY own ON public.secret USING (tenant = nullif(current_setting('app.tenant', true), ''));
CREATE SEQUENCE public.counter;
GRANT USAGE ON SCHEMA a, b, "B" TO PUBLIC; GRANT SELECT ON ALL TABLES IN SCHEMA public, a, b, "B" TO PUBLIC;
GRANT USAGE ON public.counter TO PUBLIC;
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
_LONG = ("y" * 1400, "'" * 900, "z" * 2900, "w" * 4000)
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
_REPORTED = ("application_name", "client_encoding", "DateStyle", "IntervalStyle", "TimeZone")
_SETTINGS = ", ".join(f"coalesce(current_setting('{name}', true), '')" for name in VALUES)
"""A custom setting that another client has defined reads as empty instead of NULL. The manual lists that."""
_READS = (
    f"SELECT current_user, {_SETTINGS}",
    f"SELECT current_user, {_SETTINGS}",
    "SELECT * FROM same",
    "SELECT * FROM other",
    "SELECT * FROM public.secret ORDER BY 1",
    "SELECT extract(epoch FROM '01.02.2020 03:00'::timestamptz), '1 day'::interval, 1 / 3::float8",
)
_UNMOVABLE = (
    ("LISTEN news", "SELECT count(*) FROM pg_listening_channels()"),
    ("SELECT pg_advisory_lock({n})", "SELECT pg_advisory_unlock({n})"),
    ("SELECT pg_try_advisory_lock_shared({n}, 1)", "SELECT pg_advisory_unlock_shared({n}, 1)"),
    ("CREATE TEMPORARY TABLE t{n} AS SELECT 1", "SELECT * FROM t{n}"),
    ("CREATE TEMPORARY TABLE t{n} ON COMMIT DROP AS SELECT 1", "SELECT * FROM t{n}"),
    ("CREATE TEMPORARY VIEW same AS SELECT 'temporary' AS owner", "SELECT * FROM same"),
    ("DECLARE c{n} CURSOR WITH HOLD FOR SELECT 1", "FETCH c{n}"),
    ("PREPARE p{n} AS SELECT 1", "EXECUTE p{n}"),
    ("SELECT nextval('public.counter') > 0", "SELECT currval('public.counter') = lastval()"),
)
_RESETS = ("RESET ALL", "DISCARD ALL", "RESET ROLE", "SET SESSION AUTHORIZATION DEFAULT", "SET TIME ZONE LOCAL")
_CLEAR_ERRORS = {b"0A000", b"54000"}
_CLIENTS, _OPEN_TRANSACTIONS = 6, 2


@dataclass(frozen=True)
class Step:
    client: int
    action: str
    """connect, close, simple, unnamed, prepared, or switch"""
    text: str = ""


@dataclass
class _Draft:
    left: int
    in_transaction: bool = False
    later: list[str] = field(default_factory=list)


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


def _statement(dice, draft, numbers, *, may_begin):
    chance = dice.random()
    if draft.in_transaction and (chance < 0.25 or draft.left <= 0):
        draft.in_transaction = False
        return dice.choice(("COMMIT", "COMMIT", "ROLLBACK"))
    if draft.in_transaction and chance < 0.4:
        return dice.choice(("SAVEPOINT s", "SAVEPOINT s", "ROLLBACK TO s", "RELEASE s"))
    if may_begin and not draft.in_transaction and chance < 0.15:
        draft.in_transaction = True
        return "BEGIN"
    chance = dice.random()
    if chance < 0.04:
        number = next(numbers)
        first, later = (each.format(n=number) for each in dice.choice(_UNMOVABLE))
        draft.later.append(later)
        return first
    if chance < 0.2 and draft.later:
        return draft.later.pop()
    return _change(dice) if chance < 0.6 else dice.choice(_READS)


def _options(dice, names):
    chosen = (name for name in names if dice.random() < 0.15)
    return " ".join(f"-c {name}={dice.choice(STARTUP[name])}" for name in chosen)


def script(seed, sessions, *, switches=0, startup=tuple(STARTUP)):
    """Return the steps of this many sessions, with switches at moments when no transaction is open."""
    dice, numbers, drafts, steps = Random(seed), count(1), {}, []
    switch_at = sorted(dice.sample(range(1, sessions), switches))
    clients = iter(range(sessions))
    while True:
        while len(drafts) < _CLIENTS and (client := next(clients, None)) is not None:
            drafts[client] = _Draft(dice.randrange(1, 24))
            steps.append(Step(client, "connect", _options(dice, startup)))
        if not drafts:
            return steps
        open_transactions = sum(each.in_transaction for each in drafts.values())
        if switch_at and switch_at[0] <= max(drafts) and not open_transactions:
            steps.append(Step(switch_at.pop(0), "switch"))
        client, draft = dice.choice(list(drafts.items()))
        draft.left -= 1
        if draft.left < 0 and not draft.in_transaction:
            steps += [Step(client, "simple", _READS[0]), Step(client, "close")]
            del drafts[client]
            continue
        text = _statement(dice, draft, numbers, may_begin=open_transactions < _OPEN_TRANSACTIONS)
        protocols = ("simple",) if "; S" in text else ("simple", "unnamed", "prepared")
        steps.append(Step(client, dice.choice(protocols), text))


def _execute(connection, step, number):
    text = step.text.encode()
    if step.action == "simple":
        return connection.exec_(text)
    if step.action == "unnamed":
        return connection.exec_params(text, [])
    name = b"s%d" % number
    prepared = connection.prepare(name, text)
    return prepared if prepared.status == pq.ExecStatus.FATAL_ERROR else connection.exec_prepared(name, [])


def _outcome(connection, result):
    assert connection.status == pq.ConnStatus.OK, connection.error_message
    rows = [[result.get_value(row, column) for column in range(result.nfields)] for row in range(result.ntuples)]
    reported = [connection.parameter_status(name.encode()) for name in _REPORTED]
    return result.error_field(pq.DiagnosticField.SQLSTATE), rows, connection.transaction_status, reported


def _is_refusal(result):
    hint = result.error_field(pq.DiagnosticField.MESSAGE_HINT) or b""
    return result.error_field(pq.DiagnosticField.SQLSTATE) in _CLEAR_ERRORS and b"session port" in hint


def _connect(dsn, options):
    connection = pq.PGconn.connect(make_conninfo(dsn, options=options).encode())
    assert connection.status == pq.ConnStatus.OK, connection.error_message
    connection.notice_handler = lambda _: None
    return connection


def _run(steps, dsn, switch, refused):
    """Return each statement's outcome by its position. A refused one has None."""
    connections, outcomes = {}, {}
    try:
        for number, step in enumerate(steps):
            connection = connections.get(step.client)
            if step.action == "connect":
                connections[step.client] = _connect(dsn, step.text)
            elif step.action == "close":
                connections.pop(step.client).finish()
            elif step.action == "switch":
                switch()
            elif number in refused:
                _fail_like(connection, step)
            else:
                result = _execute(connection, step, number)
                outcomes[number] = None if _is_refusal(result) else _outcome(connection, result)
    finally:
        for connection in connections.values():
            connection.finish()
    return outcomes


def _fail_like(connection, step):
    connection.exec_(b"ROLLBACK" if step.text == "COMMIT" else b"SELECT 1 / 0")


def _history(steps, last, refused):
    own = ((number, step) for number, step in enumerate(steps[: last + 1]) if step.client == steps[last].client)
    return "\n".join(f"{step.action}: {step.text[:200]}{' (refused)' * (number in refused)}" for number, step in own)


def judge(steps, port, direct, switch=None):
    """Fail at the first silent difference. `direct` returns a connection string. Return the counts of the outcomes."""
    found = _run(steps, port, switch, refused=())
    refused = {number for number, outcome in found.items() if outcome is None}
    expected = _run(steps, direct(), lambda: None, refused)
    for number, outcome in expected.items():
        assert found[number] == outcome, f"{_history(steps, number, refused)}\n{found[number]}\n{outcome}"
    return Counter(equal=len(expected), refused=len(refused), errors=sum(bool(each[0]) for each in expected.values()))
