"""The job that creates a standby from a backup. With `delta` it reuses the old files, and continues when run again."""

import time
from pathlib import Path

from appliance.cluster.backup.values import RestorePlan, Target
from appliance.cluster.lsn import format_lsn
from appliance.features.backup import windows
from appliance.features.backup.jobs.damage import noting_damage, verified_backup, verified_wal
from appliance.features.backup.jobs.files import restore_files
from appliance.features.backup.jobs.listing import Reader
from appliance.features.backup.jobs.space import check_space
from appliance.features.backup.jobs.specs import CreateStandby, Result, Site
from appliance.features.backup.repository import FILES_NOTE, Repository
from appliance.frozen import replace
from appliance.postgres.datadir import host_files
from appliance.postgres.datadir.directory import rewind_mark
from appliance.postgres.datadir.freed_space import freed_by_removal
from appliance.postgres.datadir.incarnation import write_incarnation
from appliance.postgres.datadir.layout import check_replaceable
from appliance.postgres.datadir.lost import is_claimed
from appliance.postgres.datadir.parking import unpark
from appliance.postgres.datadir.swap import discard_attempt, install_copy, settle
from appliance.postgres.jobs.flush import flush
from appliance.postgres.jobs.permission import await_permission
from appliance.postgres.jobs.progress import Progress
from appliance.postgres.util.binaries import Binaries
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.stall import Stall
from appliance.postgres.wal.archive_status import segment_start


def create_standby(site: Site, binaries: Binaries, spec: CreateStandby, progress: Progress) -> Result:
    data_dir = Path(site.data_dir)
    settle(data_dir)
    unpark(data_dir.resolve())
    check_replaceable(data_dir)
    plan = spec.plan or _up_to_slot(site, binaries, spec, "", progress)
    delta = spec.delta and not is_claimed(data_dir)  # R23
    is_intact = (data_dir / "PG_VERSION").exists() and not rewind_mark(data_dir).exists()
    if delta and is_intact and not spec.consented:
        _prove_restore(site, binaries, plan, progress)
        await_permission(progress)
    try:
        with noting_damage(site, plan):
            replay = restore_files(site, binaries, plan, data_dir.resolve(), progress, delta=delta)
        replace(replay, plan=_up_to_slot(site, binaries, spec, plan.backup.label, progress)).catch_up()
        progress.phase("syncing")
        flush(binaries, replay.copy)
        write_incarnation(replay.copy, spec.incarnation)
    except (PostgresError, OSError, ValueError):
        if (data_dir / "PG_VERSION").exists():  # the member may return to it, and then needs the space
            discard_attempt(data_dir)
        raise
    install_copy(data_dir, keep_present=spec.keep_present)
    host_files.forget(data_dir)
    progress.note(f"restored backup {plan.backup.label}{' by delta' * delta}")
    return Result()


def _prove_restore(site: Site, binaries: Binaries, plan: RestorePlan, progress: Progress) -> None:
    """Raise PostgresError unless the backup fits in place of the data directory, and it and its WAL are intact."""
    data_dir = Path(site.data_dir).resolve()
    repository = Repository(site, plan.stanza)
    label = plan.backup.label
    contents = repository.contents(label)

    def expect_space() -> None:
        freed = freed_by_removal(data_dir, data_dir, binaries.major, proven=True)
        check_space(site, plan, contents, delta=False, freed=freed, uncompressed=True)

    discard_attempt(data_dir)
    expect_space()
    stanza = repository.describe()
    if stanza is None or label not in stanza.details:
        raise PostgresError(f"backup {label} is no longer in the repository")
    known = stanza.damaged_segments  # the plan needs none of these, but reading the backup may find more
    stanza = verified_backup(repository, stanza, plan.backup, progress, again=True)
    for each in stanza.details[label].chain:
        if fault := stanza.details[each].notes.get(FILES_NOTE):
            raise PostgresError(f"backup {each} is damaged: {fault}")
    history = windows.history_of(plan)
    checked = verified_wal(repository, stanza, history, (plan.backup.start_lsn, plan.end_lsn), progress)
    if damaged := {name for name in checked.damaged_segments - known if _needs(plan, name)}:
        raise PostgresError(f"WAL segment {min(damaged)} is missing or damaged in the repository")
    expect_space()  # reading may have taken hours


def _needs(plan: RestorePlan, segment: str) -> bool:
    start_lsn = segment_start(segment, plan.segment_bytes) or 0
    return plan.backup.start_lsn - plan.segment_bytes < start_lsn < plan.end_lsn


def _up_to_slot(site: Site, binaries: Binaries, spec: CreateStandby, label: str, progress: Progress) -> RestorePlan:
    """Plan up to the WAL that the primary retains for this member. Later segments may arrive out of order."""
    progress.phase("waiting for the archive")
    end_lsn = 0
    stall = Stall(measure=lambda: end_lsn)
    while True:
        listed = Reader(site, binaries, spec.listing, beside=False).from_backup(Target(backup=label))
        end_lsn = max((window.end_lsn for window in listed.catalog.windows), default=0)
        target = Target("lsn", lsn=end_lsn, backup=label)
        plan = windows.resolve(spec.listing.stanza, target, listed.history, listed.catalog)
        if end_lsn + plan.segment_bytes > spec.slot_lsn:
            return replace(plan, target=Target())
        if not stall.progresses():
            raise PostgresError(f"the archive ends at {format_lsn(end_lsn)}, too far behind the primary")
        time.sleep(1)
