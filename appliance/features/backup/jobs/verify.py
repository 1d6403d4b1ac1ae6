"""Read every backup file and WAL segment of the stanza, and compare its checksum."""

import math
import time

from appliance.cluster.lsn import format_lsn
from appliance.features.backup import windows
from appliance.features.backup.jobs.listing import Reader
from appliance.features.backup.jobs.specs import Result, Site, Verify
from appliance.features.backup.soundness import damage_in_words
from appliance.postgres.jobs.progress import Progress
from appliance.postgres.util.binaries import Binaries
from appliance.postgres.util.errors import PostgresError
from appliance.words import counted, size

_FAULTS_SHOWN = 5


def verify(site: Site, binaries: Binaries, spec: Verify, progress: Progress) -> Result:
    """Raise PostgresError for any damage or gap, even if a newer backup is sound."""
    began_s = time.monotonic()
    progress.phase("verifying the repository")
    found = Reader(site, binaries, spec.listing, progress, verify_s=math.inf).catalog().catalog
    faults = [damage_in_words(each) for each in found.damage]
    faults += (f"WAL from {format_lsn(gap.start_lsn)} to {format_lsn(gap.end_lsn)} is missing" for gap in found.gaps)
    usable = {each.name for each in found.damage} | {backup.label for backup in found.restorable}
    faults += (f"backup {b.label} lacks its WAL" for b in found.backups if not b.abandoned and b.label not in usable)
    if faults or not found.windows:
        shown = "; ".join(faults[:_FAULTS_SHOWN]) or "there is no backup that can be restored"
        raise PostgresError(f"{shown}; see `appliance backup list`")
    stored = sum(backup.stored_bytes for backup in found.backups)
    message = f"read {counted(len(found.backups), 'backup')} ({size(stored)}) and the archived WAL, and found no damage"
    return Result(message, "", time.monotonic() - began_s, stored, windows.shortened(found))
