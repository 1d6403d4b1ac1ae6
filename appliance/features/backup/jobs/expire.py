"""Remove backups, their WAL and retired stanzas, after the backup that takes their place has been read.

A pin exempts a backup.
"""

import math
import time
from collections.abc import Iterator, Sequence

from appliance.cluster.backup.policy import DAY_S
from appliance.cluster.backup.values import Backup
from appliance.features.backup import windows
from appliance.features.backup.errors import NO_SPACE
from appliance.features.backup.jobs.archive_index import ArchiveIndex
from appliance.features.backup.jobs.damage import DRILL_NOTE, PASSED, verified_backup, verified_wal
from appliance.features.backup.jobs.listing import Listed, Reader, expect_owner, list_repository, read_history
from appliance.features.backup.jobs.specs import Expire, Listing, Pin, Result, Site
from appliance.features.backup.repository import PIN_NOTE, Repository
from appliance.features.backup.retention import ExpiryError, Retention, successor
from appliance.features.backup.soundness import damage_in_words
from appliance.frozen import frozen, replace
from appliance.postgres.jobs.progress import Progress
from appliance.postgres.util.binaries import Binaries
from appliance.postgres.util.errors import PostgresError
from appliance.words import counted, size

_LABELS_SHOWN = 5


@frozen
class _Plan:
    backups: Sequence[Backup]
    stanzas: Sequence[str]
    text: str


def expire(site: Site, binaries: Binaries, spec: Expire, progress: Progress) -> Result:
    """Run `backup expire`, or only describe it."""
    repository, began_s = Repository(site, spec.listing.stanza), time.monotonic()
    if spec.dry_run:
        try:
            return Result(_plan(repository, spec, list_repository(site, binaries, spec.listing)).text)
        except ExpiryError as error:
            return Result(str(error), "backup.expire")
    message = remove_expired(site, binaries, spec, progress, free_space=True)
    catalog = windows.shortened(list_repository(site, binaries, spec.listing).catalog)
    return Result(message, "", time.monotonic() - began_s, catalog=catalog)


def remove_expired(
    site: Site, binaries: Binaries, spec: Expire, progress: Progress, *, free_space: bool = False
) -> str:
    """Return what was removed. `free_space` also removes what interrupted backups and expiries have left."""
    repository = Repository(site, spec.listing.stanza)
    plan, listed = _verified_plan(site, binaries, spec, progress)
    expect_owner(site, spec.listing)
    progress.phase("expiring old backups")
    for name in plan.stanzas:
        Repository(site, name).remove()
    if free_space:
        repository.remove_unfinished(keep=listed.stanza.details.keys())
    labels = [backup.label for backup in plan.backups]
    for label in (each for each in labels if not set(listed.stanza.details[each].chain[:-1]) & set(labels)):
        try:
            repository.expire(label)
        except PostgresError as error:
            if not NO_SPACE.search(str(error)):
                raise
            # pgBackRest removes the manifests, and then must write its index before it removes the files.
            repository.remove_unfinished(keep=listed.stanza.details.keys() - labels)
            repository.expire(label)
    if labels or free_space or any(backup.finished_s < _cutoff_s(spec) for backup in listed.catalog.backups):
        repository.expire_wal()
    if left := [label for label in labels if repository.stored_sizes(label)]:
        raise PostgresError(f"backup {min(left)} is still in the repository; repeat the same command")
    return plan.text


def _verified_plan(site: Site, binaries: Binaries, spec: Expire, progress: Progress) -> tuple[_Plan, Listed]:
    """Read what takes the place of the expiring backups. If that is damaged, choose again."""
    stanza, read, known = None, set[tuple[Backup, int]](), None
    while True:
        reader = Reader(
            site, binaries, replace(spec.listing, damaged=None) if read else spec.listing, progress, stanza=stanza
        )
        listed, repository = reader.catalog(commit_times=bool(read)), reader.repository
        plan, stanza = _plan(repository, spec, listed), listed.stanza
        needed = successor(listed.catalog, plan.backups, math.inf if spec.label else _cutoff_s(spec))
        damaged = {each.name for each in listed.catalog.damage}
        if known is not None and damaged - known:
            lost = "more would be lost; check with --dry-run, and repeat the command"
            raise ExpiryError(f"{min(damaged - known)} is damaged, so {lost}")
        removed_s = min((backup.finished_s for backup in plan.backups), default=0)
        if spec.label and needed in read and listed.catalog.restorable[0].finished_s < removed_s:
            # An older backup and the WAL after it take over the period of a backup from the middle.
            needed, known = successor(listed.catalog, plan.backups, removed_s), damaged
        if not (plan.backups or plan.stanzas) or needed is None or needed in read:
            return plan, listed
        backup, end_lsn = needed
        stanza = verified_backup(repository, stanza, backup, progress)
        stanza = verified_wal(repository, stanza, listed.history, (backup.start_lsn, end_lsn), progress)
        read.add(needed)


