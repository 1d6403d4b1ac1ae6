"""Dump a database or some of its tables from a restored copy."""

import json
import os
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path

from appliance.cluster.backup.values import Selection
from appliance.cluster.json_values import to_json
from appliance.features.backup.jobs.detach import has_upgrade_objects, remove_upgrade_objects
from appliance.features.backup.jobs.files import located, restore_files
from appliance.features.backup.jobs.install import remove_copy
from appliance.features.backup.jobs.notes import grouped
from appliance.features.backup.jobs.proof import needs_other_databases, prove
from appliance.features.backup.jobs.replay import Replay
from appliance.features.backup.jobs.specs import Dump, Result, Site
from appliance.features.backup.jobs.user_code import in_own_encoding, is_spellable, roll_back_prepared
from appliance.features.backup.recovery.dependents import dependents_of, write_sql
from appliance.features.backup.recovery.needs import NEEDS, SCHEMA, check_needs, needs_of
from appliance.features.backup.recovery.open_copy import is_unchanged, replay_of
from appliance.features.backup.recovery.opened import read_opened, stop_lsn
from appliance.features.backup.recovery.outputs import listed_files, new_output_dir
from appliance.features.backup.recovery.pg_restore import Archive
from appliance.features.backup.recovery.rows import measure, save_views, stored_relations
from appliance.features.backup.recovery.scope import Scope, chosen_tables, large_object_columns, omissions, scope_of
from appliance.features.backup.rules.messages import DEPENDENTS, RESULT
from appliance.frozen import replace
from appliance.postgres.client.connection import SqlConnection
from appliance.postgres.client.database import Database
from appliance.postgres.client.long_statement import CONNECT_LIMIT_S, backends
from appliance.postgres.client.unprivileged import Reader
from appliance.postgres.datadir.control import read_control
from appliance.postgres.jobs.progress import Progress
from appliance.postgres.util.binaries import Binaries
from appliance.postgres.util.errors import PostgresUnreachable
from appliance.postgres.util.stall import Stall
from appliance.postgres.util.subprocesses import stream
from appliance.words import counted, size

_CAN_DUMP = """
    SELECT WHERE NOT EXISTS (SELECT FROM pg_prepared_xacts)
        AND (SELECT count(*) FROM pg_class WHERE relkind IN ('r', 'p'))
            < current_setting('max_locks_per_transaction')::int8 * current_setting('max_connections')::int
"""
_OWNERS_FUNCTIONS = """
    SELECT FROM pg_proc JOIN pg_roles r ON r.oid = proowner
    WHERE NOT rolsuper AND prorettype NOT IN ('trigger'::regtype, 'event_trigger'::regtype) LIMIT 1
"""
"""The open copy cannot create the reader's role. Without these functions, it has no code of an owner to run."""
_CONNECTION_LIMIT = "SELECT datconnlimit FROM pg_database WHERE datname = current_database()"
_SET_CONNECTION_LIMIT = "UPDATE pg_database SET datconnlimit = $1 WHERE datname = current_database()"
_SPARE_LOCKS = 50_000
"""For the tables that were created after the backup."""


def dump(site: Site, binaries: Binaries, spec: Dump, progress: Progress) -> Result:
    """Use the open copy if it is at the target, and otherwise a temporary one."""
    plan, selection = located(site, binaries, spec.plan, progress), spec.selection
    directory, found = new_output_dir(site, spec.operation), read_opened(site)
    if found and found.reaches(plan, selection.database) and stop_lsn(found.plan) == stop_lsn(plan):
        replay = replay_of(site, binaries, found, plan, progress)
        if is_unchanged(replay, found) and _is_ready(replay.server.named(selection.database), selection):
            return _dump(replay, selection, directory, f"used the open copy; {found.reached}".removesuffix("; "))
    for database in (selection.database, ""):
        try:
            replay = restore_files(site, binaries, plan, site.drill_dir, progress, database=database)
            with replay.promoted(plan.timeline + 1, _lock_table(replay)):
                if not needs_other_databases(replay, selection.database):
                    restored = f"restored {size(sum(replay.contents.sizes.values()))} of backup {plan.backup.label}"
                    return _dump(replay, selection, directory, f"{restored}; {replay.last_commit()}")
        finally:
            remove_copy(site.drill_dir)
    raise AssertionError("a complete copy lacks no database")


