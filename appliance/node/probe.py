"""A child process that tests PostgreSQL's disks and a connection to the postmaster once a second.

Run as a script: `probe.py DATA_DIR SOCKET PARENT_PID [TEST[=PATH] ...]`. It imports no installed library, so it
stays small, and a hang in it blocks nothing else. It writes one JSON line before each test and one after, so the
reader can tell how long a test has been running. It neither writes nor connects while PostgreSQL is stopped, and
creates no directory.

One hung attempt is no evidence, so a test that does not return is repeated beside it, and the first success counts.
"""

import ctypes
import errno
import json
import os
import queue
import signal
import socket
import struct
import sys
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

if __name__ == "__main__":  # `python -I -S` does not search for this package
    sys.path.append(str(Path(__file__).parents[2]))

from appliance.postgres.util import disk_space

EVERY_S = 1.0
NEW_FILES_EVERY_S = 4.0
REPEAT_AFTER_S = 1.0
"""Doubles up to NEW_FILES_EVERY_S. A standby that seems hung for the default `failure_timeout` has had two attempts."""
MOST_ATTEMPTS = 8
"""of one test at a time, since each may hang forever"""
LOW_SPACE_EVERY_S = 0.2
LOW_SPACE_BYTES = 4 << 30
SPACE = "space"
FILE_NAME = "appliance_probe"
FILE_BYTES = 4096
_O_TMPFILE = getattr(os, "O_TMPFILE", 0o20000000 | os.O_DIRECTORY)
"""Linux has it, but a Python that was built for an old C library lacks the name."""
SSL_REQUEST = struct.pack("!ii", 8, 80877103)
"""See https://www.postgresql.org/docs/current/protocol-message-formats.html.

A reply in TAKEN_IN shows that the postmaster has forked, and disconnecting at that point leaves nothing in its log. A
postmaster that cannot fork sends an error or closes the connection.
"""
TAKEN_IN = {b"S", b"N"}
_PR_SET_PDEATHSIG = 1

Result = dict[str, Any]


class _Attempt(threading.local):
    is_repeated = False
    """another attempt of this thread's test still hangs"""
    results: "queue.Queue[Result] | None" = None
    """where the first attempt of a test, and only that, sees whether a later one has overtaken it"""


_attempt = _Attempt()


def write(directory: str) -> None:
    """Overwrite and sync a small file, as PostgreSQL does with a WAL segment.

    Only the first call allocates space, so that a full disk is not mistaken for a broken one.
    """
    file = None
    if _attempt.is_repeated:  # the hung write may hold a lock on the usual file
        with suppress(OSError):  # it is full, or has no files without a name
            file = os.open(directory, os.O_WRONLY | _O_TMPFILE | os.O_CLOEXEC, 0o600)
    if file is None:
        flags = os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC | os.O_NOFOLLOW
        file = os.open(os.path.join(directory, FILE_NAME), flags, 0o600)
    try:
        os.pwrite(file, f"{time.time_ns()}\n".encode().ljust(FILE_BYTES, b"."), 0)
        os.fdatasync(file)
    finally:
        os.close(file)


def room(directory: str) -> Result:
    """Return the bytes available to this user and the size of the file system."""
    space = disk_space.measure(Path(directory))
    found: Result = {"free": space.free_bytes, "total": space.total_bytes}
    if space.free_inodes is not None:
        found["inodes"] = space.free_inodes
    if space.compresses:
        found["compresses"] = True
    return found


def runs(data_dir: str) -> bool:
    """Return whether a postmaster is running, starting or has just died. Only then is it safe to write there."""
    try:
        os.stat(os.path.join(data_dir, "postmaster.pid"))
    except (FileNotFoundError, NotADirectoryError):
        return False
    return True


def try_data(data_dir: str, _: str) -> Result:
    if runs(data_dir):
        write(data_dir)
    return room(data_dir)


