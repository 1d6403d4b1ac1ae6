"""The drill: restore a backup beside the data directory, check it and remove it."""

import os
import re
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial

from appliance.cluster.backup.values import RestorePlan, Target
from appliance.cluster.causes import Failure
from appliance.features.backup import windows
from appliance.features.backup.errors import NO_SPACE
from appliance.features.backup.jobs.damage import DRILL_NOTE, PASSED, UNFINISHED, verified_backup, verified_wal
from appliance.features.backup.jobs.files import restore_files
from appliance.features.backup.jobs.install import remove_copy
from appliance.features.backup.jobs.listing import Reader
from appliance.features.backup.jobs.notes import some
from appliance.features.backup.jobs.proof import is_left_out
from appliance.features.backup.jobs.replay import Replay
from appliance.features.backup.jobs.space import NoSpaceError, check_space
from appliance.features.backup.jobs.specs import Drill, Result, Site
from appliance.features.backup.jobs.user_code import (
    in_own_encoding,
    is_spellable,
    roll_back_prepared,
    usual_search_path,
    with_search_path,
)
from appliance.features.backup.repository import Contents, Repository
from appliance.features.backup.soundness import damage_in_words, unreplaced
from appliance.frozen import replace
from appliance.postgres.client.database import Database
from appliance.postgres.jobs.progress import Progress
from appliance.postgres.util.binaries import Binaries
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.stall import Stall, job_processes
from appliance.postgres.util.subprocesses import stream
from appliance.words import counted, size, span

_CORRUPTION = re.compile(
    r"invalid page in block|could not read block|WAL contains references to invalid pages"
    r'|could not open file "(?:base|global|pg_tblspc)/'
)
_REPORTED = 2
"""The exit code of pg_amcheck for a relation that is corrupt, or that it could not check."""
_HOST_FAULT = re.compile(r"could not (?:access file|load library)|out of memory|No space left|canceling|connection")
_DATABASES = "SELECT oid, datname FROM pg_database WHERE datconnlimit <> -2 AND datname <> 'template0' ORDER BY 2"


def drill(site: Site, binaries: Binaries, spec: Drill, progress: Progress) -> Result:
    """Restore the newest sound backup to the end of its window, check it, and record the result with the backup."""
    if not os.access(binaries.tool("pg_amcheck"), os.X_OK):
        raise PostgresError(f"{binaries.tool('pg_amcheck')} is not installed; install PostgreSQL's client and contrib")
    reader = Reader(site, binaries, spec.listing, progress)
    if not (listed := reader.from_backup(Target())).catalog.windows:
        listed = reader.catalog(commit_times=False)
    end_lsn = listed.catalog.windows[-1].end_lsn if listed.catalog.windows else 0
    plan = windows.resolve(spec.listing.stanza, Target("lsn", lsn=end_lsn), listed.history, listed.catalog)
    repository = Repository(site, plan.stanza)
    remove_copy(site.drill_dir)
    plan, parts = _fitting(site, plan, repository.contents(plan.backup.label))  # says nothing about the backup
    try:
        restored_s = _restore_and_check(site, binaries, plan, parts, progress)
    except PostgresError as error:
        if isinstance(error, NoSpaceError) or NO_SPACE.search(str(error)):
            raise
        corrupt = _shows_corruption(error)
        with suppress(PostgresError):
            repository.annotate(plan.backup.label, DRILL_NOTE, str(error)[:300] if corrupt else UNFINISHED)
            if not corrupt:
                stanza = verified_backup(repository, listed.stanza, plan.backup, progress, again=True)
                verified_wal(repository, stanza, listed.history, (plan.backup.start_lsn, plan.end_lsn), progress)
        raise
    restored = f"backup {plan.backup.label} ({size(plan.backup.size_bytes)}) was restored in {span(restored_s)}"
    notes = [f"{restored}, and pg_amcheck found no corruption"]
    if len(parts) > 1:
        notes.append(f"for lack of space, its databases were restored in {counted(len(parts), 'part')}")
    if plan.end_lsn < end_lsn:
        notes.append("there was no space to replay the WAL after the backup")
    if newer := unreplaced(listed.catalog.backups, listed.catalog.damage):
        notes.append(f"the newer {damage_in_words(newer)}")
    try:
        repository.annotate(plan.backup.label, DRILL_NOTE, PASSED)
    except PostgresError as error:
        notes.append(f"this is not recorded in the repository: {error}")
    return Result("; ".join(notes), "", restored_s, plan.backup.size_bytes)


