"""Check on one member that an upgrade can succeed. The running server is only read."""

import os
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from appliance.cluster.config import read_policy
from appliance.cluster.state import ClusterState
from appliance.features.backup.jobs.space import available_bytes
from appliance.features.upgrade.current.checks import keep_current_checks
from appliance.features.upgrade.current.contents import listed
from appliance.features.upgrade.current.sql import UNLOGGED
from appliance.features.upgrade.jobs.pg_upgrade import pg_upgrade
from appliance.features.upgrade.jobs.prepare import create_like
from appliance.features.upgrade.jobs.server import Server, own_server, with_server
from appliance.features.upgrade.jobs.spec import UpgradeSpec
from appliance.features.upgrade.rules.messages import UpgradeChecked
from appliance.frozen import replace
from appliance.ha.model import protections
from appliance.ha.model.checks import Check
from appliance.ha.model.commit_wait import BUILD, CommitWait
from appliance.ha.model.disk.free_space import least_stored_bytes
from appliance.ha.model.protections import Host, Subject
from appliance.postgres.config import modules
from appliance.postgres.config.check_values import refused_values
from appliance.postgres.config.repair import refused_line
from appliance.postgres.config.settings import SUPERUSER, write_settings
from appliance.postgres.config.trial_start import try_start
from appliance.postgres.datadir import host_files
from appliance.postgres.datadir.control import read_control
from appliance.postgres.datadir.layout import check_replaceable, entries_below, inside, storage_links
from appliance.postgres.datadir.swap import check_place
from appliance.postgres.jobs.progress import Progress
from appliance.postgres.jobs.upgrade_directory import scratch_directory, tablespace_directories, take_configuration
from appliance.postgres.util import disk_space
from appliance.postgres.util.binaries import UNTESTED
from appliance.postgres.util.errors import PostgresError
from appliance.words import size

_Found = Iterator[tuple[str, bool, str]]
_TOOLS = ("pg_upgrade", "pg_ctl", "pg_resetwal", "pg_dump", "pg_dumpall", "pg_restore", "psql", "vacuumdb")
_KEEPS_LOGICAL_STATE = 17
"""pg_upgrade keeps the logical slots and the subscriptions' positions of a source of this version or later."""
_SPARE_BYTES = 128 << 20
_BACKLOG_FILES = 16
_LIBRARIES = """
SELECT probin, format('function %s in database %s', min(oid)::regprocedure, current_catalog)
FROM pg_proc WHERE prolang = 13 AND oid >= 16384 GROUP BY probin
"""
_PLUGINS = "SELECT plugin, 'slot ' || slot_name FROM pg_replication_slots WHERE slot_type = 'logical'"
_CATALOG_BYTES = """
SELECT sum(pg_total_relation_size(oid)) FROM pg_class
WHERE relkind = 'r' AND oid < 16384 AND relname <> 'pg_largeobject'
"""


def check(spec: UpgradeSpec, progress: Progress) -> UpgradeChecked:
    server, checks = own_server(spec), list[Check]()
    stages = [_layout(spec), _space(spec, server), _archive(spec, server), _commit_wait(spec), _sessions(spec)]
    stages += [_replication(spec, server), _citus(spec, server)] if spec.member == spec.plan.primary else []
    stages += [keep_current_checks(spec, server)] if spec.keep_current else []
    for stage in (*stages, _trial(spec, server, progress)):
        checks += (Check(code, spec.member, ok, detail) for code, ok, detail in stage)
        if not all(each.ok for each in checks):
            break
    subscribes = bool(server.ask("SELECT 1 FROM pg_subscription WHERE subenabled"))
    return UpgradeChecked(tuple(checks), spec.new.version, subscribes)


@contextmanager
def scratch(spec: UpgradeSpec) -> Iterator[Path]:
    directory = scratch_directory(spec.data_dir)
    host_files.remove(directory)
    directory.mkdir(mode=0o700)
    try:
        yield directory
    finally:
        shutil.rmtree(directory, ignore_errors=True)


def _layout(spec: UpgradeSpec) -> _Found:
    data_dir, new = spec.data_dir, spec.new
    if missing := [tool for tool in _TOOLS if not os.access(new.tool(tool), os.X_OK)]:
        yield "upgrade.programs", False, f"{new.directory} lacks {', '.join(missing)}; install the client programs too"
    if new.major in UNTESTED and spec.member == spec.plan.primary:
        yield "upgrade.programs", True, f"pg-appliance has not been tested with PostgreSQL {new.major}"
    inner = [link for link in storage_links(data_dir) if inside(link, data_dir) or not link.readlink().is_absolute()]
    for path in (*inner, *(path for path in data_dir.glob("pg_tblspc/*") if not path.is_symlink())):
        yield "upgrade.layout", False, f"{path} must be an absolute link that leads out of the data directory"
    for taken in tablespace_directories(data_dir, new.major):
        yield "upgrade.layout", False, f"{taken.resolve()} already exists; remove it, unless another server uses it"
    try:
        check_place(data_dir)
        check_replaceable(data_dir)
        host_files.check_readable(data_dir)
        with scratch(spec) as directory:
            os.link(data_dir / "PG_VERSION", directory / "link")
        for file in (file for space in tablespace_directories(data_dir, spec.old.major) for file in _any_file(space)):
            (probe := file.with_name("pgsql_tmp.appliance.link")).unlink(missing_ok=True)
            os.link(file, probe)
            probe.unlink()
    except (PostgresError, OSError) as error:
        yield "upgrade.layout", False, f"the data files cannot be linked into a new directory: {error}"


