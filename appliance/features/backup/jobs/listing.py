"""List the repository, and find the time of the last commit in each window from the archived WAL itself."""

import os
import re
import subprocess
import time
from datetime import UTC, datetime
from pathlib import Path

from appliance.cluster.backup.values import Catalog, Damage
from appliance.cluster.values import Position
from appliance.features.backup import windows
from appliance.features.backup.jobs.damage import damaged_backups, verified
from appliance.features.backup.jobs.specs import Listing, Site
from appliance.features.backup.repository import Repository, Stanza
from appliance.features.backup.windows import Assessed, History, TargetError
from appliance.frozen import frozen
from appliance.postgres.util.binaries import Binaries
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.subprocesses import environment
from appliance.postgres.wal.timeline_history import parse_history, without_empty

_SEGMENTS_READ = 32
"""If that many segments hold no commit, the window is shown as ending at the last commit that is known."""
_DUMP_LIMIT_S = 60.0
_TRANSACTION_END = re.compile(rb"desc: (?:COMMIT|ABORT)(?:_PREPARED \d+:)? (\d{4}-\d\d-\d\d \d\d:\d\d:\d\d\.\d+) UTC")


@frozen
class Listed:
    history: History
    catalog: Assessed
    stanza: Stanza
    verified: bool = False
    """every file was read"""


def list_repository(
    site: Site, binaries: Binaries, listing: Listing, *, commit_times: bool = True, verify_s: float = 0.0
) -> Listed:
    """Raises PostgresError if the repository cannot be read, and TargetError for an unknown timeline.

    The content of the files is checked for up to `verify_s`.
    """
    repository, listed_s = Repository(site, listing.stanza), time.time()
    stanza = repository.describe()
    if stanza is None:
        others = ", ".join(repository.stanzas()) or "none; is it mounted?"
        raise PostgresError(f"stanza {listing.stanza} is not in the repository; its stanzas are: {others}")
    if stanza.major != binaries.major:
        raise PostgresError(
            f"stanza {listing.stanza} is of PostgreSQL {stanza.major}, but this host runs {binaries.version};"
            f" set postgresql.bin_dir to PostgreSQL {stanza.major}"
        )
    stanza, complete = verified(repository, stanza, verify_s) if verify_s and stanza.backups else (stanza, False)
    names, histories, corrupt = repository.archive(stanza)
    history = read_history(repository, stanza, listing, histories)
    files = windows.numbered(names, stanza.segment_bytes)
    segments = (Damage(name, "wal", "its file is empty or corrupt") for name in corrupt)
    damage = (*segments, *damaged_backups(repository, stanza))
    last_s = _Commits(repository, stanza, binaries, history, listing.known).last_s if commit_times else lambda *_: 0.0
    found = windows.catalog(
        history, stanza.backups, windows.runs(history, files), last_s, listed_s, listing.settled_lsn, damage
    )
    return Listed(history, found, stanza, complete)


def expect_owner(site: Site, listing: Listing) -> None:
    """Refuse to change a stanza that the other site has continued, although this one has not heard of that (R25)."""
    repository = Repository(site, listing.stanza)
    if listing.highest_timeline and (stanza := repository.describe()):
        newest = max(repository.archived(stanza)[1], default=0)
        if newest > listing.highest_timeline:
            raise PostgresError(
                f"the repository has timeline {newest}, which this site does not know, so another site has taken over;"
                " see `appliance link status`"
            )


def read_history(repository: Repository, stanza: Stanza, listing: Listing, archived: list[int]) -> History:
    """Read the history of the requested timeline, or of the newest one. A placeholder file names no ancestor."""
    wanted = [listing.timeline] if listing.timeline else reversed(archived)
    for timeline in (number for number in wanted if number in archived):
        if switches := without_empty(parse_history(repository.history_text(stanza, timeline))):
            forks = tuple(Position(switch.timeline, switch.switch_lsn) for switch in switches)
            return History(timeline, forks, stanza.segment_bytes)
    if listing.forks is not None:
        return History(listing.timeline, listing.forks, stanza.segment_bytes)
    own = {1, *(backup.timeline for backup in stanza.backups)}
    if listing.timeline and listing.timeline not in own:
        raise TargetError(f"timeline {listing.timeline} is not in stanza {listing.stanza}; see `appliance history`")
    return History(listing.timeline or max(own), (), stanza.segment_bytes)


@frozen
class _Commits:
    repository: Repository
    stanza: Stanza
    binaries: Binaries
    history: History
    known: Catalog | None

    def last_s(self, start_lsn: int, end_lsn: int) -> float:
        """Return the time of the last commit in an unbroken range, or 0. Only segments that are new are read."""
        known_lsn, known_s = start_lsn, 0.0
        for window in self.known.windows if self.known is not None else ():
            assert self.known is not None
            if start_lsn <= window.end_lsn <= end_lsn and self.history.contains(self.known.timeline, window.end_lsn):
                known_lsn, known_s = window.end_lsn, window.end_s
        size = self.history.segment_bytes
        for segment in range(end_lsn // size - 1, known_lsn // size - 1, -1)[:_SEGMENTS_READ]:
            if found_s := self._last_in(self.history.file_of(segment)):
                return found_s
        return known_s

    def _last_in(self, name: str) -> float:
        file = Path(name).absolute()  # in the job's directory
        try:
            file.write_bytes(self.repository.segment(self.stanza, name))
            # It fails at a record that continues in the next segment, after it has printed the earlier ones.
            dumped = subprocess.run(
                [self.binaries.tool("pg_waldump"), "--rmgr=Transaction", os.fspath(file)],
                capture_output=True, env=environment({"TZ": "UTC"}), timeout=_DUMP_LIMIT_S, check=False,
            ).stdout  # fmt: skip
        except subprocess.TimeoutExpired as error:
            raise PostgresError("pg_waldump", None, [f"timed out on {name}"]) from error
        finally:
            file.unlink(missing_ok=True)
        last = max(_TRANSACTION_END.findall(dumped), default=None)
        return 0.0 if last is None else datetime.fromisoformat(last.decode()).replace(tzinfo=UTC).timestamp()
