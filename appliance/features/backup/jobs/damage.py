"""Find damaged backups and WAL.

The results of reading the files and of drills are annotations in the repository, so they outlive the cluster.
"""

import math
import time
from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager, suppress
from functools import partial

from appliance.cluster.backup.policy import DAY_S
from appliance.cluster.backup.values import Backup, Damage, RestorePlan
from appliance.cluster.causes import Failure
from appliance.features.backup.jobs.archive_index import parallel_map
from appliance.features.backup.jobs.specs import Site
from appliance.features.backup.repository import FILES_NOTE, MANIFEST, WAL_NOTE, Repository, Stanza
from appliance.features.backup.windows import History
from appliance.frozen import replace
from appliance.postgres.jobs.progress import Progress
from appliance.postgres.util.errors import PostgresError
from appliance.words import size

DRILL_NOTE = "appliance-drill"
PASSED, UNFINISHED = "passed", "unfinished"
"""Any other value of the drill's annotation describes the corruption that it found."""
_VERIFIED_NOTE = "appliance-verified"
"""When the backup's own files were read. It counts for a day, because files can be damaged later."""
_SEGMENTS_NOTED = 1000
_LISTED_AT_ONCE = 4


def damaged_backups(repository: Repository, stanza: Stanza, labels: Collection[str]) -> Iterator[Damage]:
    """Report what is known without reading the content of any file. Only the files of `labels` are listed."""

    def fault(backup: Backup) -> tuple[str, str]:
        return backup.label, _incomplete(repository.stored_sizes(backup.label), backup.stored_bytes)

    faults = dict(parallel_map(fault, (each for each in stanza.backups if each.label in labels), _LISTED_AT_ONCE))
    own = dict[str, Damage]()
    for backup in stanza.backups:
        label, details = backup.label, stanza.details[backup.label]
        if text := faults.get(label) or details.notes.get(FILES_NOTE):
            own[label] = Damage(label, "files", text)
        elif (text := details.notes.get(DRILL_NOTE, PASSED)) not in {PASSED, UNFINISHED}:
            own[label] = Damage(label, "drill", f"its drill failed: {text}")
        if cause := next((own[each] for each in details.chain if each in own), None):
            yield own.get(label) or Damage(label, cause.kind, f"it builds on the damaged backup {cause.name}")
        elif details.page_errors:  # pgBackRest passes this on to an incremental backup for as long as it applies
            yield Damage(label, "pages", "the database had pages with invalid checksums")


def _incomplete(sizes: Mapping[str, int], stored_bytes: int) -> str:
    if sizes.get(MANIFEST, 0) < max(1, sizes.get(f"{MANIFEST}.copy", 0)):
        return "its manifest is missing or truncated"
    missing_bytes = stored_bytes - sum(count for name, count in sizes.items() if "/" in name)
    return f"{size(missing_bytes)} of its files are missing from the repository" if missing_bytes > 0 else ""


def verified(repository: Repository, stanza: Stanza, limit_s: float) -> tuple[Stanza, bool]:
    """Read the files, and record what is damaged or was repaired. Also return whether all files were read."""
    files, segments, complete = repository.verify(stanza, limit_s)
    return _noted(repository, stanza, files, segments, complete=complete), complete


def verified_backup(
    repository: Repository, stanza: Stanza, backup: Backup, progress: Progress, *, again: bool = False
) -> Stanza:
    """Read the files of a backup and of those that it builds on, unless that was done recently. Record any damage."""
    from appliance.features.backup.jobs.checksums import backup_fault  # a listing never needs it

    for label in stanza.details[backup.label].chain:
        noted = stanza.details[label].notes.get(_VERIFIED_NOTE, "")
        if again or not (noted.isdecimal() and 0 <= time.time() - int(noted) < DAY_S):
            progress.phase(f"verifying backup {label}")
            if backup_fault(repository, label, progress.bytes):
                # Only pgBackRest declares a backup damaged: it knows every format, and one fault suggests more.
                progress.phase("verifying the repository")
                return verified(repository, stanza, math.inf)[0]
            with suppress(PostgresError):
                repository.annotate(label, _VERIFIED_NOTE, str(int(time.time())))
    return stanza


def verified_wal(
    repository: Repository, stanza: Stanza, history: History, span: tuple[int, int], progress: Progress
) -> Stanza:
    """Read the segments of an LSN range, and record those that are damaged."""
    from appliance.features.backup.jobs.checksums import is_sound_segment

    progress.phase("verifying WAL")
    each_bytes, damaged = history.segment_bytes, set[str]()
    numbers, check = (
        range(span[0] // each_bytes, -(-span[1] // each_bytes)),
        partial(is_sound_segment, repository, stanza),
    )
    for done, sound in enumerate(parallel_map(check, map(history.file_of, numbers), repository.processes)):
        progress.bytes(done * each_bytes, len(numbers) * each_bytes)
        if not sound:
            damaged.add(history.file_of(numbers[done]))
    return _noted(repository, stanza, {}, damaged, complete=False) if damaged else stanza


def _noted(
    repository: Repository, stanza: Stanza, files: Mapping[str, str], segments: set[str], *, complete: bool
) -> Stanza:
    if not complete:
        segments |= stanza.damaged_segments
    details = dict(stanza.details)
    for backup in stanza.backups:
        old = details[backup.label]
        notes = {FILES_NOTE: files.get(backup.label, "" if complete else old.notes.get(FILES_NOTE, ""))}
        # Every full backup names the segments, because any of them may expire first.
        notes[WAL_NOTE] = " ".join(sorted(segments)[-_SEGMENTS_NOTED:]) if backup.full else ""
        for name in (name for name in notes if notes[name] != old.notes.get(name, "")):
            with suppress(PostgresError):  # a full repository must not prevent an expiry
                repository.annotate(backup.label, name, notes[name])
        details[backup.label] = replace(old, notes={**old.notes, **notes})
    return replace(stanza, details=details)


def damage_of(site: Site, plan: RestorePlan) -> tuple[Damage, ...]:
    repository = Repository(site, plan.stanza)
    details = stanza.details.get(plan.backup.label) if (stanza := repository.describe()) else None
    found = damaged_backups(repository, stanza, details.chain) if stanza and details else ()
    return tuple(each for each in found if each.name == plan.backup.label)


@contextmanager
def noting_damage(site: Site, plan: RestorePlan) -> Iterator[None]:
    """Record a corrupt file that a restore meets, so that the next attempt chooses another backup."""
    try:
        yield
    except PostgresError as error:
        if error.cause is Failure.DAMAGED_BACKUP:
            with suppress(PostgresError):
                Repository(site, plan.stanza).annotate(plan.backup.label, FILES_NOTE, "a restore met a corrupt file")
        raise