def try_wal(data_dir: str, _: str) -> Result:
    """Test the WAL directory, unless it is a plain directory on the data directory's file system."""
    wal_dir = os.path.join(data_dir, "pg_wal")
    if not os.path.islink(wal_dir) and os.stat(wal_dir).st_dev == os.stat(data_dir).st_dev:
        return {}
    if runs(data_dir):
        write(wal_dir)
    return room(wal_dir)


def try_state(data_dir: str, state_dir: str) -> Result:
    """Test the node's state directory, unless it is on the data directory's file system."""
    if not runs(data_dir) or os.stat(state_dir).st_dev == os.stat(data_dir).st_dev:
        return {}
    write(state_dir)
    return room(state_dir)


def try_journal(_: str, raft_dir: str) -> Result:
    write(raft_dir)
    return room(raft_dir)


def try_new_files(data_dir: str, _: str) -> Result:
    """Create a file in the data directory, in pg_wal and in each tablespace. Return the fullest tablespace's space."""
    if not runs(data_dir):
        return {}
    links, own = os.path.join(data_dir, "pg_tblspc"), [data_dir, os.path.join(data_dir, "pg_wal")]
    tablespaces = [os.path.join(links, name) for name in os.listdir(links)]
    devices, found = set[int](), list[Result]()
    for directory in (*own, *tablespaces):
        with suppress(FileNotFoundError):  # the tablespace was dropped
            path = os.readlink(directory) if os.path.islink(directory) else directory
            _say_step({"path": path})
            if (device := os.stat(directory).st_dev) not in devices:
                _say_step({"device": device})
                devices.add(device)
                _create_file(directory, sync=directory not in own)
                found += [{**room(directory), "path": path}] if directory not in own else []
    return min(found, key=lambda each: (each.get("inodes", 1 << 64), each["free"] / (each["total"] or 1)), default={})


def _say_step(fields: Result) -> None:
    """Report where the test of new files is. After its result, the parent would take that for a new test."""
    # `unfinished_tasks` counts every result that was put, also one that has been taken.
    if _attempt.results is not None and not _attempt.results.unfinished_tasks:
        say("other", {"thread": threading.get_native_id(), **fields})


def _create_file(directory: str, *, sync: bool) -> None:
    """The file has no name, because DROP TABLESPACE and a base backup need an empty directory."""
    try:
        file = os.open(directory, os.O_WRONLY | _O_TMPFILE | os.O_CLOEXEC, 0o600)
    except OSError as error:
        if error.errno != errno.EOPNOTSUPP:
            raise
        os.utime(directory)  # on NFS, this reaches the server
        return
    try:
        os.write(file, bytes(FILE_BYTES))
        if sync:
            os.fdatasync(file)
    finally:
        os.close(file)


def try_door(data_dir: str, address: str) -> Result:
    """Test that the postmaster accepts a connection. A frozen one does not, although its sessions continue."""
    if runs(data_dir):
        with socket.socket(socket.AF_UNIX) as client:
            try:
                client.connect(address)
            except (FileNotFoundError, ConnectionRefusedError) as error:
                return {"error": f"no process is listening at {address}: {error.strerror}", "broken": True}
            if _answer(client) not in TAKEN_IN:
                return {"error": "the postmaster does not accept connections", "broken": True}
    return {}


def _answer(client: socket.socket) -> bytes:
    """Return the first byte of the reply, or nothing if the connection is closed."""
    try:
        client.sendall(SSL_REQUEST)
        return client.recv(1)
    except ConnectionError:
        return b""


TRIES: dict[str, Callable[[str, str], Result]] = {
    "data": try_data,
    "wal": try_wal,
    "door": try_door,
    "other": try_new_files,
    "state": try_state,
    "journal": try_journal,
}

BROKEN = {errno.EIO, errno.EROFS, errno.ENODEV, errno.ENXIO, errno.ESTALE, errno.EUCLEAN}
"""Errors that indicate a failed disk. A full disk or a missing directory shows that the disk still responds."""


def say(place: str, fields: Result) -> None:
    """Write one line to the parent, short enough for an atomic pipe write."""
    line = json.dumps({"place": place, "at": time.clock_gettime(time.CLOCK_BOOTTIME), **fields})
    try:
        os.write(1, line.encode() + b"\n")
    except BrokenPipeError:
        os._exit(0)


