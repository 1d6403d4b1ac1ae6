"""Dump a database or some of its tables from a restored copy."""

import difflib
import json
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from appliance.cluster.backup.values import Selection
from appliance.cluster.json_values import to_json
from appliance.features.backup.jobs.files import located, restore_files
from appliance.features.backup.jobs.install import remove_copy
from appliance.features.backup.jobs.proof import needs_other_databases, prove
from appliance.features.backup.jobs.replay import Replay
from appliance.features.backup.jobs.specs import Dump, Result, Site
from appliance.features.backup.recovery.needs import NEEDS, SCHEMA, check_needs, needs_of
from appliance.features.backup.recovery.open_copy import is_unchanged, replay_of
from appliance.features.backup.recovery.opened import read_opened, stop_lsn
from appliance.features.backup.recovery.outputs import listed_files, new_output_dir, run_long
from appliance.features.backup.rules.messages import RESULT
from appliance.postgres.client.database import Database
from appliance.postgres.jobs.progress import Progress
from appliance.postgres.util.binaries import Binaries
from appliance.postgres.util.errors import PostgresError, PostgresUnreachable
from appliance.words import counted, size

_COUNT_LIMIT_S = 86400.0
_TABLES = """
    SELECT c.oid, format('%I.%I', nspname, relname), relname, nspname || '.' || relname, quote_ident(relname)
    FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
    WHERE relkind IN ('r', 'p') AND relpersistence <> 't' AND c.oid >= 16384
"""
_WITH_CHILDREN = """
    WITH RECURSIVE chosen(oid) AS (
        SELECT unnest($1::oid[]) UNION SELECT inhrelid FROM pg_inherits, chosen WHERE inhparent = oid
    )
    SELECT c.oid, format('%I.%I', nspname, relname), CASE
        WHEN relpersistence = 'u' THEN 'is unlogged, so no backup has its rows'
        WHEN relkind = 'f' THEN 'is a foreign table, so no backup has its rows'
        WHEN EXISTS (SELECT FROM pg_depend WHERE (classid, objid, deptype) = (c.tableoid, c.oid, 'e'))
            THEN 'belongs to an extension; read it with `appliance backup open`' END
    FROM chosen JOIN pg_class c USING (oid) JOIN pg_namespace n ON n.oid = relnamespace ORDER BY 2
"""
_PREPARED = "SELECT gid FROM pg_prepared_xacts WHERE database = current_database()"


def dump(site: Site, binaries: Binaries, spec: Dump, progress: Progress) -> Result:
    """Use the open copy if it is at the target, and otherwise a temporary one."""
    plan, selection = located(site, binaries, spec.plan, progress), spec.selection
    directory, found = new_output_dir(site, spec.operation), read_opened(site)
    if found and found.reaches(plan, selection.database) and stop_lsn(found.plan) == stop_lsn(plan):
        replay = replay_of(site, binaries, found, plan, progress)
        if is_unchanged(replay, found) and not replay.server.ask("SELECT FROM pg_prepared_xacts"):
            return _dump(replay, selection, directory, f"used the open copy; {found.reached}".removesuffix("; "))
    for database in (selection.database, ""):
        try:
            replay = restore_files(site, binaries, plan, site.drill_dir, progress, database=database)
            with replay.promoted(plan.timeline + 1):
                if not needs_other_databases(replay, selection.database):
                    restored = f"restored {size(sum(replay.contents.sizes.values()))} of backup {plan.backup.label}"
                    return _dump(replay, selection, directory, f"{restored}; {replay.last_commit()}")
        finally:
            remove_copy(site.drill_dir)
    raise AssertionError("a complete copy lacks no database")


def _dump(replay: Replay, selection: Selection, directory: Path, source: str) -> Result:
    notes = prove(replay, allow_damage=selection.allow_damage, only=selection.database)
    database, site = replay.server.named(selection.database), replay.site
    for gid in database.column(_PREPARED):  # they are not committed at the target, and may hold locks
        database.execute("ROLLBACK PREPARED %L", gid)
    tables = _chosen(database, selection.tables)
    replay.progress.phase("counting rows")
    rows = {name: count_rows(database, name) for name in tables.values()}
    if selection.into:
        needs = needs_of(database, list(tables), rows)
        with suppress(PostgresUnreachable):  # the primary checks again
            check_needs(Database(site.socket_dir, site.port, database.major), needs)
        (directory / NEEDS).write_text(json.dumps(to_json(needs)))
    replay.progress.phase("running pg_dump")
    if selection.into and tables:
        _pg_dump(replay, database, directory / SCHEMA, "--schema-only")
    _pg_dump(replay, database, directory / RESULT, *(f"--table={name}" for name in rows))
    what = f"{counted(sum(rows.values()), 'row')} of {counted(len(rows), 'table')} in " if rows else ""
    dumped = f"dumped {what}database {database.name!r} ({size((directory / RESULT).stat().st_size)})"
    return Result("; ".join((dumped, source, *(() if tables else notes))), files=listed_files(directory))


def count_rows(database: Database, quoted_table: str) -> int:
    return int(database.column(f"SELECT count(*) FROM ONLY {quoted_table}", limit_s=_COUNT_LIMIT_S)[0])  # noqa: S608


def _pg_dump(replay: Replay, database: Database, file: Path, *options: str) -> None:
    def written_bytes() -> int:
        count = file.stat().st_size if file.exists() else 0
        replay.progress.bytes(count, 0)
        return count

    # A subscription has a password, and names a slot that production uses.
    fixed = ("--format=custom", "--compress=1", "--no-sync", "--no-subscriptions", "--strict-names")
    place = (f"--dbname={database.conninfo} client_encoding={_encoding(database)}", f"--file={file}")
    run_long([replay.binaries.tool("pg_dump"), *fixed, "--lock-wait-timeout=60s", *place, *options], written_bytes)


def _encoding(database: Database) -> str:
    """The names of tables are UTF-8, but the rows of a database without an encoding may be anything."""
    return "SQL_ASCII" if database.column("SHOW server_encoding") == ["SQL_ASCII"] else "UTF8"


def _chosen(database: Database, names: Sequence[str]) -> dict[str, str]:
    """Return the quoted names of the tables and of their partitions and children, by OID."""
    known = database.ask(_TABLES) if names else []
    found = database.ask(_WITH_CHILDREN, f"{{{','.join(table_oid(name, known) for name in names)}}}")
    if unusable := next((f"table {name} {problem}" for _, name, problem in found if problem), None):
        raise PostgresError(unusable)
    return {oid: name for oid, name, _ in found}


def table_oid(name: str, known: Sequence[Sequence[str]]) -> str:
    """Find a table by its name as typed or as PostgreSQL quotes it. Each row has the OID, and then the spellings."""
    found = [row for row in known if row[1] == name] or [row for row in known if name in row[2:]]
    if len(found) > 1:
        raise PostgresError(f"table {name!r} is ambiguous; name one of {', '.join(row[1] for row in found[:10])}")
    if not found:
        spellings = {each.casefold(): row[1] for row in known for each in row[1:]}
        near = difflib.get_close_matches(name.casefold(), spellings, n=1)
        hint = f"did you mean {spellings[near[0]]}?" if near else "check the target with `appliance backup find`"
        raise PostgresError(f"table {name!r} does not exist at the target; {hint}")
    return found[0][0]