def _is_ready(database: Database, selection: Selection) -> bool:
    """Return whether the open copy, which must not change, can be dumped as it is."""
    with suppress(PostgresUnreachable):
        reads_tables = bool(selection.tables or selection.into)  # pg_dump itself plans no query on them
        if reads_tables and database.ask(_OWNERS_FUNCTIONS):
            return False
        return bool(database.ask(_CAN_DUMP)) and not has_upgrade_objects(database)
    return not database.named("postgres").ask("SELECT FROM pg_database WHERE datname = $1", database.name)


def _lock_table(replay: Replay) -> dict[str, str]:
    """pg_dump locks all tables at once, which the cluster's own settings need not allow."""
    control = read_control(replay.binaries, replay.copy)
    files = sum(1 for top in ("base", "pg_tblspc/*/*") for _ in replay.copy.glob(f"{top}/*/*[0-9]"))
    more = (files + _SPARE_LOCKS) // control.max_connections
    return {"max_locks_per_transaction": str(control.max_locks_per_xact + more)}


def _dump(replay: Replay, selection: Selection, directory: Path, source: str) -> Result:
    if not replay.stays_open:
        replay.server.ask("UPDATE pg_database SET datallowconn = true WHERE datname = $1", selection.database)
    prove(replay, allow_damage=selection.allow_damage, only=selection.database)
    cluster = Database(replay.site.socket_dir, replay.site.port, replay.binaries.major)
    dumped, *notes = write_dump(
        replay.binaries, replay.server, cluster, selection, directory, replay.progress, is_open=replay.stays_open
    )
    return Result("; ".join((dumped, source, *notes)), files=listed_files(directory))


@contextmanager
def _reading(database: Database, *, is_open: bool) -> Iterator[Reader]:
    """Open the session for the user's tables. What admits it is undone before a dump could record it."""
    if is_open:  # see _OWNERS_FUNCTIONS
        conninfo = f"{database.conninfo} client_encoding={database.encoding}"
        with closing(SqlConnection.connect(conninfo, time.monotonic() + CONNECT_LIMIT_S)) as wire:
            yield Reader(wire)
        return
    (limit,) = database.column(_CONNECTION_LIMIT)
    database.ask(_SET_CONNECTION_LIMIT, "-1")
    try:
        with database.reader() as read:
            yield read
    finally:
        database.ask(_SET_CONNECTION_LIMIT, limit)


