"""Read every page of a member, and compare the members' results. This only nominates pages (R29).

A scan writes a *key* for each page: a digest of its contents, and its LSN, which is 0 if it is unused, or INVALID.
"""

import heapq
import itertools
import os
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path

import numpy as np
from numpy.typing import NDArray

from appliance.cluster.integrity.values import FILE_ITSELF
from appliance.features.integrity.digests import digests
from appliance.features.integrity.files import UNREADABLE, DataFiles
from appliance.features.integrity.pages import HEADER_BYTES
from appliance.postgres.datadir.checksum import PRIME, SEEDS

Keys = NDArray[np.void]
_KEY = np.dtype([("lsn", "<u8"), ("digest", "<u4")])
Words = NDArray[np.uint32]
INVALID = np.uint64(2**64 - 1)
_CHUNK_PAGES = 512
_LANES = 32
_LEAST_RATE_BYTES = 1 << 20


def scan(files: DataFiles, output: Path, rate_bytes: int, on_progress: Callable[[int, int], None]) -> None:
    total_bytes = sum(_size(files, path, number) for path, number, _ in files.segments())
    done_bytes, due_s = 0, time.monotonic()
    words, blocks = np.empty((_CHUNK_PAGES, files.page_bytes // 4), np.uint32), np.empty(_CHUNK_PAGES, np.uint32)
    with output.open("wb") as out:
        for count, headers in _chunks(files, words, blocks):
            keys, written = page_keys(words[:count], blocks[:count], checksums=files.checksums), 0
            for row, header in (*headers, (count, "")):
                out.write(keys[written:row].tobytes() + header.encode())
                written = row
            done_bytes += count * files.page_bytes
            on_progress(done_bytes, max(done_bytes, total_bytes))
            if rate_bytes:  # a stall earns at most one second of full speed
                due_s = max(due_s, time.monotonic() - 1) + count * files.page_bytes / max(rate_bytes, _LEAST_RATE_BYTES)
                time.sleep(max(0.0, due_s - time.monotonic()))


def _name(files: DataFiles, path: str, segment: int) -> str:
    return f"{files.directory}/{path}{f'.{segment}' if segment else ''}"


def _size(files: DataFiles, path: str, segment: int) -> int:
    with suppress(FileNotFoundError):
        return os.stat(_name(files, path, segment)).st_size
    return 0


def _chunks(files: DataFiles, words: Words, blocks: Words) -> Iterator[tuple[int, list[tuple[int, str]]]]:
    """Fill the arrays, from many files if they are small. Yield the rows used, and the row and header of each file."""
    used, headers = 0, list[tuple[int, str]]()
    for path, segment, compared in files.segments():
        with suppress(FileNotFoundError), open(_name(files, path, segment), "rb", buffering=0) as file:
            pages, first, done = os.fstat(file.fileno()).st_size // files.page_bytes, segment * files.file_pages, 0
            headers.append((used, f"{path} {first} {_KEY.itemsize * pages} {compared:d}\n"))
            while count := min(pages - done, _CHUNK_PAGES - used):
                _fill(words[used : used + count], file.fileno(), done * files.page_bytes)
                blocks[used : used + count] = np.arange(first + done, first + done + count)
                used, done = used + count, done + count
                if used == _CHUNK_PAGES:
                    yield used, headers
                    used, headers = 0, []
    yield used, headers


def _fill(rows: Words, descriptor: int, offset: int) -> None:
    """Make the pages that were not read invalid, so that they are nominated."""
    try:
        read = os.preadv(descriptor, [rows.data], offset)
    except OSError as error:
        if error.errno not in UNREADABLE:
            raise
        read = 0
    rows[read // rows.strides[0] :] = 0xFFFFFFFF


def page_keys(words: Words, blocks: Words, *, checksums: bool) -> Keys:
    """Take one page in each row. This agrees with `pages.examined`, and overwrites the pages."""
    header = words[:, :6].copy()
    stored, flags, lower, upper, special = header.view(np.uint16)[:, 4:9].T
    keys = np.empty(len(words), _KEY)
    keys["lsn"] = np.maximum(header[:, 0].astype(np.uint64) << np.uint64(32) | header[:, 1], lower > HEADER_BYTES)
    sound = (upper > 0) & (lower <= upper) & (upper <= special) & (special <= 4 * words.shape[1]) & (flags < 8)
    unused = ~sound
    unused[unused] = ~words[unused].any(axis=1)
    if checksums:
        words.view(np.uint16)[:, 4] = 0
        sound &= stored == _checksums(words, blocks)
    keys["lsn"][~(sound | unused)] = INVALID
    keys["digest"] = digests(words, sound & (keys["lsn"] > 0))
    return keys


def _checksums(words: Words, blocks: Words) -> Words:
    sums = np.tile(np.frombuffer(SEEDS, np.uint32), (len(words), 1))
    spare, prime, shift = np.empty_like(sums), np.uint32(PRIME), np.uint32(17)
    rows, spare_rows = words.view(f"V{4 * _LANES}"), spare.view(f"V{4 * _LANES}")[:, 0]
    for number in range(rows.shape[1] + 2):
        if number < rows.shape[1]:
            spare_rows[:] = rows[:, number]  # as one item, which is faster than a strided operand
            sums ^= spare
        np.right_shift(sums, shift, out=spare)
        sums *= prime
        sums ^= spare
    return np.asarray((np.bitwise_xor.reduce(sums, axis=1) ^ blocks) % 65535 + 1, np.uint32)


def nominate(scans: Mapping[str, int], end_lsn: int, output: Path) -> None:
    """Write a line `PATH BLOCK` for each suspect. `scans` has each file's horizon, or 0 if it is not compared."""
    merged = heapq.merge(*map(_read, scans), key=lambda entry: entry[0])
    with output.open("w") as out:
        for (path, first), entries in itertools.groupby(merged, lambda entry: entry[0]):
            found = {name: (compared, keys) for _, name, compared, keys in entries}
            distinct = {keys.tobytes() for _, keys in found.values()}
            if len(found) == len(scans) and len(distinct) == 1 and INVALID.tobytes() not in distinct.pop():
                continue
            versions = np.zeros((len(scans), max(len(keys) for _, keys in found.values())), _KEY)
            for row, name in zip(versions, scans, strict=True):
                if name in found:
                    row[: len(found[name][1])] = found[name][1]
            suspect = (versions["lsn"] == INVALID).any(axis=0)
            current = [name for name, horizon in scans.items() if horizon]
            if len(current) > 1 and all(compared for compared, _ in found.values()):
                versions = versions[[bool(horizon) for horizon in scans.values()]]
                changing = ((versions["lsn"] > max(scans.values())) & (versions["lsn"] <= end_lsn)).any(axis=0)
                suspect |= (versions != versions[0]).any(axis=0) & ~changing
                if not first and 0 < len(found.keys() & current) < len(current):
                    out.write(f"{path} {FILE_ITSELF}\n")
            out.writelines(f"{path} {first + number}\n" for number in np.flatnonzero(suspect).tolist())


def _read(name: str) -> Iterator[tuple[tuple[str, int], str, bool, Keys]]:
    with open(name, "rb") as file:
        while line := file.readline():
            path, first, length, compared = line.decode().split()
            yield (path, int(first)), name, compared == "1", np.frombuffer(file.read(int(length)), _KEY)
