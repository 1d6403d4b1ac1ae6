"""Load a dump into a new database of the primary. It has a temporary name, and admits no user, until it is complete."""

import json
import re
from collections.abc import Collection, Iterator
from contextlib import nullcontext
from pathlib import Path

from appliance.cluster.json_values import from_json
from appliance.features.backup.jobs.notes import grouped
from appliance.features.backup.jobs.specs import Load, Result, Site
from appliance.features.backup.jobs.user_code import in_own_encoding, with_search_path, without_checks
from appliance.features.backup.recovery.dependents import store_sql
from appliance.features.backup.recovery.needs import NEEDS, SCHEMA, Needs, check_needs
from appliance.features.backup.recovery.owners import Owners
from appliance.features.backup.recovery.pg_restore import Archive, Entry, with_parts
from appliance.features.backup.recovery.rows import fill_view, measure, stored_relations
from appliance.features.backup.recovery.staging import drop_staging, staging_name
from appliance.features.backup.rules.messages import DEPENDENTS, RESULT
from appliance.frozen import replace
from appliance.postgres.client.database import Database
from appliance.postgres.client.search_path import LIST_PARAMETERS, names_of
from appliance.postgres.config.settings import SUPERUSER
from appliance.postgres.jobs.progress import Progress
from appliance.postgres.util.binaries import Binaries
from appliance.postgres.util.errors import PostgresError
from appliance.words import counted, size

_PG_CRON = re.compile(r"[A-Z ]+ (?:cron|- SCHEMA cron|- pg_cron|- EXTENSION pg_cron) ")
_AFTERWARDS = re.compile(r"ACL (?!- FOREIGN SERVER )|COMMENT |SECURITY LABEL ")
"""An owner may have revoked privileges that restoring its objects needs. A foreign table needs those of its server."""
_READ_BY_FUNCTIONS = ("TimeZone", "DateStyle", "IntervalStyle", "bytea_output")
"""Functions that are declared immutable often depend on these. An index built with other values would miss rows."""
_INCOMPLETE = "; it is incomplete: "
_COMMENT = "SELECT shobj_description(oid, 'pg_database') FROM pg_database WHERE datname = $1"
_ACTIVITY = """
    SELECT pg_database_size($1::name), (SELECT sum(blocks_done + tuples_done) FROM pg_stat_progress_create_index
        WHERE datname = $1), (SELECT max(query_start) FROM pg_stat_activity
        WHERE datname = $1 AND application_name = 'pg_restore')
"""


def load(site: Site, binaries: Binaries, spec: Load, progress: Progress) -> Result:
    server, directory = Database(site.socket_dir, site.port, binaries.major), site.output_dir(spec.operation)
    needs: Needs = from_json(Needs, json.loads((directory / NEEDS).read_bytes()))
    name, comment = spec.selection.into, f"extracted from a backup by operation {spec.operation}"
    found = server.column(_COMMENT, name)
    if not found:
        staging = server.named(staging_name(spec.operation))
        check_needs(server, needs)
        if spec.free_bytes is not None and 2 * needs.size_bytes > spec.free_bytes:
            needed = f"the new database and its WAL need {size(2 * needs.size_bytes)}"
            raise PostgresError(f"{needed}, but a member has only {size(spec.free_bytes)} available; use --file")
        drop_staging(server, spec.operation)
        _create(server, staging.name, needs)
        found = [comment + _fill(binaries, in_own_encoding(staging), directory, needs, progress)]
        server.execute("COMMENT ON DATABASE %I IS %L", staging.name, *found)  # for an attempt after a kill
        _hand_over(server, staging.name, needs)
        server.ask("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = $1", staging.name)
        server.execute("ALTER DATABASE %I RENAME TO %I", staging.name, name)
    elif not f"{found[0]};".startswith(f"{comment};"):  # otherwise an earlier attempt got this far
        raise PostgresError(f"database {name!r} already exists; choose another name for --into")
    server.execute("COMMENT ON DATABASE %I IS %L", name, *found)  # this commit waits for the synchronous standbys
    if (outcome := found[0].removeprefix(comment)).startswith(_INCOMPLETE):
        raise PostgresError(f"database {name!r} was created and is kept{outcome}")
    if not needs.objects:
        return Result(f"database {name!r} is a copy of {spec.selection.database!r} at the target{outcome}")
    rows = f"{counted(sum(needs.rows.values()), 'row')} in {counted(len(needs.rows), 'table')}"
    return Result(f"database {name!r} has {rows}{outcome}")


