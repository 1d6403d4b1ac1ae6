"""Open a restored copy for reading, move it forward, and turn it into the data of a restore.

The copy is a hot standby that pauses at the target. Such a server holds the locks of unfinished transactions, as just
before the commit of DROP TABLE. It is then promoted, which ends them, and can no longer move forward.
"""

import re
from contextlib import suppress
from pathlib import Path

from appliance.cluster.backup.values import RestorePlan
from appliance.cluster.values import Position
from appliance.features.backup.jobs import targets
from appliance.features.backup.jobs.archived_wal import ArchivedWal
from appliance.features.backup.jobs.detach import detach
from appliance.features.backup.jobs.files import located, restore_files
from appliance.features.backup.jobs.install import remove_copy
from appliance.features.backup.jobs.proof import needs_other_databases, prove
from appliance.features.backup.jobs.replay import NoHotStandbyError, Replay
from appliance.features.backup.jobs.specs import Open, Result, Site, Stage
from appliance.features.backup.recovery import opened
from appliance.features.backup.recovery.opened import Opened, read_opened, stop_lsn
from appliance.features.backup.repository import Repository
from appliance.frozen import replace
from appliance.postgres.config.auto_conf import AUTO_CONF
from appliance.postgres.datadir.directory import beside
from appliance.postgres.datadir.swap import new_copy
from appliance.postgres.jobs.progress import Progress
from appliance.postgres.util.binaries import Binaries
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.files import read_text
from appliance.postgres.util.subprocesses import run

_LOCKED = "SELECT 1 FROM pg_locks WHERE mode = 'AccessExclusiveLock' LIMIT 1"
_READ_ONLY = "options=-cdefault_transaction_read_only=on"
"""A setting of a database or a role overrides the server's, and a write to a foreign table would leave the copy."""
_NEXT_XID = "SELECT pg_snapshot_xmax(pg_current_snapshot())::xid"


def open_copy(site: Site, binaries: Binaries, spec: Open, progress: Progress) -> Result:
    spec, database = replace(spec, plan=located(site, binaries, spec.plan, progress)), spec.selection.database
    site.open_work_dir.mkdir(mode=0o700, exist_ok=True)
    replay, timeline = _reused(site, binaries, spec, progress) or (None, 0)
    how = f"restored backup {spec.plan.backup.label}" if replay is None else "used the open copy"
    if replay is None:
        replay, timeline = _restored(site, binaries, spec, database, progress)
    if needs_other_databases(replay, database):
        replay, timeline = _restored(site, binaries, spec, "", progress)
    notes = prove(replay, allow_damage=spec.selection.allow_damage, only=database)
    server = replay.server
    (last,) = server.column(
        "SELECT to_char(pg_last_xact_replay_timestamp() AT TIME ZONE 'UTC', 'YYYY-MM-DD HH24:MI:SS.US')"
    )
    reached = "; ".join([f"the last commit or rollback restored is of {last}+00"] * bool(last) + notes)
    settings = read_text(replay.copy / AUTO_CONF)
    only = database if replay.contents.excluded else ""
    opened.write_opened(site, Opened(replay.plan, only, reached, timeline, server.column(_NEXT_XID)[0], settings))
    final = "unfinished transactions were rolled back, so a later target needs a new restore" if timeline else ""
    dsn = f"{server.named(database or server.name).dsn} {_READ_ONLY}"
    return Result("; ".join(filter(None, (how, reached, final))), plan=replay.plan, dsn=dsn)


def replay_of(site: Site, binaries: Binaries, found: Opened, plan: RestorePlan, progress: Progress) -> Replay:
    contents = Repository(site, plan.stanza).contents(found.plan.backup.label, found.database)
    plan = replace(plan, backup=found.plan.backup)
    return Replay(site, binaries, plan, new_copy(site.open_dir), contents, progress, stays_open=True)


def is_unchanged(replay: Replay, found: Opened) -> bool:
    return replay.server.column(_NEXT_XID) == [found.next_xid] and read_text(replay.copy / AUTO_CONF) == found.settings


def _reused(site: Site, binaries: Binaries, spec: Open, progress: Progress) -> tuple[Replay, int] | None:
    """Return None if that fails, for example at a gap that only a newer backup is past."""
    if (found := read_opened(site)) and found.reaches(spec.plan, spec.selection.database):
        with suppress(PostgresError):
            replay = replay_of(site, binaries, found, spec.plan, progress)
            if not is_unchanged(replay, found):
                return None
            if stop_lsn(found.plan) == stop_lsn(spec.plan):
                return replay, found.timeline
            opened.stop(site)
            return replay, _start(replay, spec.timeline)
    return None


def _restored(site: Site, binaries: Binaries, spec: Open, database: str, progress: Progress) -> tuple[Replay, int]:
    def files() -> Replay:
        opened.remove(site)
        return replace(
            restore_files(site, binaries, spec.plan, site.open_dir, progress, database=database), stays_open=True
        )

    with suppress(NoHotStandbyError):
        return (replay := files()), _start(replay, spec.timeline)
    with (replay := files()).promoted(spec.timeline):
        return replay, spec.timeline


def _start(replay: Replay, timeline: int) -> int:
    """Start the server at the target. Return `timeline` if it had to be promoted, and otherwise 0."""
    plan, wal = replay.plan, ArchivedWal(Repository(replay.site, replay.plan.stanza), replay.binaries)
    at_end = stop_lsn(plan) >= plan.end_lsn
    last_lsn = targets.last_moment_lsn(wal, plan) if at_end else 0
    if last_lsn or not at_end:
        replay.pause(last_lsn)
        with suppress(PostgresError):  # a locked catalog blocks even the login
            if not replay.server.ask(_LOCKED, limit_s=20.0):
                return 0
        opened.stop(replay.site)
    with replay.promoted(timeline):
        return timeline


def take_open_copy(
    site: Site, binaries: Binaries, spec: Stage, progress: Progress
) -> tuple[Path, Position, str] | None:
    """Make the open copy the unfinished copy of a restore with the same plan. Return None if it must be redone."""
    found = read_opened(site)
    if found is None or found.plan != spec.plan or found.database or spec.delta:
        return None
    replay, changed = (
        replay_of(site, binaries, found, found.plan, progress),
        "the open copy was written to; open it again",
    )
    if not is_unchanged(replay, found):
        raise PostgresError(changed)
    if found.timeline not in {0, spec.timeline}:  # a new primary has taken its number
        opened.remove(site)
        return None
    prove(replay, allow_damage=spec.allow_damage)
    opened.stop(site)
    if found.timeline:
        control = run([binaries.tool("pg_controldata"), "-D", str(replay.copy)], limit_s=60.0)
        if not re.search(rf"NextXID: +\d+:{found.next_xid}\n", control):
            raise PostgresError(changed)
    replay = replace(replay, stays_open=False)
    with replay.restarted() if found.timeline else replay.promoted(spec.timeline):
        notes = detach(replay.server)
    fork = replay.fork(spec.timeline)
    remove_copy(site.restored_dir)
    beside(site.open_dir, "outside").rename(beside(site.restored_dir, "outside"))
    return (
        replay.copy.rename(new_copy(site.restored_dir)),
        fork,
        "; ".join(filter(None, ("the open copy is the cluster's data", *notes, found.reached))),
    )