def _fitting(site: Site, plan: RestorePlan, contents: Contents) -> tuple[RestorePlan, list[Contents]]:
    """Divide the databases among copies that fit on the disks. As a last resort, replay only the backup's own WAL."""
    with suppress(NoSpaceError):
        check_space(site, plan, contents, delta=False, uncompressed=True)
        return plan, [contents]
    with suppress(NoSpaceError):
        return plan, _parts(site, plan, contents, plan.end_lsn - plan.backup.start_lsn)
    end_lsn = plan.backup.stop_lsn + -plan.backup.stop_lsn % plan.segment_bytes
    plan = replace(plan, target=Target("lsn", lsn=end_lsn), end_lsn=end_lsn)
    try:
        return plan, _parts(site, plan, contents, plan.backup.stop_lsn - plan.backup.start_lsn)
    except NoSpaceError as error:
        raise NoSpaceError(
            f"no drill fits on the disk: even for one database at a time, {error}", cause=Failure.NO_SPACE
        ) from None


def _parts(site: Site, plan: RestorePlan, contents: Contents, wal_bytes: int) -> list[Contents]:
    """A drill must fit uncompressed. It runs unattended, and can fill a disk faster than the node notices."""

    def check(oids: Sequence[str]) -> None:
        part = contents.only(oids)  # replay also writes the changed pages of the other databases
        sizes = {at: min(count + wal_bytes, contents.sizes[at]) for at, count in part.sizes.items()}
        check_space(site, plan, replace(part, sizes=sizes), delta=False, uncompressed=True)

    groups: list[list[str]] = [[]]
    for oid in sorted(contents.databases, key=lambda oid: -sum(contents.databases[oid].values())):
        try:
            check([*groups[-1], oid])
            groups[-1].append(oid)
        except NoSpaceError:
            check([oid])
            groups.append([oid])
    check([])
    return [contents.only(oids) for oids in [each for each in groups if each] or [[]]]


def _restore_and_check(
    site: Site, binaries: Binaries, plan: RestorePlan, parts: Sequence[Contents], progress: Progress
) -> float:
    """Check every table and B-tree index in one of the copies. Return the seconds that the restores took."""
    restored_s, checked, unchecked = 0.0, set[str](), list[str]()

    def skips(replay: Replay, oid: str) -> bool:
        if oid in checked or is_left_out(replay, oid):
            return True
        checked.add(oid)
        return False

    for part in parts:
        began_s = time.monotonic()
        try:
            replay = restore_files(site, binaries, plan, site.drill_dir, progress, contents=part)
            with replay.promoted(plan.timeline + 1):
                restored_s += time.monotonic() - began_s
                progress.phase("running pg_amcheck")
                check_databases(binaries, replay.server, partial(skips, replay))
                unchecked = [repr(name) for oid, name in _plain(replay.server).ask(_DATABASES) if oid not in checked]
            replay.fork(plan.timeline + 1)
        finally:
            remove_copy(site.drill_dir)
    if unchecked:
        raise PostgresError(f"no part of the drill could open database {some(unchecked)}")
    return restored_s


def _plain(server: Database) -> Database:
    return replace(server, encoding="SQL_ASCII", settings=("zero_damaged_pages=off", "ignore_checksum_failure=off"))


def check_databases(binaries: Binaries, server: Database, skips: Callable[[str], bool] = lambda _: False) -> None:
    """Check each database of a temporary copy, which this changes. Raise one error for all that fail."""
    failed = dict[str, PostgresError]()
    server = _plain(server)
    for oid, stored in server.ask(_DATABASES):
        if skips(oid):
            continue
        name = stored if is_spellable(stored) else f"OID {oid}"
        server.ask("UPDATE pg_database SET datallowconn = true, datname = $2 WHERE oid = $1", oid, name)
        try:
            _check(binaries, in_own_encoding(server.named(name)))
        except PostgresError as error:
            failed[repr(name)] = error
    if failed:
        worst = max(failed.values(), key=_shows_corruption)
        raise PostgresError(f"in database {some(list(failed))}, {worst.command}", worst.exit_code, worst.lines)


def _check(binaries: Binaries, database: Database) -> None:
    roll_back_prepared(database)
    with database.session() as ask:
        ask("UPDATE pg_event_trigger SET evtenabled = 'D'")
        ask("CREATE EXTENSION IF NOT EXISTS amcheck SCHEMA pg_catalog")
        # pg_amcheck calls its functions by name. In another schema, an owner's function could match better.
        ask("ALTER EXTENSION amcheck SET SCHEMA pg_catalog")
        ask("ALTER EXTENSION amcheck UPDATE")
    argv = [binaries.tool("pg_amcheck"), "--no-password", f"{database.conninfo} client_encoding={database.encoding}"]
    with with_search_path(database, usual_search_path(database)):
        stream(argv, stall=Stall(job_processes))


def _shows_corruption(error: PostgresError) -> bool:
    return bool(
        _CORRUPTION.search(str(error))
        or (error.exit_code == _REPORTED and not _HOST_FAULT.search(" ".join(error.lines)))
    )