def write_dump(
    binaries: Binaries,
    copy: Database,
    cluster: Database,
    selection: Selection,
    directory: Path,
    progress: Progress,
    *,
    is_open: bool = False,
) -> list[str]:
    """Write the files of an extract. Return a summary, followed by what they lack."""
    database, into = in_own_encoding(copy.named(selection.database)), bool(selection.into)
    notes = [("prepared transactions left out", name) for name in roll_back_prepared(database)]
    remove_upgrade_objects(database)
    tables = chosen_tables(database, selection.tables, into=into)
    with _reading(database, is_open=is_open) as read:
        scope = scope_of(database, read, tables) if into else Scope(filled=frozenset(tables))
    used, chosen = scope.relations, set(tables)
    relations = [
        each
        for each in stored_relations(database)
        if not tables or each.oid in scope.filled or (each.kind == "S" and each.oid in used)
    ]
    with _reading(database, is_open=is_open) as read:
        large = large_object_columns(database, read, [each.oid for each in relations if tables])
    options = [f"--table={os.fsdecode(bytes.fromhex(each.name_hex))}" for each in relations if tables]
    options += ["--schema-only"] * bool(tables and not relations)  # a materialized view that is not populated
    needs = needs_of(database, scope, large_objects=bool(large)) if into else None
    if needs is not None:
        with suppress(PostgresUnreachable):  # the primary checks again
            check_needs(cluster, needs)
    progress.phase("counting rows")
    views = tuple(each.name for each in relations if into and each.kind == "m" and not each.extension)
    with _reading(database, is_open=is_open) as read:
        measured = (each for each in relations if (into or tables) and each.extension != "pg_cron")
        counts, digests = measure(read, measured)
        if into:
            save_views(read, views, directory)
    rows = {each.name: counts.get(each.name, 0) for each in relations if each.oid in chosen}
    progress.phase("running pg_dump")
    if tables and not large and database.ask("SELECT FROM pg_largeobject_metadata LIMIT 1"):
        notes.append(("left out, since no column of type oid refers to one (omit --table)", "all large objects"))
    if needs is None:
        database = replace(database, inherited=("lc_monetary",))  # the user's pg_restore reads money with it
        notes += [("columns whose large objects are left out (--into keeps them)", name) for name in large]
    else:
        (directory / NEEDS).write_text(json.dumps(to_json(replace(needs, rows=rows, digests=digests, views=views))))
        options += ["--no-publications", *["--blobs"] * bool(large)]
        notes += [
            ("not compared", each.name)
            for each in relations
            if each.kind != "S" and not is_spellable(each.name + each.columns)
        ]
        if tables:
            notes += [("also taken, because they are read", name) for name in counts.keys() - rows.keys()]
            _pg_dump(binaries, database, directory / SCHEMA, progress, "--schema-only")
    _pg_dump(binaries, database, directory / RESULT, progress, *options)
    dependents = _dump_dependents(binaries, database, tables, directory, progress, into=into)
    what = f"{counted(sum(rows.values()), 'row')} of {counted(len(rows), 'table')} in " if tables else ""
    dumped = f"dumped {what}database {database.name!r} ({size((directory / RESULT).stat().st_size)})"
    return [dumped, *dependents, *grouped(notes), *omissions(database, scope, into=into)]  # a long result loses its end


def _dump_dependents(
    binaries: Binaries, database: Database, tables: list[str], directory: Path, progress: Progress, *, into: bool
) -> list[str]:
    """Return a note if there are any."""
    if not (objects := dependents_of(database, tables, into=into)):
        return []
    schema = Archive(binaries, directory / "definitions", database, lambda: None)
    # Unlike --schema-only, this has the refreshes of materialized views.
    _pg_dump(binaries, database, schema.file, progress, "--section=pre-data", "--section=post-data", "--no-blobs")
    written = write_sql(schema, objects, directory / DEPENDENTS)
    schema.file.unlink()
    place = "the table appliance_extract.dependents" if into else DEPENDENTS
    what = counted(written, "dependent object")
    return [f"{place} has the SQL for {what}, such as foreign keys and views"] if written else []


def _pg_dump(binaries: Binaries, database: Database, file: Path, progress: Progress, *options: str) -> None:
    def written_bytes() -> int:
        count = file.stat().st_size if file.exists() else 0
        progress.bytes(count, 0)
        return count

    # A subscription has a password, and names a slot that production uses.
    fixed = ("--format=custom", "--compress=1", "--no-sync", "--no-subscriptions", "--strict-names")
    encoding = database.column("SHOW server_encoding")[0]  # not every stored character has an equivalent in UTF-8
    place = (f"--dbname={database.conninfo} client_encoding={encoding}", f"--file={file}")
    stall = Stall(lambda: backends(database.conninfo, "pg_dump"), measure=written_bytes)
    stream([binaries.tool("pg_dump"), *fixed, "--lock-wait-timeout=60s", *place, *options], stall=stall)