def _any_file(space: Path) -> list[Path]:
    return [file] if (file := next(space.glob("[0-9]*/[0-9]*"), None)) else []


def _space(spec: UpgradeSpec, server: Server) -> _Found:
    """The rehearsal holds the catalogs twice, and their WAL. It leaves the running server its minimum free space."""
    catalog_bytes = sum(int(row[0]) for row in server.everywhere(_CATALOG_BYTES))
    compresses = disk_space.measure(spec.data_dir).compresses  # then the node watches the rehearsal
    needed = (
        least_stored_bytes(4 * catalog_bytes, compresses=compresses)
        + 4 * read_control(spec.old, spec.data_dir).wal_segment_bytes
        + _SPARE_BYTES
    )
    free, place = min((available_bytes(p), p) for p in (spec.data_dir, (spec.data_dir / "pg_wal").resolve()))
    detail = f"{size(needed)} of disk space are needed, and {size(free)} are available"
    yield "upgrade.space", free >= needed, detail if free >= needed else f"{detail} in {place}; free some space"


def _archive(spec: UpgradeSpec, server: Server) -> _Found:
    """The new version writes WAL files with names that the archive may already hold."""
    found = {
        row[0]: row[1] for row in server.ask("SELECT name, setting FROM pg_settings WHERE name LIKE 'archive\\_%'")
    }
    if found["archive_mode"] == "off":
        return
    waiting = sum(each.name.endswith(".ready") for each in entries_below(spec.data_dir / "pg_wal/archive_status"))
    if waiting > _BACKLOG_FILES and spec.member == spec.plan.primary:
        yield "upgrade.archive", False, f"{waiting} WAL files are not archived yet; wait, or repair the archiving"
    wanted = found | dict(spec.settings.parameters)
    if read_policy(spec.plan.document).backup.enabled or wanted["archive_mode"] == "off":
        return
    name = "archive_library" if found.get("archive_library") else "archive_command"
    if os.path.basename(found[name]) not in {"", "true"} and wanted[name] == found[name]:
        remedy = f"give the new version its own archive with --set postgresql.parameters.{name}=..."
        yield "upgrade.archive", False, f"{name} would mix the WAL of both versions; {remedy}"


def _commit_wait(spec: UpgradeSpec) -> _Found:
    """Read the table of protections as it would be on the new version."""
    policy = read_policy(spec.plan.document)
    if policy.commit_wait == "off":
        return
    host = Host(commit_wait=CommitWait(problem=modules.why_unusable(modules.COMMIT_WAIT, spec.new)))
    for gap in protections.missing(Subject(ClusterState(), policy, spec.plan.document), [host]):
        accept = "to accept the risk, run `appliance config set commit_wait=off`"
        yield "upgrade.programs", False, f"{gap.risk}; {_build(spec)}; {accept}"


def _sessions(spec: UpgradeSpec) -> _Found:
    if spec.needs_session_module and (problem := modules.why_unusable(modules.SESSIONS, spec.new)):
        risk = f"each pooled client would need its own server connection, because {problem}"
        yield "upgrade.programs", False, f"{risk}; {_build(spec)}"


def _build(spec: UpgradeSpec) -> str:
    return f"run `{BUILD} --bin-dir {spec.new.directory}` as root"


def _replication(spec: UpgradeSpec, server: Server) -> _Found:
    own = "gid NOT LIKE 'citus\\_%'" if read_policy(spec.plan.document).citus else "true"  # the nodes finish those
    if prepared := server.column(f"SELECT gid FROM pg_prepared_xacts WHERE {own} ORDER BY prepared LIMIT 5"):  # noqa: S608
        yield "upgrade.prepared", False, f"prepared transactions exist ({', '.join(prepared)}); commit or roll back"
    old, keeps = f"PostgreSQL {spec.old.major}", spec.old.major >= _KEEPS_LOGICAL_STATE
    query = "SELECT slot_name, active FROM pg_replication_slots WHERE slot_type = 'logical' AND NOT temporary"
    for name, active in server.ask(query):
        if not keeps:
            remedy = f"let its consumer catch up and stop it, then run `appliance slots drop {name}`"
            yield "upgrade.slot", False, f"logical slot {name} would be lost in an upgrade from {old}; {remedy}"
        elif active != "t":
            remedy = "connect its consumer to the primary, or drop the slot"
            yield "upgrade.slot", False, f"logical slot {name} is kept only if it is read to the end; {remedy}"
        else:
            yield "upgrade.slot", True, f"logical slot {name} is kept"
    for name in () if keeps else server.column("SELECT subname FROM pg_subscription"):
        detail = f"subscription {name} would lose its position in an upgrade from {old}; drop it first"
        yield "upgrade.subscription", False, detail
    if origins := server.column("SELECT roname FROM pg_replication_origin WHERE roname !~ '^pg_' ORDER BY 1"):
        remedy = "note their positions in pg_replication_origin_status, and create them again afterwards"
        yield "upgrade.subscription", True, f"replication origins are lost ({listed(origins)}); {remedy}"
    if server.column("SHOW track_commit_timestamp") == ["on"]:
        yield "upgrade.parameters", True, "the commit timestamps of earlier transactions are lost"
    for database in server.databases() if spec.plan.kept and not spec.keep_current else ():
        if names := server.column(UNLOGGED, database):
            yield "upgrade.keep_back", True, f"database {database}: a rollback empties unlogged {listed(names)}"


