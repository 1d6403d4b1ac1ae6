"""Upgrade a copy of the schema. `pg_upgrade --check` restores no schema, and that is where extensions fail."""

import hashlib
import re
import shutil
import time
from contextlib import suppress
from pathlib import Path

from appliance.cluster.config import read_policy
from appliance.features.upgrade.jobs.checks import scratch
from appliance.features.upgrade.jobs.expressions import failing_expressions
from appliance.features.upgrade.jobs.pg_upgrade import pg_upgrade
from appliance.features.upgrade.jobs.prepare import create_like
from appliance.features.upgrade.jobs.server import Server, needed_slots, own_server, with_server
from appliance.features.upgrade.jobs.spec import UpgradeSpec
from appliance.features.upgrade.jobs.tend import update_extensions
from appliance.features.upgrade.rules.messages import UpgradeChecked
from appliance.frozen import replace
from appliance.ha.model.checks import Check
from appliance.postgres.client.dump_relay import without_locks
from appliance.postgres.client.long_statement import backends
from appliance.postgres.jobs.progress import Progress
from appliance.postgres.util.binaries import Binaries
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.stall import Stall, job_processes
from appliance.postgres.util.subprocesses import run

_RESULT = Path("rehearsed")
"""In the job's directory. A dry run and the upgrade that follows it share one rehearsal."""
_VALID_S = 3600.0
_LARGE_OBJECT_S = 0.001
"""A rough allowance: pg_upgrade restores each large object, and a schema-only copy has none."""
_DUMP = ("--schema-only", "--no-tablespaces", "--no-subscriptions", "--no-role-passwords", "--lock-wait-timeout=30s")
_OUTDATED = "SELECT name, installed_version FROM pg_available_extensions WHERE installed_version <> default_version"
_MESSAGE = re.compile(r"^psql:.*?\.sql:(\d+): (ERROR|STATEMENT): +(.*)", re.MULTILINE)
_EMPTY_PATH_SINCE = 17
_SHOWN = 20


def rehearse(spec: UpgradeSpec, progress: Progress) -> UpgradeChecked:
    server, untested = own_server(spec), ""
    with scratch(spec) as directory:
        old, new, outdated = directory / "old", directory / "new", server.everywhere(_OUTDATED)
        dump = _dump(spec.old, server, directory / "schema.sql")
        key = _key(spec, dump, outdated)
        if (seconds := _remembered_s(key)) is None:
            errors = _load(spec, server, spec.old, old, dump)
            # An ordinary dump installs the newest version of each extension, and can fail where pg_upgrade does not.
            failed = _try_restore(spec, server, directory) if errors or outdated or spec.plan.update_extensions else []
            if failed := failed or _try_expressions(spec, server, old):
                return UpgradeChecked(tuple(failed[:_SHOWN]))
            create_like(spec, server, spec.new, new)
            began_s = time.monotonic()
            try:
                pg_upgrade(spec, old, new, server.owner(), progress, lock_slots=needed_slots(server))
            except PostgresError:  # it stops at the first object, and does not name the database
                shutil.rmtree(new)
                if failed := _try_restore(spec, server, directory):
                    return UpgradeChecked(tuple(failed[:_SHOWN]))
                raise
            seconds = time.monotonic() - began_s
            _RESULT.write_text("" if errors else f"{key} {seconds}")
            untested = f"; {len(errors)} statements were only restored into the new version" if errors else ""
    large = sum(int(row[0]) for row in server.everywhere("SELECT count(*) FROM pg_largeobject_metadata"))
    detail = f"pg_upgrade converted a copy of the schema in {seconds:.1f} s{untested}"
    passed = Check("upgrade.rehearsal", spec.member, True, detail)
    return UpgradeChecked((passed,), seconds=seconds + large * _LARGE_OBJECT_S)


def _key(spec: UpgradeSpec, dump: Path, outdated: object) -> str:
    key = hashlib.sha256(
        repr((spec.programs, spec.plan.document, spec.plan.update_extensions, spec.keep_current, outdated)).encode()
    )
    with dump.open("rb") as lines:
        for line in lines:
            key.update(b"" if line.startswith((b"\\restrict ", b"\\unrestrict ")) else line)  # these are random
    return key.hexdigest()


