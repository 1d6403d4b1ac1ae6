"""Read a WAL archive through the operator's restore_command, and prove where it ends (R24).

Such a command cannot list files, and usually fails in the same way for a missing file and for a missing archive. So
the end counts only while the archive delivers an earlier file, and no later one.
"""

import re
import shlex
import struct
import tempfile
import time
from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from contextlib import closing
from pathlib import Path
from typing import Self, TypeVar

from appliance.cluster.elections import TIMELINE_LEAP
from appliance.cluster.lsn import format_lsn
from appliance.frozen import frozen, replace
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.parallel import in_order
from appliance.postgres.util.subprocesses import run
from appliance.postgres.util.user_scripts import ProgramResult, run_program
from appliance.postgres.wal.search_limit import SearchLimit
from appliance.postgres.wal.segment_check import SegmentCheck
from appliance.postgres.wal.segments import segment_name
from appliance.postgres.wal.timeline_history import TimelineSwitch, parse_history, without_empty
from appliance.postgres.wal.wal_end import last_record_end

_LIMIT_S = 120.0
_TARGET = "pg_wal/RECOVERYSOURCE"
_AT_ONCE = 6
"""By default, sshd begins to drop connections when 10 are logging in."""
_UNUSED_TIMELINE = "7FFFFFFF"
_DISTANCES = (*range(1, 33), 64, 128, 256, 512, 1024)
"""How many segments before and after the end are requested."""
_FAULT = re.compile(
    r"(?:permission |access ?)denied|forbidden|input/output error|is a directory|stale file|no space|timed out"
    r"|connection refused|corrupt|unexpected end|not in gzip format",
    re.IGNORECASE,
)
_PAGE = struct.Struct("=8xQI4x")
"""A page's address, and the remaining length of a record that continues on it (access/xlog_internal.h)."""
_FIRST_PAGE = struct.Struct("=8xQ20xI")
"""The address of a segment's first page, and the page size."""

Item = TypeVar("Item")
Value = TypeVar("Value")

_ARCHIVE_ID = re.compile(r"[0-9.]+-([0-9]+)")
_STORED = re.compile(r"([0-9A-F]{24}(?:\.partial)?)-[0-9a-f]{40}(?:\.\w+)?")


def run_command(command: str, directory: Path, name: str, path: str, limit: SearchLimit | None = None) -> ProgramResult:
    """Return why the command failed, if it did, and its output. As in PostgreSQL, `path` is relative to `directory`."""
    values = {"f": name, "p": path, "r": "0" * 24, "%": "%"}
    expanded = re.sub(r"%([fpr%])", lambda found: values[found[1]], command)
    argv = ["sh", "-c", f"cd {shlex.quote(str(directory))} || exit; {expanded}"]
    if limit is None:
        return run_program(argv, _LIMIT_S)
    result = run_program(argv, _LIMIT_S, limit.request().allows)
    if result.failure:
        limit.left_s()  # name the limit, if that has ended the command
    return result


