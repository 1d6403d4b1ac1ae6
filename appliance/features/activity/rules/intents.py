"""Tell from a statement why a session takes a lock. Only these facts are kept, never the text."""

import math
import re
from enum import Enum, auto
from typing import NamedTuple


class Table(Enum):
    """What a table's name says about its use."""

    OTHER = auto()
    MIGRATIONS = auto()
    LOCKS = auto()
    JOBS = auto()


class Intent(NamedTuple):
    """The defaults are those of an ordinary request, which is assumed while the statement is unknown."""

    changes_schema: bool = False
    """its current or last statement is DDL or maintenance"""
    locks_row: bool = False
    """SELECT ... FOR UPDATE or its like"""
    locks_for_session: bool = False
    """pg_advisory_lock(), and not its variant for one transaction"""
    locks_for_transaction: bool = False
    """pg_advisory_xact_lock()"""
    table: Table = Table.OTHER
    has_changed_schema: bool = False
    """its transaction holds a lock that only DDL takes"""
    idle_s: float = math.inf


MIGRATION_TOOL = re.compile(r"migrat|flyway|liquibase|alembic|schema.engine", re.IGNORECASE)
"""in an application_name"""
_SHARD = r"(_[0-9]{6,})?"
_TABLES = {
    # Rails, Ecto, golang-migrate, Django, Knex, Prisma, Laravel, TypeORM; Flyway, Liquibase, Alembic, goose, and others
    Table.MIGRATIONS: re.compile(
        r"((.*_)?migrations?(_(locks?|history|versions?))?|(.*_)?schema_(history|versions?|locks?)|schemaversions"
        rf"|databasechangelog(lock)?|alembic_version.*|goose_db_version|sequelizemeta|__efmigrations.*){_SHARD}"
    ),
    Table.LOCKS: re.compile(rf"((.*_)?(locks?|mutex(es)?|leaders?|leadership|election)|shedlock){_SHARD}"),
    Table.JOBS: re.compile(rf"(.*_)?(jobs?|queues?|cron|schedules?|scheduler|migrat.*|deploy.*){_SHARD}"),
}
# An unclosed text or comment is the end of a statement that PostgreSQL has shortened.
_NOT_CODE = re.compile(r"'[^']*(?:'|\Z)|--[^\n]*|/\*.*?(?:\*/|\Z)", re.DOTALL)
_DDL = re.compile(
    r"(?:^|;|\bbegin\b) ?(?:create (?!(?:local |global )?temp)"
    r"|(?:alter|drop|truncate|refresh|reindex|cluster|vacuum)\b)"
)
_FOR_UPDATE = re.compile(r"\bfor (?:no key )?update\b")
_SESSION_LOCK = re.compile(r"\bpg_advisory_lock(?:_shared)? ?\(")
_TRANSACTION_LOCK = re.compile(r"\bpg_advisory_xact_lock(?:_shared)? ?\(")
_TABLE = re.compile(r'\b(?:from|into|update|lock(?: table)?) (?:only )?([\w."]+)')


def code_of(statement: str) -> str:
    """Return the statement in lower case, without its string literals and comments."""
    return " ".join(_NOT_CODE.sub(" ", statement).lower().split())


def intent_of(statement: str) -> Intent:
    code = code_of(statement)
    table = _TABLE.search(code)
    return Intent(
        changes_schema=bool(_DDL.search(code)),
        locks_row=bool(_FOR_UPDATE.search(code)),
        locks_for_session=bool(_SESSION_LOCK.search(code)),
        locks_for_transaction=bool(_TRANSACTION_LOCK.search(code)),
        table=table_kind(table[1]) if table else Table.OTHER,
    )


def table_kind(name: str) -> Table:
    bare = name.rpartition(".")[2].strip('"').lower()
    return next((kind for kind, pattern in _TABLES.items() if pattern.fullmatch(bare)), Table.OTHER)
