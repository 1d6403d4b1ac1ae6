"""Read records from the archived WAL with pg_waldump. Downloads go to the current directory, which is the job's."""

import math
import re
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing
from datetime import UTC, datetime
from functools import cached_property, lru_cache
from itertools import chain, pairwise
from pathlib import Path

from appliance.cluster.lsn import parse_lsn
from appliance.cluster.values import Position
from appliance.features.backup.jobs.archive_index import ArchiveIndex, parallel_map
from appliance.features.backup.repository import Repository, Stanza
from appliance.features.backup.windows import History
from appliance.frozen import frozen
from appliance.postgres.util.binaries import Binaries
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.parallel import in_order
from appliance.postgres.util.subprocesses import environment
from appliance.postgres.wal.pages import opened
from appliance.postgres.wal.segments import segment_name, waldump_range
from appliance.postgres.wal.timeline_history import parse_history, without_empty

OWN_BEGIN, OWN_END = "appliance: restore begins", "appliance: restore ends"
"""Restore points around a restore's own commits. Their times do not count: the old history was still in use."""
_DUMP_LIMIT_S = 300.0
_AHEAD_SEGMENTS, _AHEAD_BYTES = 8, 128 << 20
_ARRIVAL_S = 10.0
_RECORD = re.compile(r"^rmgr: [^\n]*? lsn: (\w+/\w+), prev \w+/\w+, desc: (.*)", re.MULTILINE)
_TIMED = re.compile(
    r"(?:(?:COMMIT|ABORT)(?:_PREPARED \d+:)?|PREPARE gid .*:|END_OF_RECOVERY .*? time)"
    r" (\d{4}-\d\d-\d\d \d\d:\d\d:\d\d\.\d+) UTC"
)


class UnreadableError(PostgresError):
    """A segment is missing or damaged."""


@frozen
class Moment:
    """A record with a time: a commit, a rollback, a prepared transaction or a promotion."""

    lsn: int
    """where the record starts"""
    unix_s: float
    commit: bool = True


