"""Backups in `status` and `doctor`."""

from collections.abc import Iterable, Iterator

from appliance.cluster import old_texts
from appliance.cluster.backup.values import Artifact, Catalog
from appliance.cluster.causes import Failure
from appliance.cluster.lsn import format_lsn
from appliance.cluster.records import OperationKind
from appliance.features.backup.errors import for_second
from appliance.features.backup.rules.messages import DEPENDENTS
from appliance.features.backup.second import of_repository
from appliance.features.backup.soundness import damage_in_words, remedy, sound, unreplaced
from appliance.features.backup.versions import NEWEST_TESTED, format_version, parse_version
from appliance.features.backup.windows import NEW_TABLESPACE
from appliance.frozen import replace
from appliance.ha.leader.backup_members import archiving_primary
from appliance.ha.model.predicates import primary_report
from appliance.status.current import CurrentStatus
from appliance.status.feature_views import BackupView
from appliance.status.snapshot import Finding
from appliance.words import span, utc

_STALE_S = 900.0
"""The primary lists the repository at least every five minutes."""
_OLD_DRILL_S = 31 * 86400.0
_EMPTY = Catalog(0, 0.0)


def _second(status: CurrentStatus) -> CurrentStatus:
    return replace(status, snapshot=of_repository(status.snapshot, second=True))


def _second_view(status: CurrentStatus) -> BackupView | None:
    if status.state.backups.second is None or (view := backup_view(_second(status))) is None:
        return None
    own = view if status.state.backups.task_in_second else replace(view, running=None, progress="")
    return replace(own, archive_lag_bytes=None)


def backup_view(status: CurrentStatus) -> BackupView | None:
    """Return None if backups are not enabled."""
    policy, backups, now_s = status.policy.backup, status.state.backups, status.snapshot.wall_time
    if not policy.enabled:
        return None
    catalog, running = backups.catalog or _EMPTY, status.state.running_task()
    primary = primary_report(status.state, status.heard())
    worker = None
    if running is not None and running.task is not None:
        worker = status.report(running.task.member or status.state.primary or "")
    due = (schedule.next_s(now_s) for schedule in (policy.full, policy.incremental))
    return BackupView(
        stanza=backups.stanza,
        windows=catalog.windows,
        gaps=catalog.gaps,
        backups=catalog.backups,
        listed_s=catalog.listed_s or None,
        archive_lag_bytes=max(0, primary.lsn - primary.archived.lsn) if primary and primary.archived else None,
        last_backup=backups.last_backup,
        last_drill=backups.last_drill,
        passed_drill=backups.passed_drill,
        next_backup_s=min(filter(None, due), default=None),
        next_drill_s=policy.drill.next_s(now_s),
        running=running,
        pinned=backups.pinned,
        artifacts=_listed(each for each in backups.artifacts if each.expires_s > now_s and status.report(each.member)),
        second=_second_view(status),
        last_verify=backups.last_verify,
        progress=worker.report.progress if worker is not None else "",
        damage=tuple(d for d in backups.damage if d.kind == "wal" or any(b.label == d.name for b in catalog.backups)),
    )


def backup_findings(status: CurrentStatus) -> Iterator[Finding]:
    """Report what endangers a restore. Problems with the repository itself are alerts of the members."""
    state, backups = status.state, status.state.backups
    if not status.policy.backup.enabled or not state.initialised or state.standby_leader is not None:
        return
    primary = primary_report(state, status.heard())
    if primary is not None and "archive_mode" in primary.pending and not archiving_primary(state, status.heard()):
        message = "backups are enabled, but the primary must be restarted before it archives WAL"
        yield Finding("backup.not_archiving", "degraded", "", message, "run `appliance restart --pending --rolling`")
    else:
        yield from _catalog_findings(status)
    for each in backup_findings(_second(status)) if backups.second is not None else ():
        if each.code != "backup.not_archiving":
            yield Finding(each.code, "degraded", "", f"second repository: {each.message}", for_second(each.hint))
    if damage := unreplaced((backups.catalog or _EMPTY).backups, backups.damage):
        yield Finding("backup.damaged", "degraded", "", damage_in_words(damage), remedy(damage))
    if backups.last_backup is not None and not backups.last_backup.ok:
        hint = "fix the cause; the backup is retried automatically, or run `appliance backup now`"
        yield Finding("backup.failed", "degraded", "", f"the last backup failed: {backups.last_backup.message}", hint)
    if backups.last_verify is not None and not backups.last_verify.ok:
        message = f"the last verification of the repository failed: {backups.last_verify.message}"
        hint = "repair the files or expire the affected backups, then run `appliance backup verify`"
        yield Finding("backup.verify_failed", "degraded", "", message, hint)
    if backups.last_drill is not None and not backups.last_drill.ok:
        message = f"the last restore drill failed: {backups.last_drill.message}"
        hint = "fix the cause, take a new backup with `appliance backup now --full`, and run `appliance backup drill`"
        if (backups.drill_failure or old_texts.job_failure(message)) is Failure.NO_SPACE:
            hint = "free space on one member, and run `appliance backup drill`"
        yield Finding("backup.drill_failed", "degraded", "", message, hint)


