"""Tell the errors that mean an outage from those that applications handle on purpose.

The names are PostgreSQL's: https://www.postgresql.org/docs/current/errcodes-appendix.html
"""

import re
from enum import Enum, auto
from functools import lru_cache
from typing import NamedTuple

from appliance.features.activity.rules.intents import code_of
from appliance.postgres.log.entries import Entry


class Nature(Enum):
    BROKEN = auto()
    """no working application causes it often: a missing column, a missing privilege, no memory"""
    TIMEOUT = auto()
    LOCK_TIMEOUT = auto()
    DATA = auto()
    """either a user's bad input, or a schema that no longer fits the application"""
    WRITTEN_DATA = auto()
    """the same in a write, so that the rows written tell whether any such request succeeds"""
    LOGIN = auto()
    """a refused login, which anybody who reaches the port can cause"""
    NO_SLOT = auto()
    """a login that a connection limit refuses"""
    HANDLED = auto()


class Kind(NamedTuple):
    name: str
    nature: Nature


MISSING_DATABASE = "invalid_catalog_name"
AFTERMATH = Kind("in_failed_sql_transaction", Nature.BROKEN)
"""It follows another error, and is a failure of its own only in a session that is never rolled back."""
_GENERATED_DUPLICATE = Kind("a sequence is behind its table's keys", Nature.WRITTEN_DATA)
_BROKEN = Nature.BROKEN
_HANDLED = Nature.HANDLED
_CONDITIONS = (
    # Several causes share these states, so the message decides first.
    ("", "statement_timeout", Nature.TIMEOUT, "canceling statement due to statement timeout"),
    ("", "transaction_timeout", Nature.TIMEOUT, "terminating connection due to transaction timeout"),
    ("", "lock_timeout", Nature.LOCK_TIMEOUT, "canceling statement due to lock timeout"),
    ("", "conflict with recovery", Nature.TIMEOUT, r"\w+ \w+ due to conflict with recovery"),
    ("", "database closed to connections", Nature.LOGIN, 'database ".*" is not currently accepting connections'),
    ("", "no CONNECT privilege", Nature.LOGIN, 'permission denied for database "'),
    ("", "row-level security", Nature.DATA, "(new|target) row violates row-level security"),
    ("", "integer out of range", _BROKEN, "(smallint|integer|bigint) out of range"),
    ("", "no partition for the row", _BROKEN, "no partition of relation .* found for row"),
    ("57014", "query_canceled", _HANDLED, "canceling |COPY from stdin failed"),
    ("55P03", "lock_not_available", _HANDLED, "could not obtain lock "),
    ("40001", "serialization_failure", _HANDLED, "could not serialize access|tuple to be locked was already moved"),
    ("40P01", "deadlock_detected", _HANDLED, "deadlock detected"),
    ("23505", "unique_violation", _HANDLED, "duplicate key value|could not create unique index"),
    ("23503", "foreign_key_violation", _HANDLED, ".* violates (RESTRICT setting of )?foreign key constraint"),
    ("23514", "check_violation", _HANDLED, ".* violates (check|partition) constraint"),
    ("23P01", "exclusion_violation", _HANDLED, "conflicting key value violates"),
    ("23502", "not_null_violation", Nature.DATA, "null value in column|domain .* does not allow null"),
    ("P0002", "no_data_found", _HANDLED, "query returned no rows"),
    ("P0001", "raise_exception", _HANDLED, ""),
    ("42P05", "duplicate_prepared_statement", _BROKEN, "prepared statement .* already exists"),
    ("26000", "invalid_sql_statement_name", _BROKEN, "(unnamed )?prepared statement .*does not exist"),
    ("42P07 42P06 42P04 42710 42701 42723", "duplicate_object", _HANDLED, ".* already exists( |$)"),
    ("22P02 22007", "invalid_text_representation", Nature.DATA, "invalid input |malformed "),
    ("22001", "string_data_right_truncation", Nature.DATA, "value too long"),
    ("25P03", "idle_in_transaction_session_timeout", _BROKEN, "terminating connection due to idle-in-transaction"),
    ("22012", "division_by_zero", Nature.DATA, "division by zero"),
    ("2200H", "sequence_generator_limit_exceeded", _BROKEN, "nextval: reached "),
    ("28P01", "invalid_password", Nature.LOGIN, r"\S+ authentication failed for user"),
    ("28000", "invalid_authorization_specification", Nature.LOGIN, "(no )?pg_hba.conf |role .* is not permitted to"),
    ("3D000", MISSING_DATABASE, Nature.LOGIN, 'database ".*" does not exist'),
    ("53300", "too_many_connections", Nature.NO_SLOT, "sorry, too many|too many connections|remaining connection sl"),
    ("42703", "undefined_column", _BROKEN, "column .* does not exist|record .* has no field"),
    ("42P01", "undefined_table", _BROKEN, "(relation|table) .* does not exist|missing FROM-clause"),
    ("42883", "undefined_function", _BROKEN, "(function|procedure|operator) .*does not exist"),
    ("3F000", "invalid_schema_name", _BROKEN, "schema .* does not exist|no schema has been selected"),
    ("42704", "undefined_object", _BROKEN, ".* does not exist|unrecognized configuration parameter"),
    ("42501", "insufficient_privilege", _BROKEN, "permission denied|must be (owner|superuser)"),
    ("42601", "syntax_error", _BROKEN, "syntax error at |INSERT has more "),
    ("42804", "datatype_mismatch", _BROKEN, "column .* is of type|structure of query does not match"),
    ("42702 42725", "ambiguous_column", _BROKEN, ".* is (ambiguous|not unique)$"),
    ("42P10", "invalid_column_reference", _BROKEN, "there is no unique or exclusion constraint"),
    ("25006", "read_only_sql_transaction", _BROKEN, "cannot .* (in a read-only transaction|during recovery)"),
    ("0A000", "feature_not_supported", _BROKEN, "cached plan must not change|cannot access temporary or unlogged"),
    ("53100", "disk_full", _BROKEN, ".*: No space left on device"),
    ("53200", "out_of_memory", _BROKEN, "out of (shared )?memory"),
    ("53400", "configuration_limit_exceeded", _BROKEN, "temporary file size exceeds"),
    ("54001", "statement_too_complex", _BROKEN, "stack depth limit exceeded"),
    ("54000", "program_limit_exceeded", _BROKEN, "database is not accepting commands"),
    ("2F005", "function_executed_no_return_statement", _BROKEN, "control reached end of "),
    ("55000", "object_not_in_prerequisite_state", _BROKEN, ".* (has not been populated|not have a replica identity)"),
    ("58P01 58030", "system_error", _BROKEN, "could not (open|read|write|access|load|extend) "),
    ("XX001 XX002", "data_corrupted", _BROKEN, "invalid page in block|missing chunk number"),
    ("08001 08006", "connection_failure", _BROKEN, "could not connect to |connection to the remote node"),
)
"""The SQLSTATEs, the name, the nature, and the beginning of the English messages. The first match counts."""
_BY_STATE = {state: Kind(name, nature) for states, name, nature, _ in _CONDITIONS for state in states.split()}
_BY_MESSAGE = [(re.compile(text), states, Kind(name, nature)) for states, name, nature, text in _CONDITIONS if text]
_BROKEN_CLASSES = ("08", "0A", "2F", "39", "42", "53", "54", "58", "XX")
_DATA_CLASSES = ("20", "21", "22", "25", "27", "38", "55")
_AFTERMATH = "current transaction is aborted"
_AT_RAISE = re.compile(r"PL/pgSQL function .* at (RAISE|ASSERT)$", re.MULTILINE)
_MONITORING = re.compile(
    r"\bpg_(stat|ls_|replication_|current_(wal|xlog)|last_(wal|xlog|xact)|(wal|xlog)|settings|locks|database|"
    r"tablespace|buffercache|control_|shadow|authid|hba_)",
    re.IGNORECASE,
)
_MIGRATION = re.compile(r"(^|;)\s*(ALTER|DROP|REINDEX|VACUUM|CLUSTER|CREATE\s+(UNIQUE\s+)?INDEX)\b", re.IGNORECASE)
_WRITE = re.compile(r"\b(INSERT\s+INTO|MERGE\s+INTO|UPDATE\s+\S+\s+SET)\b", re.IGNORECASE)
_ADVISORY_WAIT = re.compile(r"\bpg_advisory_(xact_)?lock", re.IGNORECASE)
_MISSING_ROLE = re.compile('role ".*" does not exist')
_INTEGER_KEY = re.compile(r"Key \((\w+)\)=\((\d{1,19})\) already exists")
_INSERT_COLUMNS = re.compile(r'insert into [\w."]+ ?\(([\w", ]+)\) ?values')
_RAISED = _BY_STATE["P0001"]
REJECTIONS = frozenset(_BY_STATE[state] for state in ("23505", "23503", "23514", "23P01", "P0001", "P0002"))
"""The handled errors that a defect can cause in every request. The others need a rival that succeeds, or do no harm."""


