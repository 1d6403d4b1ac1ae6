"""Load a dump into a new database of the primary. It has a temporary name, and admits no user, until it is complete."""

import json
import re
from pathlib import Path

from appliance.cluster.json_values import from_json
from appliance.features.backup.jobs.specs import Load, Result, Site
from appliance.features.backup.recovery.dump import count_rows
from appliance.features.backup.recovery.needs import NEEDS, SCHEMA, Needs, check_needs
from appliance.features.backup.recovery.outputs import run_long
from appliance.features.backup.recovery.staging import drop_staging, staging_name
from appliance.features.backup.rules.messages import RESULT
from appliance.postgres.client.database import Database
from appliance.postgres.jobs.progress import Progress
from appliance.postgres.util.binaries import Binaries
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.subprocesses import run
from appliance.words import counted, size

_ENTRY = re.compile(r"^(\d+); (\d+ \d+) (.*)", re.MULTILINE)
_OF_OTHER_TABLES = re.compile(r"(?:FK CONSTRAINT|TRIGGER|POLICY|RULE|PUBLICATION TABLE) ")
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
        server.execute("COMMENT ON DATABASE %I IS %L", staging.name, comment)
        _restore(binaries, staging, directory, needs, progress)
        server.execute("ALTER DATABASE %I CONNECTION LIMIT -1", staging.name)
        server.ask("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = $1", staging.name)
        server.execute("ALTER DATABASE %I RENAME TO %I", staging.name, name)
    elif found != [comment]:  # otherwise an earlier attempt got this far
        raise PostgresError(f"database {name!r} already exists; choose another name for --into")
    server.execute("COMMENT ON DATABASE %I IS %L", name, comment)  # this commit waits for the synchronous standbys
    if not needs.rows:
        return Result(f"database {name!r} is a copy of {spec.selection.database!r} at the target")
    rows = f"{counted(sum(needs.rows.values()), 'row')} in {counted(len(needs.rows), 'table')}"
    return Result(f"database {name!r} has {rows}, without foreign keys, triggers, rules, policies and comments")


def _create(server: Database, name: str, needs: Needs) -> None:
    source, roles = needs.database, {"public", *server.column("SELECT rolname FROM pg_roles")}
    options = {"ENCODING": source["encoding"], "LC_COLLATE": source["datcollate"], "LC_CTYPE": source["datctype"]}
    if provider := {"c": "libc", "i": "icu", "b": "builtin"}.get(source.get("datlocprovider", "")):
        locale = source.get("datlocale") or source.get("daticulocale")
        options |= {"LOCALE_PROVIDER": provider, f"{provider}_LOCALE": locale, "ICU_RULES": source.get("daticurules")}
    options["OWNER"] = source["owner"] in roles and source["owner"]
    given = {key: value for key, value in options.items() if value}
    template = f"CREATE DATABASE %I TEMPLATE template0 CONNECTION LIMIT 0 {' '.join(f'{key} %L' for key in given)}"
    server.execute(template, name, *given.values(), limit_s=3600.0)
    server.execute("REVOKE CONNECT ON DATABASE %I FROM public", name)
    for role in roles.intersection(needs.may_connect):
        server.execute("GRANT CONNECT ON DATABASE %I TO %I", name, role)


def _restore(binaries: Binaries, database: Database, directory: Path, needs: Needs, progress: Progress) -> None:
    def activity() -> list[str]:
        (row,) = database.named("postgres").ask(_ACTIVITY, database.name)
        progress.bytes(min(int(row[0]), needs.size_bytes), needs.size_bytes)
        return row

    def entries(file: str) -> list[tuple[str, str, str]]:
        return _ENTRY.findall(run([argv[0], "--list", str(directory / file)], limit_s=600.0))

    progress.phase("running pg_restore")
    argv = [binaries.tool("pg_restore"), f"--dbname={database.conninfo}", "--exit-on-error", "--no-tablespaces"]
    if not needs.rows:
        run_long([*argv, "--no-publications", str(directory / RESULT)], activity)
        return
    own = [entry for entry in entries(RESULT) if not _OF_OTHER_TABLES.match(entry[2])]
    others = set(needs.objects) - {identity for _, identity, _ in own}
    for file, chosen in ((SCHEMA, [entry for entry in entries(SCHEMA) if entry[1] in others]), (RESULT, own)):
        Path("entries").write_text("".join(f"{number};\n" for number, _, _ in chosen))
        run_long([*argv, "--no-comments", "--use-list=entries", str(directory / file)], activity)
    progress.phase("counting rows")
    for table, expected in needs.rows.items():
        if (count := count_rows(database, table)) != expected:
            raise PostgresError(f"table {table} has {counted(count, 'row')} after the load instead of {expected}")
