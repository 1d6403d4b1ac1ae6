"""Compare the rows of an extract with their source, and carry those of materialized views, which pg_dump omits."""
# ruff: noqa: S608

from collections import Counter
from collections.abc import Iterable, Sequence
from pathlib import Path
from zipfile import ZIP_DEFLATED, ZipFile

from appliance.features.backup.jobs.user_code import is_spellable
from appliance.frozen import frozen
from appliance.postgres.client.database import Database
from appliance.postgres.client.unprivileged import Reader
from appliance.postgres.util.errors import PostgresError

VIEWS = "views.zip"
_RELATIONS = """
    SELECT c.oid, c.oid::regclass, encode(convert_to(c.oid::regclass::text, 'SQL_ASCII'), 'hex'), relkind,
        coalesce(pg_partition_root(c.oid), c.oid::regclass),
        (SELECT string_agg(format('hashtextextended(ROW(t.%I)::text COLLATE "C", 0)', attname), ',' ORDER BY attname)
            FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped AND attgenerated <> 'v'),
        (SELECT extname FROM pg_depend JOIN pg_extension e ON e.oid = refobjid
            WHERE (classid, objid, deptype) = (c.tableoid, c.oid, 'e'))
    FROM pg_class c WHERE c.oid >= 16384 AND relkind IN ('r', 'p', 'm', 'S') AND relpersistence = 'p' AND relispopulated
    ORDER BY c.oid
"""


@frozen
class Relation:
    oid: str
    name: str
    name_hex: str
    """in the encoding of the database"""
    kind: str
    root: str
    """the top of its tree of partitions, or itself"""
    columns: str
    """an expression for the hash of each"""
    extension: str


def stored_relations(database: Database) -> list[Relation]:
    return [Relation(*row) for row in database.ask(_RELATIONS)]


def measure(read: Reader, relations: Iterable[Relation]) -> tuple[dict[str, int], dict[str, str]]:
    """Return the row counts by table, and digests by root: a hash partition of an enum gets other rows in a load."""
    rows, counts, sums = dict[str, int](), Counter[str](), Counter[str]()
    for each in (each for each in relations if each.kind != "S" and is_spellable(each.name + each.columns)):
        # Column by column, because the text of a whole row may exceed the limit of 1 GB.
        row = f"hashint8extended(hash_array_extended(ARRAY[{each.columns}]::int8[], 0), 1)"
        ((count, digest),) = read(f"SELECT count(*), sum({row}) FROM ONLY {each.name} t")
        rows[each.name] = int(count)
        counts[each.root] += int(count)
        sums[each.root] += int(digest or 0)
    return rows, {root: f"{count} {sums[root]}" for root, count in counts.items()}


def save_views(read: Reader, names: Sequence[str], directory: Path) -> None:
    file = directory / "rows"
    with ZipFile(directory / VIEWS, "w", ZIP_DEFLATED, compresslevel=1) as archive:
        for number, name in enumerate(names):
            read.copy(f"TABLE {name}", file)
            archive.write(file, str(number))
            file.unlink()


def fill_view(database: Database, name: str, number: int, directory: Path) -> bool:
    """Store the rows, and return whether the view has indexes, which the caller must rebuild.

    Only REFRESH may write to a materialized view, so it is a table for the length of one transaction. Its indexes are
    hidden meanwhile, because their functions would run as the superuser.
    """
    is_indexed = "SELECT relhasindex FROM pg_class WHERE oid = $1::regclass AND relkind = 'm'"
    become = "UPDATE pg_class SET relkind = $2, relhasindex = $3, relispopulated = true WHERE oid = $1::regclass"
    copy = "SELECT format('COPY %s FROM %L (ENCODING %L)', $1::text, $2::text, getdatabaseencoding())"
    with ZipFile(directory / VIEWS) as archive, database.session() as ask:
        ask("BEGIN")
        if not (found := ask(is_indexed, name)):  # a table could have triggers
            raise PostgresError(f"{name} is no longer a materialized view")
        ask(become, name, "r", "f")
        file = archive.extract(str(number), directory)
        ask(ask(copy, name, file)[0][0])
        ask(become, name, "m", found[0][0])
        ask("COMMIT")
    Path(file).unlink()
    return found[0][0] == "t"
