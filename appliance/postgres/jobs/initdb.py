"""Create a new cluster with initdb and add the roles in single-user mode, so it is unreachable until complete."""

import os
import re
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path

from appliance.cluster.pg_syntax import quoted
from appliance.postgres.client.conninfo import keywords
from appliance.postgres.config import subscriptions, upgrade_objects
from appliance.postgres.config.baseline import keep_originals
from appliance.postgres.config.credentials import REPLICATION_ROLE, REWIND_ROLE
from appliance.postgres.config.include import INCLUDE_FILE
from appliance.postgres.config.private_server import single_user
from appliance.postgres.config.roles import make_roles
from appliance.postgres.config.scram import verifier
from appliance.postgres.config.settings import SUPERUSER
from appliance.postgres.config.trial_start import try_start
from appliance.postgres.datadir.control import read_control
from appliance.postgres.datadir.incarnation import write_incarnation
from appliance.postgres.datadir.swap import (
    begin_copy,
    discard_attempt,
    install_copy,
    is_offered,
    mark_finished,
    new_copy,
    own_name,
    resume_copy,
    unmark_finished,
)
from appliance.postgres.jobs.flush import flush
from appliance.postgres.jobs.progress import Progress
from appliance.postgres.jobs.specs import Initialise
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.files import read_text, write_atomically
from appliance.postgres.util.stall import Stall
from appliance.postgres.util.subprocesses import run
from appliance.postgres.util.user_scripts import run_program

_INITDB_LIMIT_S = 300.0
_DIAGNOSTIC = re.compile(r"\b(error|hint|detail|FATAL|PANIC|HINT|DETAIL):")
_PROGRAM_LIMIT_S = 3600.0
_DATABASES = """SELECT encode(convert_to(datname, 'SQL_ASCII'), 'hex') FROM pg_database
    WHERE datconnlimit <> -2 AND datname <> 'template0'"""

_SINGLE_USER = {
    "exit_on_error": "on",
    "log_min_error_statement": "panic",  # a failed statement would log its password verifier
    "log_checkpoints": "off",
    "logging_collector": "off",
    # A backup has settings.
    "default_transaction_read_only": "off",
    "statement_timeout": "0",
    "search_path": "pg_catalog",
}


def initialise(
    spec: Initialise, progress: Progress, fill: Callable[[Path], str] | None = None, origin: str = ""
) -> None:
    """Create the first data directory. Raise PostgresError if `data_dir` is not empty.

    `fill` takes the place of initdb: it creates the unfinished copy for the given data directory, and describes it.
    If a later step fails, that copy stays for the next attempt with the same `origin`.
    """
    data_dir = spec.data_dir.resolve()
    if data_dir.exists() and any(data_dir.iterdir()):
        raise PostgresError(f"{data_dir} is not empty; a new cluster needs an empty or missing data_dir")
    wal_dir = own_name(spec.wal_dir / data_dir.name) if spec.wal_dir else None
    origin = repr((origin, spec.wal_dir, spec.application_role))
    kept = resume_copy(data_dir, origin) if fill is not None else None
    growing = new_copy(data_dir) if fill is not None else begin_copy(data_dir, [wal_dir] if wal_dir else [])
    try:
        if kept:
            progress.note(f"{kept['note']}; reused the restored copy of an earlier attempt")
            write_atomically(growing / INCLUDE_FILE, kept["settings"])  # those of the trial start may be wrong
        elif fill is not None:
            progress.note(note := fill(data_dir))
            flush(spec.binaries, growing)
            mark_finished(data_dir, origin, {"note": note, "settings": read_text(growing / INCLUDE_FILE) or ""})
        else:
            _create(spec, growing, wal_dir, progress)
        _finish(spec, growing, progress, own_program=bool(spec.restore) and fill is None)
    except (PostgresError, OSError, ValueError):
        if not is_offered(data_dir):
            discard_attempt(data_dir)
        raise
    install_copy(data_dir)


def _create(spec: Initialise, growing: Path, wal_dir: Path | None, progress: Progress) -> None:
    if spec.restore:
        from appliance.postgres.jobs.restore import restore  # slow to import

        restore(spec, growing, wal_dir, progress)
    else:
        progress.phase("initdb")
        run_initdb(_initdb(spec, growing, wal_dir))
        keep_originals(growing)


def _finish(spec: Initialise, growing: Path, progress: Progress, *, own_program: bool) -> None:
    progress.phase("creating roles")
    _execute(spec, growing, _statements(spec))
    if own_program:
        _remove_upgrade_objects(spec, growing, progress)
    if spec.settings is not None:
        progress.phase("testing the settings")
        try_start(spec.binaries, growing, spec.settings, meanwhile=lambda: _post_bootstrap(spec, growing))
    progress.phase("syncing")
    flush(spec.binaries, growing)
    read_control(spec.binaries, growing)  # never install a directory with an unreadable control file
    write_incarnation(growing, spec.incarnation)