@frozen
class Archive:
    """One timeline history in an archive. Every method raises PostgresError if its answer is unknown."""

    command: str
    data_dir: Path
    segment_bytes: int
    timeline: int
    history: tuple[TimelineSwitch, ...] = ()
    target: str = _TARGET
    """the temporary file, relative to the data directory"""
    is_listed: Callable[[str], bool] | None = None
    """tells without a download whether a file is archived; None if there is only the command"""
    check: SegmentCheck | None = None
    """judges each fetched segment, as recovery would (R35)"""
    limit: SearchLimit | None = None

    def has(self, name: str) -> bool:
        if self.is_listed is None:
            return bool(self.fetch(name))
        found = self.is_listed(name)
        if found and self.limit is not None:
            self.limit.note_found(name)
        return found

    def probe(self) -> None:
        """Ask pgBackRest for a file that cannot exist. Only its exit code 1 means that a file is missing."""
        name = f"{_UNUSED_TIMELINE}.history"
        try:
            failure, output, exit_code = run_command(self.command, self.data_dir, name, self.target, self.limit)
        finally:
            (self.data_dir / self.target).unlink(missing_ok=True)
        if exit_code not in {0, 1}:
            raise PostgresError(f"it cannot be read ({failure})", None, _causes(output))

    def fetch(self, name: str) -> bytes | None:
        """Return the content, or None if the command fails as it does for a file that cannot exist."""
        content, (failure, output, exit_code) = self._run(name)
        if content:
            return content
        symptoms = (exit_code, _FAULT.findall(output))
        if symptoms == (1, []) or (not failure and name.endswith(".history")):
            return None  # a power failure can empty a placeholder
        if exit_code is not None and exit_code >= 0:
            _, usual = self._run(_UNUSED_TIMELINE + name[8:])
            if symptoms == (usual.exit_code, _FAULT.findall(usual.output)):
                return None
        raise PostgresError(f"restore_command cannot read {name} ({failure or 'it is empty'})", None, _causes(output))

    def _run(self, name: str) -> tuple[bytes, ProgramResult]:
        if self.is_listed is not None and not self.is_listed(name):
            return b"", ProgramResult("exit code 1", "", 1)
        target = self.data_dir / self.target
        target.unlink(missing_ok=True)
        began_s = time.monotonic()
        try:
            result = run_command(self.command, self.data_dir, name, self.target, self.limit)
            if result.failure or not target.exists() or not target.stat().st_size:
                return b"", result
            if self.check is not None:
                self.check.verify(target, name)
            if self.limit is not None:
                self.limit.note_found(name, time.monotonic() - began_s)
            return target.read_bytes(), result
        finally:
            target.unlink(missing_ok=True)

    def on(self, timeline: int) -> Self | None:
        """Return another timeline, or None if it has no history file. A placeholder has an empty history."""
        name = f"{timeline:08X}.history"
        if (text := self.fetch(name)) is None:
            return None
        try:
            return replace(self, timeline=timeline, history=without_empty(parse_history(text.decode(errors="replace"))))
        except ValueError as error:
            raise PostgresError(f"the archive has a damaged history file {name}: {error!s:.200}") from error

    def newest(self, *, thorough: bool) -> Self:
        """Return the newest timeline. `thorough` also searches beyond skipped numbers."""
        newest, asked, highest = self, self.timeline, self.timeline
        span = TIMELINE_LEAP + 1 if thorough else 1
        while asked < highest + span:
            numbers = range(asked + 1, highest + span + 1)
            for asked, found in self._each(lambda archive, number: archive.on(number), numbers):
                if found is not None:
                    highest = asked
                if found is not None and found.history:
                    newest = replace(found, target=self.target)
        return newest

    def _each(
        self, ask: Callable[[Self, Item], Value], items: Iterable[Item]
    ) -> Generator[tuple[Item, Value], None, None]:
        """Yield each item with its answer. With a time limit, several requests run at once, as most find nothing."""
        if self.limit is None or self.is_listed is not None:
            yield from ((item, ask(self, item)) for item in items)
            return

        def ask_beside(numbered: tuple[int, Item]) -> Value:
            return ask(replace(self, target=f"{self.target}-{numbered[0]}"), numbered[1])

        with closing(in_order(ask_beside, enumerate(items), _AT_ONCE)) as answers:
            yield from ((item, answer) for (_, item), answer in answers)

    def _first(self, names: Iterable[str]) -> str | None:
        """Return the first of these files that the archive delivers."""
        with closing(self._each(lambda archive, name: bool(archive.fetch(name)), names)) as answers:
            return next((name for name, is_delivered in answers if is_delivered), None)

    def name(self, lsn: int) -> str:
        """Return the segment that recovery reads `lsn` from. A timeline's last segment comes from its child."""
        number = lsn // self.segment_bytes
        later = (switch.timeline for switch in self.history if number < switch.switch_lsn // self.segment_bytes)
        return segment_name(next(later, self.timeline), lsn + 1, self.segment_bytes)

    def last_segment(self, lsn: int) -> int | None:
        """Return a position in the last segment from `lsn` on, by binary search. It may stop at a gap or pass one."""
        if not self.has(self.name(lsn)):
            return None
        step = self.segment_bytes
        while step < 1 << 48 and self.has(self.name(lsn + step)):
            lsn, step = lsn + step, 2 * step
        while (step := step // 2) >= self.segment_bytes:
            lsn += step if self.has(self.name(lsn + step)) else 0
        return lsn

    def behind_gap(self, lsn: int) -> int | None:
        """Return a position in an archived segment after that of `lsn`, or None."""
        later = (lsn + distance * self.segment_bytes for distance in _DISTANCES)
        return next((each for each in later if self.has(self.name(each))), None)

    def last_record_end(self, after_lsn: int, lsn: int) -> int | None:
        """Return the end of the last complete record beyond `after_lsn`, up to the end of the segment of `lsn`."""
        size = self.segment_bytes
        for begin_lsn in range(lsn - lsn % size, after_lsn - size, -size):
            with tempfile.TemporaryDirectory() as directory:
                file = Path(directory, segment_name(self.timeline, begin_lsn + 1, size))
                file.write_bytes(self.fetch(self.name(begin_lsn)) or b"")
                end_lsn = last_record_end(file.parent, self.timeline, max(after_lsn, begin_lsn), begin_lsn + size, size)
            if end_lsn is not None:
                return end_lsn
        return None

    def unreplayed(self, replayed_lsn: int, *, thorough: bool, final: bool = False, latest: bool = True) -> int | None:
        """Return a position in the first segment with WAL beyond `replayed_lsn`, or None at the archive's end.

        `thorough` also searches behind a gap, and with `latest` on later timelines. `final` also counts WAL that
        the source would still archive if it were running.
        """
        lsn = replayed_lsn
        while wal := self.fetch(self.name(lsn)):
            if len(wal) != self.segment_bytes or has_records_after(wal, lsn):
                return lsn
            lsn += self.segment_bytes - lsn % self.segment_bytes
        known = self._known_segment(lsn)
        if not thorough:
            return None
        later = self._first(self._later_names(lsn, latest=latest))
        partial = self._run(f"{self.name(lsn)}.partial")[0] if final else b""
        if self.fetch(self.name(lsn)):  # archived meanwhile
            return lsn
        if later is not None:
            missing = f"a usable {later[:8]}.history" if int(later[:8], 16) > self.timeline else self.name(lsn)
            raise PostgresError(f"the archive has {later}, but recovery cannot reach it without {missing}")
        if partial and has_records_after(partial.ljust(self.segment_bytes, b"\0"), lsn):
            raise PostgresError(f"the archive has more WAL in {self.name(lsn)}.partial, which recovery does not read")
        if final and self.history and replayed_lsn < (fork_lsn := self.history[-1].switch_lsn):
            begins = f"timeline {self.timeline} begins at {format_lsn(fork_lsn)}"
            raise PostgresError(f"{begins}, but the archive lacks {self.name(lsn)}")
        if not self.fetch(known):
            raise self._unavailable(known)
        return None

    def _known_segment(self, lsn: int) -> str:
        """Return an earlier segment that the archive delivers. A member that has streamed can be ahead of it."""
        names = [self.name(max(0, lsn - distance * self.segment_bytes)) for distance in _DISTANCES]
        # The first one usually exists, and then no other is downloaded.
        if (found := self._first(names[:1]) or self._first(dict.fromkeys(names[1:]))) is None:
            raise self._unavailable(names[0])
        return found

    def _unavailable(self, name: str) -> PostgresError:
        problem = f"the archive may be unavailable, because restore_command does not deliver the replayed {name}"
        return PostgresError(problem, None, _causes(self._run(name)[1].output))

    def _later_names(self, lsn: int, *, latest: bool) -> Iterator[str]:
        yield from (self.name(lsn + distance * self.segment_bytes) for distance in _DISTANCES)
        for timeline in range(self.timeline + 1, self.timeline + TIMELINE_LEAP + 2) if latest else ():
            for place in (lsn, max(0, lsn - self.segment_bytes)):
                yield segment_name(timeline, place + 1, self.segment_bytes)


def _causes(output: str) -> list[str]:
    """Keep only known phrases, because the command may print secrets. PostgreSQL's log has the whole output."""
    return list(dict.fromkeys(re.findall(f"no such file|not found|{_FAULT.pattern}", output, re.IGNORECASE)))


def has_records_after(wal: bytes, lsn: int) -> bool:
    """Return whether a segment has anything from `lsn` on, intact or not, except a record that continues beyond it."""
    offset = lsn % len(wal)
    address, page_bytes = _FIRST_PAGE.unpack_from(wal)
    if address != lsn - offset or page_bytes < _FIRST_PAGE.size or len(wal) % page_bytes:
        return True
    continues = False
    for page in range(offset - offset % page_bytes, len(wal), page_bytes):
        page_address, left = _PAGE.unpack_from(wal, page)
        if page_address != address + page:  # never written, or left over in a recycled file
            if continues:
                return True
            continue
        rest = wal[max(offset, page + (_PAGE if page else _FIRST_PAGE).size) : page + page_bytes]
        if page > offset and not (continues and left):
            return True
        if page < offset or not left:
            (left,) = struct.unpack("=I", rest[:4].ljust(4, b"\0"))
        continues = left > len(rest)
        if not continues and (left or any(rest)):
            return True
    return False


class ArchiveListing:
    """Answers from pgBackRest's listings whether a WAL file is archived. One request covers 256 segments.

    Each folder is listed once. `has` raises PostgresError.
    """

    def __init__(self, repo_ls: Sequence[str], stanza: str, limit: SearchLimit) -> None:
        self._limit = limit
        self._repo_ls = repo_ls
        self._stanza = stanza
        self._listed: dict[str, frozenset[str]] = {}

    def has(self, name: str) -> bool:
        stanza = f"archive/{self._stanza}"
        ids = {int(found[1]): each for each in self._names(stanza) if (found := _ARCHIVE_ID.fullmatch(each))}
        if not ids:
            return False
        archive = f"{stanza}/{ids[max(ids)]}"
        if name.endswith(".history"):
            return name in self._names(archive)
        return name[:16] in self._names(archive) and name in self._names(f"{archive}/{name[:16]}")

    def _names(self, folder: str) -> frozenset[str]:
        if folder not in self._listed:
            limit_s = self._limit.left_s()
            try:
                names = run([*self._repo_ls, folder], limit_s=limit_s).split()
            except PostgresError:  # its text may have secrets
                self._limit.left_s()  # name the limit, if that has ended the command
                raise PostgresError(f"pgbackrest repo-ls cannot list {folder}") from None
            self._listed[folder] = frozenset(found[1] if (found := _STORED.fullmatch(each)) else each for each in names)
        return self._listed[folder]