def _create(server: Database, name: str, needs: Needs) -> None:
    """Create a database that only the superuser and the roles of the load can enter. Its owner could admit others."""
    source = needs.database
    options = {"ENCODING": source["encoding"], "LC_COLLATE": source["datcollate"], "LC_CTYPE": source["datctype"]}
    if provider := {"c": "libc", "i": "icu", "b": "builtin"}.get(source.get("datlocprovider", "")):
        locale = source.get("datlocale") or source.get("daticulocale")
        options |= {"LOCALE_PROVIDER": provider, f"{provider}_LOCALE": locale, "ICU_RULES": source.get("daticurules")}
    given = {key: value for key, value in options.items() if value}
    template = f"CREATE DATABASE %I TEMPLATE template0 CONNECTION LIMIT 0 {' '.join(f'{key} %L' for key in given)}"
    server.execute(template, name, *given.values())
    server.execute("REVOKE ALL ON DATABASE %I FROM public", name)
    server.execute("ALTER DATABASE %I CONNECTION LIMIT -1", name)


def _hand_over(server: Database, name: str, needs: Needs) -> None:
    """Give the database the owner, the privileges and the connection limit of its source."""
    source = needs.database
    roles = {"public", *server.column("SELECT rolname FROM pg_roles")}
    owner = source["owner"] if source["owner"] in roles else SUPERUSER
    server.execute("ALTER DATABASE %I CONNECTION LIMIT %s", name, str(source["datconnlimit"]))
    server.execute("ALTER DATABASE %I OWNER TO %I", name, owner)
    if source["datacl"] is None:
        server.execute("GRANT CONNECT, TEMPORARY ON DATABASE %I TO public", name)
        server.ask("UPDATE pg_database SET datacl = NULL WHERE datname = $1", name)  # the same, written as the default
    else:
        server.execute("REVOKE ALL ON DATABASE %I FROM %I", name, owner)
    for role, privilege, option in (grant for grant in needs.grants if grant[0] in roles):
        server.execute("GRANT %s ON DATABASE %I TO %I %s", privilege, name, role, option)


def _fill(binaries: Binaries, database: Database, directory: Path, needs: Needs, progress: Progress) -> str:
    """Load all that can be loaded, and compare the rows. Return the end of the result's message."""

    def activity() -> list[str]:
        (row,) = database.named("postgres").ask(_ACTIVITY, database.name)
        progress.bytes(min(int(row[0]), needs.size_bytes), needs.size_bytes)
        return row

    progress.phase("running pg_restore")
    list(_apply_settings(database, needs))  # repeated below, because one may name an object of the dump
    loading = replace(database, inherited=_READ_BY_FUNCTIONS)
    failed, unaudited = _restore(Archive(binaries, directory / RESULT, loading, activity), needs)
    audit = [f"CREATE EXTENSION ran with pgaudit.log=none for: {', '.join(unaudited)}"] * bool(unaudited)
    progress.phase("comparing rows")
    relations = [each for each in stored_relations(database) if each.root in needs.digests]
    with database.reader() as read:
        digests = measure(read, relations)[1]
    installed = {each.root for each in relations if each.extension}
    differing = {name for name, digest in needs.digests.items() if digests.get(name) != digest}
    notes = [("tables of extensions with other rows than at the target", name) for name in differing & installed]
    for name, version in database.ask("SELECT extname, extversion FROM pg_extension"):
        if needs.versions.get(name, version) != version:
            notes.append(("extensions with another version", f"{name} {version} (was {needs.versions[name]})"))
    if (directory / DEPENDENTS).exists():
        try:
            store_sql(database, directory / DEPENDENTS)
        except PostgresError as error:
            failed[DEPENDENTS] = _rejection(error)
    failed |= dict(_apply_settings(database, needs))
    problems = grouped(("rows are missing or differ in", name) for name in differing - installed)
    problems += (f"{name}: {error:.200}" for name, error in failed.items())
    if problems:
        return _INCOMPLETE + "; ".join(
            [f"{counted(len(problems), 'problem')}, listed in its comment", *audit, *problems[:1000]]
        )
    return "".join(f"; {note}" for note in audit + grouped(notes))


