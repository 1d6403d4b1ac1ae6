"""The names in a WAL archive, listed on demand. pgBackRest has one folder for each 4 GB of a timeline."""

import math
import re
import time
from array import array
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from functools import partial
from itertools import islice
from typing import NamedTuple, TypeVar

from appliance.features.backup.repository import OnProgress, Repository, Stanza, StoredSegments
from appliance.features.backup.windows import History
from appliance.postgres.util.parallel import in_order

FOLDER_BYTES = 1 << 32
AT_ONCE = 16
"""Listings that run in parallel. An archive with at most this many folders is always listed in full."""
_DAMAGED_NAMED = 1000
_Item = TypeVar("_Item")
_Result = TypeVar("_Result")


def parallel_map(work: Callable[[_Item], _Result], items: Iterable[_Item], count: int = AT_ONCE) -> Iterator[_Result]:
    """Yield the results in order, in constant memory."""
    return (result for _, result in in_order(work, items, count))


class Folder(NamedTuple):
    start_lsn: int
    timeline: int

    @property
    def end_lsn(self) -> int:
        return self.start_lsn + FOLDER_BYTES

    @property
    def name(self) -> str:
        return f"{self.timeline:08X}{self.start_lsn // FOLDER_BYTES:08X}"


def folder_of(name: str) -> Folder:
    return Folder(int(name[8:16], 16) * FOLDER_BYTES, int(name[:8], 16))


class ArchiveIndex:
    """Keeps one bit for each segment."""

    def __init__(self, repository: Repository, stanza: Stanza) -> None:
        self._list, self._size = partial(repository.segments, stanza), stanza.segment_bytes
        names, self.histories = repository.archive_folders(stanza)
        self.folders = sorted(map(folder_of, names))
        self._noted = stanza.damaged_segments
        self._sound: dict[Folder, int] = {}
        self._damaged: dict[Folder, int] = {}
        self.foreign = set[str]()
        self.with_tablespace = set[str]()
        """These two have the marked segments of the listed folders."""
        if len(names) <= AT_ONCE:
            self._add(self.folders, self._list(""))
            self.folders = sorted(self._sound)

    def _add(self, folders: Iterable[Folder], stored: StoredSegments) -> None:
        sizes = stored.sizes
        self.foreign.update(stored.foreign)
        self.with_tablespace.update(stored.with_tablespace)
        by_name = {name: folder_of(name) for name in {name[:16] for name in sizes}}
        for folder in (*folders, *by_name.values()):
            self._sound[folder] = self._damaged[folder] = 0
        for name, count in sizes.items():
            bits = self._sound if count and name not in self._noted else self._damaged
            bits[by_name[name[:16]]] |= 1 << int(name[16:], 16)

    def load(
        self, folders: Iterable[Folder], on_progress: OnProgress = lambda *_: None, until_s: float = math.inf
    ) -> bool:
        """List the folders that are not listed yet, newest first. Return whether the time sufficed."""

        def read(folder: Folder) -> None:
            if time.monotonic() < until_s or folder in wanted[:AT_ONCE]:
                self._add([folder], self._list(folder.name))

        wanted = sorted(set(folders) - self._sound.keys(), reverse=True)
        for done, _ in enumerate(parallel_map(read, wanted), 1):
            on_progress(done * FOLDER_BYTES, len(wanted) * FOLDER_BYTES)
        return self._sound.keys() >= set(wanted)

    def of(self, history: History, start_lsn: int = 0, end_lsn: float = math.inf) -> list[Folder]:
        """Return the folders that can hold this part of a history."""
        within = (each for each in self.folders if start_lsn < each.end_lsn and each.start_lsn < end_lsn)
        return [each for each in within if self._counted(history, each)]

    def _counted(self, history: History, folder: Folder) -> int:
        """Return the bits of the segments that the history takes from this folder."""
        first = folder.start_lsn // self._size
        own = history.segments_of(folder.timeline, range(first, folder.end_lsn // self._size))
        return ((1 << len(own)) - 1) << (own.start - first)

    def runs(self, history: History, presumed: Collection[Folder] = ()) -> list[tuple[int, int]]:
        """Return the unbroken LSN ranges of a history. An unlisted folder is empty, unless it is `presumed`."""
        found: list[tuple[int, int]] = []
        for folder in sorted({*self._sound, *presumed}):
            bits = self._sound.get(folder, -1) & self._counted(history, folder)
            for run in re.finditer("1+", f"{bits:b}"[::-1]):
                start_lsn, end_lsn = (folder.start_lsn + number * self._size for number in run.span())
                found.append((found.pop()[0] if found and found[-1][1] == start_lsn else start_lsn, end_lsn))
        return found

    def damaged(self) -> list[str]:
        """Return the newest listed segments that are empty, foreign, or noted as corrupt."""
        newest = sorted(self._damaged.items(), reverse=True)
        names = (f"{folder.name}{number:08X}" for folder, bits in newest for number in _numbers(bits)[::-1])
        return sorted(islice(names, _DAMAGED_NAMED))

    def segments(self) -> dict[int, Sequence[int]]:
        """Return each timeline's segment numbers. Unless it is fully listed, they include its gaps."""
        timelines: dict[int, list[Folder]] = {}
        for folder in self.folders:
            timelines.setdefault(folder.timeline, []).append(folder)
        self.load(each for folders in timelines.values() for each in (folders[0], folders[-1]))
        found: dict[int, Sequence[int]] = {}
        for timeline, folders in sorted(timelines.items()):
            if self._sound.keys() >= set(folders):
                found[timeline] = array("Q", (number for each in folders for number in self._segments_in(each)))
            else:
                first = min(self._segments_in(folders[0]), default=folders[1].start_lsn // self._size)
                last = max(self._segments_in(folders[-1]), default=folders[-2].end_lsn // self._size - 1)
                found[timeline] = range(first, last + 1)
        return {timeline: numbers for timeline, numbers in found.items() if numbers}

    def _segments_in(self, folder: Folder) -> list[int]:
        return [folder.start_lsn // self._size + number for number in _numbers(self._sound[folder])]


def _numbers(bits: int) -> list[int]:
    return [number for number in range(bits.bit_length()) if bits >> number & 1]