class _Workers:
    """The threads of one test. One whose attempt has ended waits for the next."""

    def __init__(self) -> None:
        self._idle: list[queue.SimpleQueue[Callable[[], None]]] = []
        self._count = 0

    @property
    def are_busy(self) -> bool:
        return len(self._idle) < self._count

    def begin(self, attempt: Callable[[], None]) -> bool:
        """Return False if no thread is available."""
        if self._idle:
            self._idle.pop().put(attempt)
            return True
        if self._count >= MOST_ATTEMPTS:
            return False
        try:
            threading.Thread(target=self._work, args=(attempt,), daemon=True).start()
        except RuntimeError:  # out of threads
            return False
        self._count += 1
        return True

    def _work(self, attempt: Callable[[], None]) -> None:
        inbox = queue.SimpleQueue[Callable[[], None]]()
        while True:
            attempt()
            self._idle.append(inbox)
            attempt = inbox.get()


def watch(place: str, data_dir: str, address: str) -> None:
    """Repeat one test until the parent closes the pipe."""
    workers = _Workers()
    while True:
        say(place, {"ended": True, **_first_result(place, data_dir, address, workers)})
        time.sleep(NEW_FILES_EVERY_S if place == "other" else EVERY_S)


def _first_result(place: str, data_dir: str, address: str, workers: _Workers) -> Result:
    """Start attempts until one has a result. Those that hang continue: a slow one may still be the first."""
    results = queue.Queue[Result]()
    wait_s, is_first = REPEAT_AFTER_S, True
    while True:
        attempt = partial(_run, place, data_dir, address, results, is_first=is_first, is_repeated=workers.are_busy)
        if not workers.begin(attempt) and is_first:
            attempt()
        with suppress(queue.Empty):
            return results.get(timeout=wait_s)
        wait_s, is_first = min(2 * wait_s, NEW_FILES_EVERY_S), False


def _run(
    place: str, data_dir: str, address: str, results: queue.Queue[Result], *, is_first: bool, is_repeated: bool
) -> None:
    """Make one attempt. Of a later one, only a success counts: its failure would not explain why the first hangs."""
    if is_first:
        say(place, {"thread": threading.get_native_id()})
    _attempt.is_repeated = is_repeated
    _attempt.results = results if is_first else None
    try:
        result = TRIES[place](data_dir, address)
        # Without a postmaster, an attempt succeeds without having tested anything.
        counts = is_first or ("error" not in result and runs(data_dir))
    except OSError as error:
        result = {"error": error.strerror or str(error), "broken": error.errno in BROKEN}
        result["exhausted"] = error.errno in {errno.ENOSPC, errno.EDQUOT}
        counts = is_first
    except Exception as error:  # noqa: BLE001  without a result, the idle thread would look like a hung disk
        result, counts = {"error": repr(error), "unexpected": True}, is_first
    if counts:
        results.put(result)


def watch_space(place: str, data_dir: str, _: str) -> None:
    """Report the free space apart from the writes, which wait longest just when the disk fills fastest."""
    last: Result = {}
    while True:
        found: Result = {}
        for name, directory in (("data", data_dir), ("wal", os.path.join(data_dir, "pg_wal"))):
            with suppress(OSError):  # the write reports it
                found[name] = {**room(directory), "device": os.stat(directory).st_dev}
        say(place, found)
        low_bytes = LOW_SPACE_BYTES if found != last else LOW_SPACE_BYTES // 4
        last = found
        time.sleep(LOW_SPACE_EVERY_S if any(each["free"] < low_bytes for each in found.values()) else EVERY_S)


def main() -> None:
    _, data_dir, address, parent, *places = sys.argv
    # Exit with the node process, however it ends. It may already have exited before this call.
    ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0)
    if os.getppid() != int(parent):
        return
    for test in places:
        place, _, path = test.partition("=")
        target = watch_space if place == SPACE else watch
        threading.Thread(target=target, args=(place, data_dir, path or address)).start()


if __name__ == "__main__":
    main()