def _citus(spec: UpgradeSpec, server: Server) -> _Found:
    citus = read_policy(spec.plan.document).citus
    for (database,) in server.everywhere("SELECT current_database() FROM pg_extension WHERE extname = 'citus'"):
        if citus is None or database not in citus.databases:
            yield "upgrade.extension", False, f"Citus' metadata in {database} would be lost; add it to citus.databases"
        elif not server.ask("SELECT FROM pg_namespace WHERE nspname = 'public'", database):
            yield "upgrade.extension", False, f"Citus saves its metadata in the schema public; create it in {database}"
        elif server.ask("SELECT FROM pg_dist_background_job WHERE state IN ('scheduled', 'running')", database):
            yield "citus.busy", False, f"a rebalance is running in {database}; wait for it, or stop it"


def _trial(spec: UpgradeSpec, server: Server, progress: Progress) -> _Found:
    """Start the new version on an empty directory: with this member's settings, and to load its libraries."""
    version, owner = f"PostgreSQL {spec.new.version}", server.owner()
    for name, why in refused_values(spec.new, spec.settings.parameters).items():
        remedy = f"change or remove it with --set postgresql.parameters.{name}=null, or in node.yml"
        yield "upgrade.parameters", False, f"{version} rejects {name} ({why}); {remedy}"
        return
    with scratch(spec) as directory:
        new, found = directory / "new", list[tuple[str, bool, str]]()
        create_like(spec, server, spec.new, new)
        try:
            with_server(spec, spec.new, new, owner, lambda trial: found.extend(_extensions(spec, server, trial)))
        except PostgresError as error:
            found.append(("upgrade.library", False, str(error)))
        yield from found
        if not all(ok for _, ok, _ in found):
            return
        # No other role can log in without a password, and a busy Citus group always has prepared transactions. The
        # rehearsal runs the same checks on the schema.
        if spec.member == spec.plan.primary and owner == SUPERUSER and not read_policy(spec.plan.document).citus:
            pg_upgrade(spec, spec.data_dir, new, owner, progress, "--check", f"--old-port={spec.settings.port}")
        problem = _settings_problem(spec, new)
        yield "upgrade.parameters", not problem, problem or f"{version} starts with this member's settings"


def _settings_problem(spec: UpgradeSpec, new: Path) -> str:
    harmless = {"shared_buffers": "32MB", "huge_pages": "off", "archive_mode": "off"}
    settings = replace(spec.settings, parameters={**spec.settings.parameters, **harmless})
    take_configuration(spec.data_dir, new)
    write_settings(new, settings)
    if (line := refused_line(spec.new, new)) is not None:
        return f"PostgreSQL {spec.new.version} rejects {line.name} in {line.file.name}; change or remove that line"
    try:
        try_start(spec.new, new, settings)
    except PostgresError as error:
        return str(error)
    return ""


def _extensions(spec: UpgradeSpec, server: Server, trial: Server) -> _Found:
    remedy = f"install it for PostgreSQL {spec.new.major}"
    available = {row[0]: row[1] for row in trial.ask("SELECT name, default_version FROM pg_available_extensions")}
    for name, version in sorted(set(server.everywhere("SELECT extname, extversion FROM pg_extension"))):
        if name not in available:
            yield "upgrade.extension", False, f"extension {name} is missing; {remedy}, or drop it"
        elif name == "citus" and available[name] != version:
            yield "upgrade.extension", False, f"Citus must stay at version {version}; {remedy}"
        elif available[name] != version and spec.member == spec.plan.primary:
            action = "is updated" if spec.plan.update_extensions else "can be updated (--update-extensions)"
            yield "upgrade.extension", True, f"extension {name} {version} {action} to {available[name]}"
    users = {row[0]: row[1] for row in (*server.everywhere(_LIBRARIES), *server.ask(_PLUGINS))}
    for library, user in sorted(users.items()):
        try:
            trial.ask(trial.ask("SELECT format('LOAD %L', $1::text)", parameters=(library,))[0][0])
        except PostgresError as error:
            relative = f"re-create its functions with AS '$libdir/{Path(library).stem}'"
            fix = relative if library.startswith("/") else remedy
            yield "upgrade.library", False, f"library {library} cannot be loaded for {user} ({error}); {fix}"
