"""Write the SQL for the objects that `DROP TABLE … CASCADE` removes with the tables, and that their extract lacks."""

from collections.abc import Collection, Sequence
from pathlib import Path

from appliance.features.backup.recovery.pg_restore import Archive, with_parts
from appliance.features.backup.recovery.scope import graph_of, oid_array, reachable
from appliance.postgres.client.database import Database
from appliance.postgres.util.stall import Stall
from appliance.postgres.util.subprocesses import run

_DROPPED_WITH = """
    SELECT refclassid || ' ' || refobjid, classid || ' ' || objid, deptype <> 'n' FROM pg_depend
    WHERE refobjid >= 16384 AND objsubid = 0 AND deptype <> 'e'
    UNION SELECT classid || ' ' || objid, refclassid || ' ' || refobjid, false FROM pg_depend
    WHERE refobjid >= 16384 AND objsubid = 0 AND deptype = 'i'
"""
"""An object, one that goes with it, and whether that is its part. A view goes with the rule that defines it."""
_NOT_IN_THE_EXTRACT = """
    SELECT tableoid || ' ' || oid FROM pg_publication_rel WHERE prrelid = ANY ($1::oid[])
    UNION ALL SELECT unnest(ARRAY[tableoid || ' ' || oid, '2606 ' || tgconstraint]) FROM pg_trigger
    WHERE tgconstrrelid = ANY ($1::oid[]) AND tgrelid <> ALL ($1::oid[]) AND NOT tgisinternal
    UNION ALL SELECT tableoid || ' ' || oid FROM (
        SELECT tableoid, oid, conrelid FROM pg_constraint WHERE contype IN ('f', 't')
        UNION ALL SELECT tableoid, oid, tgrelid FROM pg_trigger WHERE NOT tgisinternal
        UNION ALL SELECT tableoid, oid, ev_class FROM pg_rewrite WHERE ev_type <> '1'
    ) AS parts (tableoid, oid, owner) WHERE owner = ANY ($1::oid[]) AND $2::bool
"""
_INLINED = """
    SELECT identity, encode(convert_to(sql, getdatabaseencoding()), 'hex') FROM (
        SELECT d.tableoid || ' ' || d.oid, format('ALTER TABLE ONLY %s ALTER %I SET DEFAULT %s;', adrelid::regclass,
            attname, pg_get_expr(adbin, adrelid))
        FROM pg_attrdef d JOIN pg_attribute ON (attrelid, attnum, attgenerated) = (adrelid, adnum, '')
        UNION ALL SELECT tableoid || ' ' || oid, format('ALTER %s ADD CONSTRAINT %I %s;',
            CASE conrelid WHEN 0 THEN 'DOMAIN ' || contypid::regtype ELSE 'TABLE ' || conrelid::regclass END,
            conname, pg_get_constraintdef(oid))
        FROM pg_constraint WHERE contype = 'c' AND conislocal
    ) AS parts (identity, sql) WHERE identity = ANY (string_to_array($1, ',')) ORDER BY 1
"""
"""pg_dump writes most defaults and checks into CREATE TABLE or CREATE DOMAIN, so they have no entry of their own."""
_STORE = (
    "CREATE SCHEMA appliance_extract",
    "CREATE TABLE appliance_extract.dependents (sql text)",
    "GRANT USAGE ON SCHEMA appliance_extract TO pg_database_owner",
    "GRANT SELECT ON appliance_extract.dependents TO pg_database_owner",
)
_INSERT = "INSERT INTO appliance_extract.dependents VALUES (convert_from(decode($1, 'hex'), getdatabaseencoding()))"


def dependents_of(database: Database, tables: Sequence[str], *, into: bool) -> set[str]:
    """Return the catalog and OID of each. An extract into a database also lacks the tables' own keys and triggers."""
    if not tables:
        return set()
    edges = database.ask(_DROPPED_WITH)
    start = {f"1259 {oid}" for oid in tables}
    parts = reachable(graph_of(edge[:2] for edge in edges if edge[2] == "t"), start)
    graph = graph_of(edge[:2] for edge in edges if edge[1] not in start)
    # A part that needs one of the others, such as a policy that reads a view, cannot be restored before it.
    lost = reachable(graph, reachable(graph, start) - parts)
    return lost | set(database.column(_NOT_IN_THE_EXTRACT, oid_array(tables), str(into)))


def write_sql(schema: Archive, objects: Collection[str], file: Path) -> int:
    """Write their definitions from a dump of the whole schema. Return the number of objects."""
    refreshes = {f"0 {each.removeprefix('1259 ')}" for each in objects if each.startswith("1259 ")}
    entries = with_parts(schema.entries(), {*objects, *refreshes})
    dumped = {each.identity for each in entries if each.identity in objects}
    inlined = schema.database.ask(_INLINED, ",".join(set(objects) - dumped))
    if not dumped and not inlined:
        return 0
    listing = file.with_name("entries")
    listing.write_text("".join(f"{each.number};\n" for each in entries))
    program = schema.binaries.tool("pg_restore")
    run([program, f"--use-list={listing}", f"--file={file}", str(schema.file)], limit_s=Stall())
    listing.unlink()
    with file.open("ab") as script:
        script.writelines(bytes.fromhex(sql) + b"\n" for _, sql in inlined)
    return len(dumped) + len(inlined)


def store_sql(database: Database, file: Path) -> None:
    """Keep the SQL in the new database, because an extract into one leaves no files."""
    for statement in _STORE:
        database.ask(statement)
    database.ask(_INSERT, file.read_bytes().hex())