def _remembered_s(key: str) -> float | None:
    with suppress(OSError, ValueError):
        known, seconds = _RESULT.read_text().split()
        if known == key and abs(time.time() - _RESULT.stat().st_mtime) < _VALID_S:
            return float(seconds)
    return None


def _dump(binaries: Binaries, server: Server, file: Path, *options: str) -> Path:
    def dump(source: Server) -> Path:
        argv = [binaries.tool("pg_dumpall"), *_DUMP, *options, "-d", source.conninfo(), "-f", str(file)]
        run(argv, limit_s=Stall(lambda: backends(server.conninfo(), "pg_dump", "pg_dumpall")))
        return file

    if not needed_slots(server):
        return dump(server)
    with without_locks(server.socket_dir, server.port) as relay:
        source = replace(server, socket_dir=relay)
        with suppress(PostgresError):  # an object may have been dropped meanwhile
            return dump(source)
        return dump(source)


def _load(
    spec: UpgradeSpec, server: Server, binaries: Binaries, data_dir: Path, dump: Path, *, binary_upgrade: bool = False
) -> list[str]:
    """Create a cluster from the dump, and return the statements that failed."""
    owner, output = server.owner(), list[str]()

    def load(copy: Server) -> None:
        # PostGIS refuses to be installed while pgaudit logs.
        place = copy.conninfo(settings="-c session_replication_role=replica -c pgaudit.log=none")
        argv = [binaries.tool("psql"), "-Xq", "--echo-errors", "-o", "/dev/null", "-d", place, "-f", str(dump)]
        output.append(run(argv, limit_s=Stall(job_processes), with_errors=True))

    create_like(spec, server, binaries, data_dir)
    with_server(spec, binaries, data_dir, owner, load, binary_upgrade=binary_upgrade)
    messages = {(int(line), kind): text for line, kind, text in _MESSAGE.findall(output[0])}
    errors, database = [], "postgres"
    with dump.open(errors="replace", newline="\n") as lines:
        for number, line in enumerate(lines, 1):
            if line.startswith('-- Database "'):
                database = line.removeprefix('-- Database "').removesuffix('" dump\n')
            if (error := messages.get((number, "ERROR"))) not in {None, f'role "{owner}" already exists'}:
                statement = messages.get((number, "STATEMENT"), "").partition("'")[0]  # a literal may be a password
                errors.append(f"database {database}: {statement:.200} fails: {error:.300}")
    return errors


def _try_restore(spec: UpgradeSpec, server: Server, directory: Path) -> list[Check]:
    """Restore the real schema into the new version with the statements that pg_upgrade uses, and update extensions."""
    dump = _dump(spec.new, server, directory / "exact.sql", "--binary-upgrade")
    errors = _load(spec, server, spec.new, directory / "exact", dump, binary_upgrade=True)
    remedy = "change or drop the object, or update its extension; a function that it calls may need SET search_path"

    def update(copy: Server) -> None:
        copy.everywhere("UPDATE pg_event_trigger SET evtenabled = 'D'")
        errors.extend(f"{each} fails" for each in update_extensions(copy))

    # Citus passes such statements to its workers, and the copy has no metadata for that.
    if spec.plan.update_extensions and not errors and not read_policy(spec.plan.document).citus:
        remedy = "fix the cause, or upgrade without --update-extensions"
        with_server(spec, spec.new, directory / "exact", server.owner(), update)
    shutil.rmtree(directory / "exact")
    return [Check("upgrade.rehearsal", spec.member, False, f"{error}; {remedy}") for error in errors]


def _try_expressions(spec: UpgradeSpec, server: Server, data_dir: Path) -> list[Check]:
    applied, indexes, found = spec.keep_current, spec.old.major < _EMPTY_PATH_SINCE <= spec.new.major, list[str]()

    def use(copy: Server) -> None:
        found.extend(failing_expressions(server, copy, applied=applied, indexes=indexes))

    if applied or indexes:
        with_server(spec, spec.old, data_dir, server.owner(), use, {"shared_preload_libraries": ""} if applied else {})
    code, subject = ("upgrade.keep_current", "the kept member") if applied else ("upgrade.rehearsal", "ANALYZE")
    return [Check(code, spec.member, False, f"{subject} would fail in {each}") for each in found]