class ArchivedWal:
    """Segments are named by their number in a history. Reading raises TimeoutError once `limit_s` has passed."""

    def __init__(
        self,
        repository: Repository,
        binaries: Binaries,
        limit_s: float = math.inf,
        on_read: Callable[[], None] = lambda: None,
    ) -> None:
        self._repository, self._binaries = repository, binaries
        self._until_s, self._on_read = time.monotonic() + limit_s, on_read
        self._content = lru_cache(3)(self._download)
        self._ahead: dict[str, bytes] = {}
        self.moments = lru_cache(8)(self._moments)

    @cached_property
    def stanza(self) -> Stanza:
        if (found := self._repository.describe()) is None:
            raise PostgresError(f"stanza {self._repository.stanza} is not in the repository; is it mounted?")
        return found

    @cached_property
    def index(self) -> ArchiveIndex:
        return ArchiveIndex(self._repository, self.stanza)

    @cached_property
    def timelines(self) -> dict[History, Sequence[int]]:
        """The segments that each timeline has archived under its own number."""

        def history(timeline: int) -> History:
            text = self._repository.history_text(self.stanza, timeline) if timeline in self.index.histories else ""
            forks = tuple(Position(each.timeline, each.switch_lsn) for each in without_empty(parse_history(text)))
            return History(timeline, forks, self.stanza.segment_bytes)

        own = self.index.segments()
        return dict(zip(parallel_map(history, own), own.values(), strict=True))

    def list_all(self) -> None:
        """Leave every gap out of `timelines`. That takes little time beside reading all segments."""
        if not self.index.load(self.index.folders, lambda *_: self._on_read(), self._until_s):
            raise TimeoutError
        vars(self).pop("timelines", None)

    def _moments(self, history: History, segment: int) -> list[Moment]:
        records = self.records(history, segment, "Transaction")
        if any(segment - fork.lsn // history.segment_bytes in {0, 1} for fork in history.forks):
            records = without_own(sorted(records + self.records(history, segment, "XLOG")), history)
        return [
            Moment(lsn, datetime.fromisoformat(found[1]).replace(tzinfo=UTC).timestamp(), text.startswith("COMMIT"))
            for lsn, text in records
            if (found := _TIMED.match(text))
        ]

    def read_ahead(self, history: History, segments: Sequence[int], arriving_lsn: float = math.inf) -> Iterator[int]:
        """Yield the segments for `records`, while the next ones are downloaded.

        Segments arrive out of order, so a missing one from `arriving_lsn` on is briefly waited for.
        """
        size, began_s = history.segment_bytes, time.monotonic()

        def fetch(segment: int) -> dict[str, bytes]:
            name, wait_s = history.file_of(segment), _ARRIVAL_S if segment * size >= arriving_lsn else 0.0
            while not (content := self._fetch(name)) and time.monotonic() < began_s + wait_s:
                time.sleep(0.5)
            return {name: content}

        with closing(in_order(fetch, segments, max(1, min(_AHEAD_SEGMENTS, _AHEAD_BYTES // size)))) as fetched:
            before: dict[str, bytes] = {}
            for (segment, content), (_, after) in pairwise(chain(fetched, [(0, dict[str, bytes]())])):
                self._on_read()
                self._ahead, before = before | content | after, content  # a record may continue in a neighbor
                yield segment
        self._ahead = {}

    def restore_points(self, history: History, segment: int, name: str) -> list[int]:
        return [lsn for lsn, text in self.records(history, segment, "XLOG") if text == f"RESTORE_POINT {name}"]

    def records(self, history: History, segment: int, manager: str) -> list[tuple[int, str]]:
        """Return the position and description of a resource manager's records that start in this segment."""
        size = history.segment_bytes
        start_lsn, end_lsn = segment * size, (segment + 1) * size
        with tempfile.TemporaryDirectory(dir=".") as directory:
            first_lsn = self._place(history, segment, Path(directory))
            if first_lsn is None:
                raise UnreadableError(f"WAL segment {history.file_of(segment)} is missing or damaged")
            if first_lsn >= end_lsn:
                return []
            # The last record may continue in later segments. A WAL switch leaves no valid page at the end.
            last_lsn, number = end_lsn, segment + 1
            with opened(segment_path(history, segment, Path(directory))) as file:
                full = file is not None and file.has(end_lsn - 1)
            while full and (continued := self._place(history, number, Path(directory))) is not None:
                number += 1
                last_lsn, full = min(continued, number * size), continued > number * size
            span = waldump_range(Path(directory), history.timeline, start_lsn, last_lsn, size)
            done = waldump(self._binaries, history.file_of(segment), [f"--rmgr={manager}", *span], _DUMP_LIMIT_S)
        if done.returncode:
            reason = done.stderr.decode(errors="replace").strip()[-200:]
            raise UnreadableError(f"WAL segment {history.file_of(segment)} is damaged: {reason}")
        return [(parse_lsn(lsn), text) for lsn, text in _RECORD.findall(done.stdout.decode(errors="replace"))]

    def _place(self, history: History, segment: int, directory: Path) -> int | None:
        """Write the segment's file. Return where the record from the previous one ends, or None if it is unreadable."""
        path = segment_path(history, segment, directory)
        name = history.file_of(segment)
        path.write_bytes(self._ahead[name] if name in self._ahead else self._content(name))
        with opened(path) as file:
            return None if file is None else file.continued_lsn()

    def _download(self, name: str) -> bytes:
        self._on_read()
        return self._fetch(name)

    def _fetch(self, name: str) -> bytes:
        if time.monotonic() > self._until_s:
            raise TimeoutError
        return self._repository.segment(self.stanza, name)


def waldump(
    binaries: Binaries, name: str, arguments: Sequence[str], limit_s: float
) -> subprocess.CompletedProcess[bytes]:
    """Run pg_waldump on the segment `name`, with times in UTC. The caller judges the exit code."""
    argv = [binaries.tool("pg_waldump"), *arguments]
    try:
        return subprocess.run(argv, capture_output=True, env=environment({"TZ": "UTC"}), timeout=limit_s, check=False)
    except subprocess.TimeoutExpired as error:
        raise PostgresError("pg_waldump", None, [f"timed out on {name}"]) from error


def without_own(records: list[tuple[int, str]], history: History) -> list[tuple[int, str]]:
    """Drop the records of a restore itself. One of its two marks may be in another segment, or cut off by a fork."""
    forks, spans = [fork.lsn for fork in history.forks], list[tuple[int, float]]()
    ends = [lsn for lsn, text in records if text == f"RESTORE_POINT {OWN_END}"]
    spans += ((max((fork for fork in forks if fork <= end), default=end), end) for end in ends)
    for begin in (lsn for lsn, text in records if text == f"RESTORE_POINT {OWN_BEGIN}"):
        spans.append((begin, min((lsn for lsn in (*ends, *forks) if lsn > begin), default=math.inf)))
    return [record for record in records if not any(begin <= record[0] < end for begin, end in spans)]


def segment_path(history: History, segment: int, directory: Path) -> Path:
    """pg_waldump reads the files of one timeline only, so an ancestor's file takes that name too."""
    return directory / segment_name(history.timeline, segment * history.segment_bytes + 1, history.segment_bytes)