def pin(site: Site, binaries: Binaries, spec: Pin) -> Result:
    """Keep a backup past its retention, or release it. A pin is an annotation, so it outlives the cluster."""
    expiry, label = spec.expiry, spec.expiry.label
    repository, listed = Repository(site, expiry.listing.stanza), list_repository(site, binaries, expiry.listing)
    if label not in listed.stanza.details:
        problem = f"backup {label!r} does not exist; see `appliance backup list`"
        if expiry.dry_run:
            return Result(problem, "backup.pin")
        raise PostgresError(problem)
    if spec.pinned:
        damage = "".join(f"; but {damage_in_words(each)}" for each in listed.catalog.damage if each.name == label)
        if not damage and all(backup.label != label for backup in listed.catalog.restorable):
            damage = "; but it is in no recovery window, because it lacks WAL or its timeline was abandoned"
        effect = f"the pin keeps backup {label}, those that it builds on, and all later WAL{damage}"
    elif label not in listed.stanza.pinned:
        effect = f"nothing to remove, because backup {label} has no pin; see `appliance backup list`"
    else:
        effect = f"without the pin of backup {label}, {_after_unpinning(repository, expiry, listed)}"
    if expiry.dry_run:
        return Result(effect)
    if (label in listed.stanza.pinned) is not spec.pinned:
        repository.annotate(label, PIN_NOTE, "yes" if spec.pinned else "")
    if (stanza := repository.describe()) is None or (label in stanza.pinned) is not spec.pinned:
        raise PostgresError(f"the repository does not show the change to backup {label}; try again")
    return Result(effect, catalog=windows.shortened(listed.catalog))


def _after_unpinning(repository: Repository, spec: Expire, listed: Listed) -> str:
    plan = _plan(repository, replace(spec, label=""), listed, unpinned=spec.label)
    expires = any(backup.label == spec.label for backup in plan.backups)
    return f"the next backup is followed by the {plan.text}" if expires else "it does not expire yet"


def _is_needed(retired: Repository, cutoff_s: float) -> bool:
    """Return whether a retired stanza has a pin or a recent backup, which another cluster must have taken.

    An unreadable stanza may have either. Without its index, an interrupted removal continues.
    """
    try:
        stanza = retired.describe()
    except PostgresError:
        return True
    if stanza is None:
        return False
    return bool(stanza.pinned) or any(backup.finished_s > cutoff_s for backup in stanza.backups)


def _cutoff_s(spec: Expire) -> float:
    now_s = time.time()
    if spec.boot_unix_s is not None:  # this host's clock may be ahead, or may jump during the backup
        now_s = min(now_s, spec.boot_unix_s + time.clock_gettime(time.CLOCK_BOOTTIME))
    return now_s - spec.keep_days * DAY_S


def _plan(repository: Repository, spec: Expire, listed: Listed, unpinned: str = "") -> _Plan:
    if spec.held and not spec.label:
        return _Plan((), (), "no backup expires while a page is damaged on every member; name one to remove it")
    if spec.boot_unix_s == 0 and not spec.label:
        return _Plan((), (), "no backup expires until this member's clock has been compared with the others; try again")
    details = listed.stanza.details.items()
    drills = {label: each.notes[DRILL_NOTE] == PASSED for label, each in details if DRILL_NOTE in each.notes}
    retention = Retention(
        listed.catalog, {label: each.chain for label, each in details}, drills, listed.stanza.pinned - {unpinned}
    )
    backups = retention.named(spec.label) if spec.label else retention.outdated(_cutoff_s(spec))
    replaced = spec.stanzas and listed.catalog.restorable and not retention.in_doubt and not spec.label
    stanzas = sorted(set(spec.stanzas).intersection(repository.stanzas()) - {repository.stanza}) if replaced else []
    stanzas = [name for name in stanzas if not _is_needed(Repository(repository.site, name), _cutoff_s(spec))]
    if not backups and not stanzas:
        why = (
            "until a drill passes again"
            if retention.in_doubt
            else f"to restore the last {counted(spec.keep_days, 'day')}"
        )
        return _Plan(
            (),
            (),
            f"no backup expires: all are {'pinned or ' * bool(retention.pinned)}kept {why}; name one to remove it",
        )
    lost = [*retention.losses(backups), *_lost_timelines(repository, listed, backups)]
    lost += [f"all of the retired stanza {name}" for name in stanzas]
    labels = ", ".join(b.label for b in backups[:_LABELS_SHOWN]) + ", ..." * (len(backups) > _LABELS_SHOWN)
    what = f"{counted(len(backups), 'backup')} ({labels}; {size(sum(b.stored_bytes for b in backups))})"
    loss = f"can no longer be restored: {', '.join(lost)}" if lost else "the recovery windows stay as they are"
    return _Plan(backups, stanzas, f"expiry of {what if backups else counted(len(stanzas), 'stanza')}; {loss}")


def _lost_timelines(repository: Repository, listed: Listed, removed: Sequence[Backup]) -> Iterator[str]:
    """Name the timelines whose commits beyond the cluster's history lose their oldest backup, as an undo needs it."""
    index, damaged = ArchiveIndex(repository, listed.stanza), {d.name for d in listed.catalog.damage}
    ends = ((timeline, segments[at]) for timeline, segments in index.segments().items() for at in (0, -1))
    others, histories = {timeline for timeline, n in ends if listed.history.timeline_of(n) != timeline}, index.histories
    for timeline in sorted(others & {1, *histories}):
        history = read_history(repository, listed.stanza, Listing(repository.stanza, timeline, ()), histories)
        sound = (b for b in listed.catalog.backups if b.label not in damaged)
        bases = [b for b in sound if history.contains(b.timeline, b.stop_lsn)]
        left = [b for b in bases if b not in removed]
        if bases and bases[0] in removed and (not left or left[0].abandoned):
            yield f"the commits given up on timeline {timeline}{f' before backup {left[0].label}' if left else ''}"