def _restore(data: Archive, needs: Needs) -> tuple[dict[str, str], list[str]]:
    """Return the errors by object, and the extensions that pgaudit did not log. Event triggers come last."""
    database, data_section = data.database, "--data-only" if needs.objects else "--section=data"
    schema = replace(data, file=data.file.with_name(SCHEMA)) if needs.objects else data
    rows = _wanted(data.entries(), needs)
    entries = _wanted(with_parts(schema.entries(), set(needs.objects)), needs) if needs.objects else rows
    last = with_parts(entries, {each.identity for each in entries if each.text.startswith("EVENT TRIGGER ")})
    afterwards = [
        each for each in entries if (_AFTERWARDS.match(each.text) or each.is_default_acl) and each not in last
    ]
    postponed = {*last, *afterwards}
    entries = [each for each in entries if each not in postponed]
    owners = Owners(database, needs)
    undefined = owners.restore(schema, entries, "--section=pre-data")
    unaudited = list[Entry]()
    # PostGIS refuses to be installed under pgaudit. An extension that needs it can say so only in the next round.
    while refused := [
        each
        for each, error in undefined.items()
        if each.text.startswith("EXTENSION - postgis") and "pgaudit.log" in error and each not in unaudited
    ]:
        quiet = replace(schema, database=replace(database, settings=("pgaudit.log=none",)))
        quiet.restore(refused, "--section=pre-data")
        unaudited += refused
        undefined = owners.restore(schema, undefined, "--section=pre-data")
    with with_search_path(database, needs.search_path):
        with without_checks(database):
            unfilled = owners.restore(data, rows, data_section)
        # A definition may need the search path, or the rows of an extension's table.
        undefined = {each: undefined[each] for each in owners.restore(schema, undefined, "--section=pre-data")}
        if unfilled:
            with without_checks(database):
                unfilled = owners.restore(data, unfilled, data_section)
        views = _fill_views(data, owners, needs, needs.views)
        failed = undefined | unfilled | owners.restore(schema, entries, "--section=post-data")
        views = _fill_views(data, owners, needs, views)  # one that relies on a primary key exists only now
    for section in ("--section=pre-data", "--section=post-data"):
        failed |= schema.restore(afterwards, section)
    failed |= schema.restore(last, "--section=post-data")
    errors = {each.text.rpartition(" ")[0]: error for each, error in failed.items()}
    return errors | views, [each.text.split()[2] for each in unaudited]


def _wanted(entries: list[Entry], needs: Needs) -> list[Entry]:
    kept = (each for each in entries if not each.text.startswith("MATERIALIZED VIEW DATA "))
    return [each for each in kept if not ("pg_cron" in needs.extensions and _PG_CRON.match(each.text))]


def _fill_views(data: Archive, owners: Owners, needs: Needs, names: Collection[str]) -> dict[str, str]:
    failed = {}
    with without_checks(data.database) if names else nullcontext():
        for number, name in enumerate(needs.views):
            try:
                if name in names and fill_view(data.database, name, number, data.file.parent):
                    owners.reindex(name)
            except PostgresError as error:
                failed[name] = _rejection(error)
    return failed


def _apply_settings(database: Database, needs: Needs) -> Iterator[tuple[str, str]]:
    """Yield those that fail. The settings of a role that no longer exists have no use."""
    roles = {"", *database.column("SELECT rolname FROM pg_roles")}
    for role, name, value in (each for each in needs.settings if each[0] in roles):
        items = names_of(value)
        values = items if name in LIST_PARAMETERS and items else [value]
        template = f"ALTER ROLE {'%I' if role else 'ALL%s'} IN DATABASE %I SET %I = {', '.join(['%L'] * len(values))}"
        try:
            database.execute(template, role, database.name, name, *values)
        except PostgresError as error:
            yield f"setting {name}", _rejection(error)


def _rejection(error: PostgresError) -> str:
    """Return why the server rejected a statement. Raise any other error."""
    if not error.sqlstate:
        raise error
    return error.lines[0]
