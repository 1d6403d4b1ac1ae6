"""Backups on the status page and in `appliance top`.

Times are absolute, so the text changes, and is sent again, only when the repository does.
"""

from collections.abc import Iterator
from typing import Literal

from appliance.api.page.panels import BackupFact, BackupPeriod, BackupsShown
from appliance.cluster.backup.values import Backup
from appliance.cluster.lsn import format_lsn
from appliance.cluster.records import Operation, OperationKind
from appliance.features.backup.soundness import damage_in_words, unreplaced
from appliance.features.backup.windows import target_in_words
from appliance.status.feature_views import BackupView
from appliance.words import counted, size, span, utc

_TITLES = {
    OperationKind.EXPIRE: "expiry of backups",
    OperationKind.BACKUP_VERIFY: "verification of backups",
    OperationKind.DRILL: "restore drill",
    OperationKind.FIND: "search of the archived WAL",
}


def backups_shown(view: BackupView | None) -> BackupsShown | None:
    if view is None:
        return None
    windows = (
        BackupPeriod("window", w.start_s, w.end_s, f"can be restored up to {utc(w.end_s)}") for w in view.windows
    )
    periods = sorted(
        (*(_backup(each, view) for each in view.backups), *windows, *_gaps(view)), key=lambda period: period.start_s
    )
    facts = (_restorable(view), _last_backup(view), _last_drill(view), _next(view), *_further(view))
    return BackupsShown(view.stanza, facts, tuple(periods))


def task_title(operation: Operation, member: str) -> str:
    """Name a backup, drill or restore that runs on `member`, which is empty while there is no primary."""
    task, where = operation.task, f" on {member}" if member else ""
    assert task is not None
    if operation.kind is OperationKind.BACKUP:
        # Without `full` it is incremental only if the repository has a full backup to build on.
        return f"{'full ' * task.full}backup{where}"
    if operation.kind in _TITLES:
        return f"{_TITLES[operation.kind]}{where}"
    if operation.kind in {OperationKind.PIN, OperationKind.UNPIN}:
        return f"{operation.kind} backup {task.key}"
    what = {OperationKind.OPEN: "restore of a copy", OperationKind.EXTRACT: "extract, restoring"}.get(
        operation.kind, "restore"
    )
    return f"{what}{f' to {target_in_words(task.plan.target)}' if task.plan else ''}{where}"


def _backup(backup: Backup, view: BackupView) -> BackupPeriod:
    kind: Literal["full", "incremental"] = "full" if backup.full else "incremental"
    text = (
        f"{kind} backup {backup.label}: {size(backup.size_bytes)}, {size(backup.stored_bytes)} stored,"
        f" took {span(backup.finished_s - backup.started_s)}"
    )
    text += "".join(f"; damaged: {each.detail}" for each in view.damage if each.name == backup.label)
    if backup.abandoned:
        text = f"{text}; on the abandoned timeline {backup.timeline}"
    return BackupPeriod("abandoned" if backup.abandoned else kind, backup.started_s, backup.finished_s, text)


def _gaps(view: BackupView) -> Iterator[BackupPeriod]:
    """Place each gap between the windows around it, because missing WAL has no times of its own."""
    for gap in view.gaps:
        before = [window.end_s for window in view.windows if window.start_lsn <= gap.start_lsn]
        after = [window.start_s for window in view.windows if window.start_lsn > gap.start_lsn]
        if before:  # otherwise it is older than every window that the catalog keeps
            until = f"until {utc(after[0])}" if after else "until the next backup"
            missing = f"WAL from {format_lsn(gap.start_lsn)} to {format_lsn(gap.end_lsn)} is missing"
            yield BackupPeriod("gap", before[-1], next(iter(after), None), f"gap {until}: {missing}")


def _further(view: BackupView) -> Iterator[BackupFact]:
    if view.second is not None:
        last = _last_backup(view.second)
        yield BackupFact("Second repository", (last if last.failed else _restorable(view.second)).text, last.failed)
    if view.pinned:
        yield BackupFact("Pinned", ", ".join(view.pinned))
    for each in view.artifacts:
        if each.plan is not None:
            text = f"{target_in_words(each.plan.target)} on {each.member}, until {utc(each.expires_s)}"
            yield BackupFact("Open copy", text)


def _restorable(view: BackupView) -> BackupFact:
    if not view.windows:
        return BackupFact("Restorable", "nothing yet")
    *earlier, last = view.windows
    more = f", and {counted(len(earlier), 'earlier window')}" if earlier else ""
    return BackupFact("Restorable", f"{utc(last.start_s)} to {utc(last.end_s)}{more}")


def _last_backup(view: BackupView) -> BackupFact:
    if (attempt := view.last_backup) is not None and not attempt.ok:
        return BackupFact("Last backup", f"{utc(attempt.ended_s)}, failed: {attempt.message}", failed=True)
    if damage := unreplaced(view.backups, view.damage):
        return BackupFact("Last backup", damage_in_words(damage), failed=True)
    last = next((backup for backup in reversed(view.backups) if not backup.abandoned), None)
    if last is None:
        return BackupFact("Last backup", "none yet")
    kind = "full" if last.full else "incremental"
    return BackupFact("Last backup", f"{utc(last.finished_s)}, {kind}, {size(last.size_bytes)}")


def _last_drill(view: BackupView) -> BackupFact:
    last, passed = view.last_drill, view.passed_drill
    if last is None:
        return BackupFact("Last drill", "none yet")
    if last.ok:
        return BackupFact(
            "Last drill", f"{utc(last.ended_s)}, restored {size(last.size_bytes)} in {span(last.seconds)}"
        )
    earlier = f"; the drill of {utc(passed.ended_s)} restored in {span(passed.seconds)}" if passed else ""
    return BackupFact("Last drill", f"{utc(last.ended_s)}, failed: {last.message}{earlier}", failed=True)


def _next(view: BackupView) -> BackupFact:
    due = (("backup", view.next_backup_s), ("drill", view.next_drill_s))
    return BackupFact("Next", ", ".join(f"{what} {utc(at_s) if at_s else 'not scheduled'}" for what, at_s in due))
