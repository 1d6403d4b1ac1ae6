"""Digest, export and replace the rows of one relation, in a text form that no setting or version changes."""
# ruff: noqa: S608

import shutil
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager
from pathlib import Path

from appliance.features.upgrade.jobs.server import Server
from appliance.features.upgrade.jobs.user_code import Ask, as_owner, muted
from appliance.postgres.util.errors import PostgresError
from appliance.words import size

_EXACT = (
    "datestyle=ISO", "intervalstyle=postgres", "timezone=UTC", "extra_float_digits=3", "bytea_output=hex",
    "lc_monetary=C", "array_nulls=on", "xmloption=content", "quote_all_identifiers=off",
)  # fmt: skip
_LIMIT_S = 86400.0
_SPACE_FACTOR = 4
"""The file, its temporary table, the relation and its WAL."""
_BATCH = 50
_DIGEST = """
SELECT count(*), coalesce(sum(octet_length(line)), 0), sum(hashtextextended(line COLLATE "C", 0))
FROM (SELECT ROW(t.*)::text FROM ONLY {} t OFFSET 0) AS t (line)
"""
_COLUMNS = """
SELECT string_agg(quote_ident(attname), ', ' ORDER BY attnum) FROM pg_attribute
WHERE attrelid = $1::regclass AND attnum > 0 AND NOT attisdropped AND attgenerated = ''
"""
_KIND = "relkind, relhasrules, relchecks, relforcerowsecurity, relacl"
_SET_KIND = f"UPDATE pg_class SET ({_KIND}) = ($2, $3, $4, $5, nullif($6, '')::aclitem[]) WHERE oid = $1::regclass"
_FILE = "SELECT format('%L (ENCODING %L)', $1::text, getdatabaseencoding())"


def session(server: Server, database: str) -> AbstractContextManager[Ask]:
    return server.session(database, " ".join(f"-c {each}" for each in _EXACT), _LIMIT_S)


def read_each(ask: Ask, query: str, relations: Sequence[str]) -> Iterator[tuple[str, ...]]:
    """Yield each relation with the one row that the query returns for it, in few round trips and with few locks."""
    for at in range(0, len(relations), _BATCH):
        batch = enumerate(relations[at : at + _BATCH], at)
        found = ask(" UNION ALL ".join(f"SELECT {number}, * FROM ({query.format(name)}) t" for number, name in batch))
        yield from ((relations[int(number)], *values) for number, *values in found)


def digests(ask: Ask, relations: Sequence[str]) -> dict[str, str]:
    """Return the number of rows, their size and a sum of their hashes. They use no equality of the columns' types."""
    return {name: " ".join(values) for name, *values in read_each(ask, _DIGEST, relations)}


def digest(ask: Ask, relation: str) -> str:
    return digests(ask, [relation])[relation]


def check_space(file: Path, wanted: str) -> None:
    """Raise PostgresError if a copy of the rows with this digest could fill the disk."""
    if (needed_bytes := _SPACE_FACTOR * int(wanted.split()[1])) > shutil.disk_usage(file.parent).free:
        raise PostgresError(f"the copy needs {size(needed_bytes)} in {file.parent}; free some space")


def export(ask: Ask, relation: str, file: Path) -> str:
    """Write the rows to the file, and return their digest."""
    ask("BEGIN ISOLATION LEVEL REPEATABLE READ")
    try:
        check_space(file, found := digest(ask, relation))
        ask(f"COPY (SELECT ROW(t.*)::text FROM ONLY {relation} t) TO {ask(_FILE, str(file))[0][0]}")
    finally:
        ask("ROLLBACK")
    return found


def load(ask: Ask, relation: str, file: Path, wanted: str) -> None:
    """Replace the rows by those of the file, and commit only if they have the wanted digest.

    No statement stores given rows in a materialized view, and old rows may violate a NOT VALID constraint. So the
    relation is a plain table without restrictions during this transaction.
    """
    ((name, *kind),) = ask(f"SELECT oid::regclass, {_KIND} FROM pg_class WHERE oid = $1::regclass", relation)
    ((columns,),) = ask(_COLUMNS, name)
    with muted(ask):
        ask("CREATE TEMP TABLE appliance_rows (line text) USING heap ON COMMIT DROP")
        ask("GRANT SELECT ON pg_temp.appliance_rows TO PUBLIC")
        ask(f"COPY pg_temp.appliance_rows FROM {ask(_FILE, str(file))[0][0]}")
        ask(_SET_KIND, name, "r", "f", "0", "f", "")
        source = f"SELECT r.* FROM pg_temp.appliance_rows, pg_catalog.unnest(ARRAY[line::{name}]) r"
        insert = f"INSERT INTO {name} {columns and f'({columns})'} OVERRIDING SYSTEM VALUE"
        empty = f"{'TRUNCATE' if kind[0] == 'm' else 'DELETE FROM'} ONLY {name}"
        as_owner(ask, name, f"{empty}; {insert} SELECT {columns} FROM ({source}) r", '"$user", public')
        ask(_SET_KIND, name, *kind)
        if digest(ask, name) != wanted:
            raise PostgresError("the old version reads other values from the copied rows")