def _catalog_findings(status: CurrentStatus) -> Iterator[Finding]:
    catalog, running = status.state.backups.catalog, status.state.running_task()
    taking = running is not None and running.kind is OperationKind.BACKUP
    hint = "a backup is in progress" if taking else "a backup starts automatically; see `appliance backup check`"
    if catalog is None:
        yield Finding("backup.none", "degraded", "", "the backup repository has not been listed yet", hint)
    elif not catalog.windows:
        yield Finding("backup.none", "degraded", "", "there is no backup that can be restored", hint)
    elif (gap := catalog.open_gap) is not None:
        message = (
            f"WAL from {format_lsn(gap.start_lsn)} to {format_lsn(gap.end_lsn)} is missing from the repository, so"
            f" nothing after {utc(catalog.windows[-1].end_s)} can be restored"
        )
        for damage in [each for each in status.state.backups.damage if each.kind == "wal"][-1:]:
            message += f"; {damage_in_words(damage)}"
        yield Finding("backup.gap", "critical", "", message, hint)
    elif catalog.ends_at_tablespace:
        message = f"the recovery window ends at {utc(catalog.windows[-1].end_s)}, because {NEW_TABLESPACE}"
        yield Finding("backup.new_tablespace", "degraded", "", message, hint)
    elif (age_s := status.snapshot.wall_time - catalog.listed_s) > _STALE_S:
        message = f"the backup repository was last listed {span(age_s)} ago"
        yield Finding("backup.stale", "degraded", "", message, "run `appliance backup check`")


def backup_checks(status: CurrentStatus) -> Iterator[tuple[str, bool, str, str]]:
    view, now_s = backup_view(status), status.snapshot.wall_time
    if view is None:
        return
    yield from _version_checks(status)
    yield from _repository_checks(view, now_s)
    for code, ok, detail, hint in _repository_checks(view.second, now_s) if view.second is not None else ():
        yield code, ok, f"second repository: {detail}", for_second(hint)


def _repository_checks(view: BackupView, now_s: float) -> Iterator[tuple[str, bool, str, str]]:
    if view.damage and unreplaced(view.backups, view.damage) is None:
        hint = "see what can be restored with `appliance backup list`"
        yield "backup.damaged", False, damage_in_words(view.damage[-1]), hint
    if view.windows and (usable := sound(view.backups, view.damage)):
        last, age = view.windows[-1], span(max(0.0, now_s - usable[-1].finished_s))
        detail = f"can be restored: {utc(last.start_s)} to {utc(last.end_s)}; the last backup is {age} old"
        yield "backup.window", view.next_backup_s is not None, detail, "set backup.full or backup.incremental"
    drill = view.passed_drill
    if drill is None:
        yield "backup.drill", False, "no restore drill has passed yet", "run `appliance backup drill`"
    else:
        age_s = max(0.0, now_s - drill.ended_s)
        detail = f"a restore drill passed {span(age_s)} ago; the restore took {span(drill.seconds)}"
        yield "backup.drill", age_s <= _OLD_DRILL_S, detail, "run `appliance backup drill`, and set backup.drill"


def _version_checks(status: CurrentStatus) -> Iterator[tuple[str, bool, str, str]]:
    versions = {name: seen.report.pgbackrest for name, seen in sorted(status.heard().items()) if seen.report.pgbackrest}
    listed = ", ".join(f"{name} has {version}" for name, version in versions.items())
    if any(parse_version(version)[:2] > NEWEST_TESTED for version in versions.values()):
        detail = f"{listed}; the newest tested version is {format_version(NEWEST_TESTED)}"
        yield "backup.version", False, detail, "test it with `appliance backup check`, `backup now` and `backup drill`"
    if status.policy.backup.source == "standby" and len(set(versions.values())) > 1:
        detail = f"{listed}; only a standby with the primary's version takes backups"
        yield "backup.version", False, detail, "install the same version on all members"


def _listed(artifacts: Iterable[Artifact]) -> tuple[Artifact, ...]:
    """List the SQL for dependent objects as a later entry of its own, because clients expect one file in a result."""
    listed = []
    for each in artifacts:
        scripts = tuple(file for file in each.files if file.name == DEPENDENTS)
        listed.append(replace(each, files=tuple(file for file in each.files if file not in scripts)))
        if scripts:
            listed.append(replace(each, files=scripts))
    return tuple(listed)
