"""Digest, export and replace the rows of one relation, in a text form that no setting or version changes."""
# ruff: noqa: S608

from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path

from appliance.features.upgrade.jobs.server import Server
from appliance.features.upgrade.jobs.user_code import Ask, as_owner, muted
from appliance.postgres.client import unprivileged
from appliance.postgres.client.unprivileged import Reader
from appliance.postgres.util import disk_space
from appliance.postgres.util.errors import PostgresError
from appliance.words import size

_EXACT = (
    "datestyle=ISO", "intervalstyle=postgres", "timezone=UTC", "extra_float_digits=3", "bytea_output=hex",
    "lc_monetary=C", "array_nulls=on", "xmloption=content", "quote_all_identifiers=off",
)  # fmt: skip
_OPTIONS = " ".join(f"-c {each}" for each in _EXACT)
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
_PLAIN = "relkind, relhasrules, relchecks, relforcerowsecurity, relacl", "'r', false, 0, false, NULL"
_RELATION = """
SELECT oid, oid::regclass, relkind, relowner::regrole, relnamespace, concat_ws(', ', (
  SELECT substr(setting, 13) FROM pg_db_role_setting, unnest(setconfig) AS setting
  WHERE setrole IN (0, relowner) AND setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_catalog))
    AND starts_with(setting, 'search_path=') ORDER BY setrole DESC, setdatabase DESC LIMIT 1
), '"$user", public', relnamespace::regnamespace) FROM pg_class WHERE oid = $1::regclass
"""
"""The last column is the owner's search_path, which the functions of an index may need."""
_FILE = "SELECT format('%L (ENCODING %L)', $1::text, getdatabaseencoding())"


def session(server: Server, database: str) -> AbstractContextManager[Ask]:
    """Open the superuser's session, which must plan no query on a user's table."""
    return server.session(database, _OPTIONS)


def reader(server: Server, database: str, settings: str = "") -> AbstractContextManager[Reader]:
    return unprivileged.reader(server.conninfo(database, f"{_OPTIONS} {settings}"))


def read_each(read: Reader, query: str, relations: Sequence[str]) -> Iterator[tuple[str, ...]]:
    """Yield each relation with the one row that the query returns for it, in few round trips and with few locks."""
    for at in range(0, len(relations), _BATCH):
        batch = enumerate(relations[at : at + _BATCH], at)
        found = read(" UNION ALL ".join(f"SELECT {number}, * FROM ({query.format(name)}) t" for number, name in batch))
        yield from ((relations[int(number)], *values) for number, *values in found)


def digests(read: Reader, relations: Sequence[str]) -> dict[str, str]:
    """Return the number of rows, their size and a sum of their hashes. They use no equality of the columns' types."""
    return {name: " ".join(values) for name, *values in read_each(read, _DIGEST, relations)}


def digest(read: Reader, relation: str) -> str:
    return digests(read, [relation])[relation]


def check_space(file: Path, wanted: str) -> None:
    """Raise PostgresError if a copy of the rows with this digest could fill the disk."""
    needed_bytes = _SPACE_FACTOR * int(wanted.split()[1])
    if not disk_space.measure(file.parent).fits(needed_bytes):  # nothing would stop the COPY on the running primary
        raise PostgresError(f"the copy needs {size(needed_bytes)} in {file.parent}; free some space")


def export(read: Reader, relation: str, file: Path) -> str:
    """Write the rows to the file, and return their digest."""
    with read.snapshot():
        check_space(file, found := digest(read, relation))
        read.copy(f"SELECT ROW(t.*)::text FROM ONLY {relation} t", file)
    return found


def load(ask: Ask, relation: str, file: Path, wanted: str) -> None:
    """Replace the rows by those of the file, and commit only if they have the wanted digest.

    No statement stores given rows in a materialized view, old rows may violate a constraint, and an outer join can
    store NULL in any domain. So the relation is a plain table without restrictions during this transaction.
    """
    ((oid, name, kind, owner, schema, search_path),) = ask(_RELATION, relation)
    ((columns,),) = ask(_COLUMNS, name)
    with muted(ask):
        ask("CREATE TEMP TABLE appliance_rows (line text) USING heap ON COMMIT DROP")
        ask("GRANT SELECT ON pg_temp.appliance_rows TO PUBLIC")
        ask("CREATE TEMP TABLE appliance_digest (rows int8, bytes numeric, hash numeric) USING heap ON COMMIT DROP")
        ask("GRANT INSERT ON pg_temp.appliance_digest TO PUBLIC")
        ask(f"COPY pg_temp.appliance_rows FROM {ask(_FILE, str(file))[0][0]}")
        ask(f"ALTER TABLE {name} OWNER TO {owner}")  # LOCK rejects a materialized view; autovacuum updates pg_class too
        source = f"SELECT r.* FROM pg_temp.appliance_rows, pg_catalog.unnest(ARRAY[line::{name}]) r"
        insert = f"INSERT INTO {name} {columns and f'({columns})'} OVERRIDING SYSTEM VALUE"
        empty = f"{'TRUNCATE' if kind == 'm' else 'DELETE FROM'} ONLY {name}"
        # The text of a value can depend on the path, as that of a regclass does.
        measure = f"SET LOCAL search_path = pg_catalog; INSERT INTO pg_temp.appliance_digest {_DIGEST.format(name)}"
        statements = f"{empty}; {insert} SELECT {columns} FROM ({source}) r; {measure}"
        with (
            _overridden(ask, "pg_class", f"oid = {oid}", *_PLAIN),
            _overridden(ask, "pg_namespace", f"oid = {schema}", "nspacl", "ARRAY[makeaclitem(0, 10, 'USAGE', false)]"),
            _overridden(ask, "pg_type", "typnotnull AND oid >= 16384", "typnotnull", "false"),
            _overridden(ask, "pg_constraint", "contypid >= 16384", "contype", "'n'"),
        ):
            as_owner(ask, name, statements, search_path, commits=True)
        if [" ".join(row) for row in ask("TABLE pg_temp.appliance_digest")] != [wanted]:
            raise PostgresError("the old version reads other values from the copied rows")


@contextmanager
def _overridden(ask: Ask, catalog: str, condition: str, columns: str, values: str) -> Iterator[None]:
    """Change rows of a catalog for a part of a transaction."""
    ((saved,),) = ask(
        f"SELECT to_json(ARRAY(SELECT t FROM (SELECT oid, {columns} FROM {catalog} WHERE {condition}) t))"
    )
    ask(f"UPDATE {catalog} SET ({columns}) = ROW({values}) WHERE {condition}")
    yield
    source = f"json_populate_recordset(NULL::{catalog}, $1) s WHERE c.oid = s.oid"
    ask(f"UPDATE {catalog} c SET ({columns}) = (SELECT {columns} FROM (SELECT s.*) t) FROM {source}", saved)