def classify(entry: Entry, *, has_context: bool = True) -> Kind | None:
    """Return None if no request of an application has failed with this entry.

    `has_context`: the log has CONTEXT lines, which tell RAISE EXCEPTION from an error of PostgreSQL that is not listed.
    """
    if entry.state == "25P02" or entry.message.startswith(_AFTERMATH):
        return AFTERMATH
    if _AT_RAISE.match(entry.part("CONTEXT")):  # it can have any SQLSTATE and any text
        return _RAISED
    kind = _listed(entry.message, entry.state)
    if entry.level == "FATAL":
        return _of_ended_session(entry, kind)
    if kind is None:
        kind = _unlisted(entry.state, has_context=has_context)
    code = code_of(entry.part("STATEMENT"))
    if _MONITORING.search(code) or _MIGRATION.search(code):
        return None
    if kind == _BY_STATE["23505"] and _has_generated_key(entry, code):
        return _GENERATED_DUPLICATE
    is_timeout = kind.nature in {Nature.TIMEOUT, Nature.LOCK_TIMEOUT}
    if is_timeout and _ADVISORY_WAIT.search(code):  # an election, or a job that runs only once
        return Kind(kind.name, _HANDLED)
    if kind.nature is Nature.DATA and _WRITE.search(code):
        return Kind(kind.name, Nature.WRITTEN_DATA)
    return kind