def _post_bootstrap(spec: Initialise, data_dir: Path) -> None:
    """Run the operator's post_bootstrap program as the superuser, on a private socket."""
    if not spec.post_bootstrap or spec.settings is None:
        return
    unmark_finished(spec.data_dir)  # the program may not be repeatable
    place = {"host": str(data_dir), "port": str(spec.settings.port), "user": SUPERUSER, "dbname": "postgres"}
    problem, output, _ = run_program([*spec.post_bootstrap, keywords(place)], _PROGRAM_LIMIT_S)
    if problem:
        raise PostgresError(spec.post_bootstrap[0], None, [f"post_bootstrap: {problem}", *output.splitlines()])


def run_initdb(argv: list[str]) -> None:
    """Run initdb. If it fails, keep only the diagnostic lines: the rest of its output is boilerplate."""
    try:
        run(argv, limit_s=_INITDB_LIMIT_S)
    except PostgresError as error:
        diagnostics = [line for line in error.lines if _DIAGNOSTIC.search(line)]
        raise PostgresError(error.command, error.exit_code, diagnostics or error.lines) from error


def _initdb(spec: Initialise, growing: Path, wal_dir: Path | None) -> list[str]:
    """Build the initdb command. The superuser uses peer authentication; it has no password, so it cannot use TCP."""
    options = spec.options
    return [
        spec.binaries.tool("initdb"),
        f"--pgdata={growing}",
        f"--username={SUPERUSER}",
        "--auth-local=peer",
        "--auth-host=scram-sha-256",
        f"--encoding={options.encoding}",
        f"--locale={options.locale}",
        f"--wal-segsize={options.wal_segment_mb}",
        "--no-sync",
        "--no-instructions",
        "--data-checksums",
        *options.arguments,
        *([f"--waldir={wal_dir}"] if wal_dir else []),
    ]


def _remove_upgrade_objects(spec: Initialise, growing: Path, progress: Progress) -> None:
    """They are hidden from pg_dump, and their publication would outlive the upgrade of the backup's cluster."""
    remove = ("SET lock_timeout = '5s'", upgrade_objects.REMOVE.replace("\n\n", "\n").strip())
    for encoded in re.findall(r'encode = "(\w+)"', _execute(spec, growing, [_DATABASES])):
        name = os.fsdecode(bytes.fromhex(encoded))
        try:
            _execute(spec, growing, remove, name)
        except PostgresError as error:
            progress.note(f"database {name!r} may have the objects {upgrade_objects.NAME} of an upgrade: {error}")


def _execute(spec: Initialise, growing: Path, statements: Iterable[str], database: str = "postgres") -> str:
    """Run all statements in single-user mode, stopping at the first error. A restored copy stays durable."""
    argv = single_user(spec.binaries, growing, _SINGLE_USER, "-j", *["-F"] * (not spec.restore))
    return run([*argv, "--", database], limit_s=Stall(), text="".join(f"{s};\n\n" for s in statements))


def _statements(spec: Initialise) -> Iterator[str]:
    """Yield the setup statements. `postgres` becomes a template so that it cannot be dropped: the node uses it."""
    roles = (SUPERUSER, REPLICATION_ROLE, REWIND_ROLE) if spec.restore else ()
    for role in roles:  # a backup may have them
        yield f"DO $$BEGIN IF to_regrole('{role}') IS NULL THEN CREATE ROLE {role}; END IF; END$$"
    yield f"ALTER ROLE {SUPERUSER} SUPERUSER LOGIN"
    yield from make_roles(spec.credentials, spec.binaries.major, roles)
    yield "ALTER DATABASE postgres IS_TEMPLATE true"
    if spec.restore:
        yield subscriptions.DISABLE.strip()
    yield from _application(spec)


def _application(spec: Initialise) -> Iterator[str]:
    if not spec.restore:  # new databases are copies of it, and a session there prevents their creation
        yield "REVOKE ALL ON DATABASE template1 FROM public"
    if not spec.application_role:
        return
    if spec.credentials.application is None:
        raise ValueError(f"no password was generated for the application role {spec.application_role}")
    role = _identifier(spec.application_role)
    if spec.restore:  # the backup may lack it
        yield f"DO $$BEGIN IF to_regrole('{role}') IS NULL THEN CREATE ROLE {role}; END IF; END$$"
    verb = "ALTER" if spec.restore else "CREATE"
    yield f"{verb} ROLE {role} LOGIN PASSWORD '{verifier(spec.credentials.application)}'"
    if spec.application_database and not spec.restore:
        database = _identifier(spec.application_database)
        yield f"CREATE DATABASE {database} OWNER {role}"
        yield f"REVOKE ALL ON DATABASE {database} FROM public"
        yield f"GRANT CONNECT, TEMPORARY ON DATABASE {database} TO pg_monitor"


def _identifier(name: str) -> str:
    if not name or "\n" in name or "\0" in name:
        raise ValueError(f"{name!r} is not a valid role or database name")
    return quoted(name)