def _has_generated_key(entry: Entry, code: str) -> bool:
    """Return whether the server has chosen the duplicate primary key itself, which no application expects."""
    key = _INTEGER_KEY.match(entry.part("DETAIL"))
    columns = _INSERT_COLUMNS.match(code)
    # With a context, the error is that of a trigger's statement.
    if key is None or columns is None or entry.part("CONTEXT") or not entry.message.endswith('_pkey"'):
        return False
    is_single_row = int(key[2]) <= 1  # a constant default keeps such a table from getting a second row
    return not is_single_row and key[1].lower() not in re.findall(r"\w+", columns[1])


@lru_cache(maxsize=256)
def _listed(message: str, state: str) -> Kind | None:
    for pattern, states, kind in _BY_MESSAGE:
        if not (states and state) and pattern.match(message):
            return kind
    return _BY_STATE.get(state)


def _unlisted(state: str, *, has_context: bool) -> Kind:
    if not state:
        return Kind("other errors", Nature.DATA) if has_context else _RAISED
    name = f"SQLSTATE {state}"
    if state.startswith(_BROKEN_CLASSES):
        return Kind(name, _BROKEN)
    return Kind(name, Nature.DATA if state.startswith(_DATA_CLASSES) else _HANDLED)


def _of_ended_session(entry: Entry, kind: Kind | None) -> Kind | None:
    """Most FATAL entries are no failure: a shutdown, an idle session's timeout, a lost connection."""
    if _MISSING_ROLE.match(entry.message):
        return _BY_STATE["28000"]
    if kind is None or kind.nature is _HANDLED or kind == _BY_STATE["08006"]:
        return None
    return kind
