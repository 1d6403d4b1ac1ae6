"""The durable log of one replica: one file, to which batches of changes are written atomically.

Nothing that depends on a change may be sent or counted before `sync()` has returned. After any write error the journal
accepts no more writes (fail-stop).
"""

from __future__ import annotations

import contextlib
import errno
import hashlib
import json
import time
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import closing
from dataclasses import dataclass, field
from pathlib import Path

from raft.errors import JournalDamaged, NewerVersionNeeded, ReplicaError, ReplicaFailed
from raft.members import Members
from raft.storage.disk import Disk, File
from raft.storage.journal_format import Damage, Header, Identity, UnknownFormat, begin_file, frame, read_header, replay
from raft.storage.log import Kind, Log, Record
from raft.storage.snapshot import Snapshot

__all__ = ["Identity", "Journal", "SyncTimes"]

FILE_NAME = "journal"
NEW_NAME = "journal.new"
RESERVE_NAME = "reserve"
FAILED_NAME = "failed"
ROOM_BYTES = 512 * 1024
"""At least this much can be appended after another process fills the disk. A failover needs this replica's vote."""

# Incompressible bytes, so that deleting the reserve file really frees space.
_RESERVE = hashlib.shake_128(b"room for last words").digest(64 * 1024)


@dataclass(slots=True)
class SyncTimes:
    """Sync durations, for status and metrics."""

    count: int = 0
    last_s: float = 0.0
    longest_s: float = 0.0
    total_s: float = 0.0
    p99_s: float = 0.0
    """Over the syncs in `recent_s`."""
    recent_s: deque[float] = field(default_factory=lambda: deque(maxlen=200))

    def note(self, took_s: float) -> None:
        self.count += 1
        self.last_s = took_s
        self.longest_s = max(self.longest_s, took_s)
        self.total_s += took_s
        self.recent_s.append(took_s)
        self.p99_s = sorted(self.recent_s)[-1 - len(self.recent_s) // 100]


class Journal(Log):
    """The log of one replica, in memory and on disk. Not thread-safe.

    Changes are in memory at once and on disk after `sync()`, which writes all pending changes atomically. The commit
    index is a hint that is written with the next change: after a crash it may be too low, but never too high. The file
    grows with every change until `compact()` or `install()` rewrites it.
    """

    def __init__(
        self,
        disk: Disk,
        cluster: str,
        name: str,
        *,
        clock: Callable[[], float] = time.monotonic,
        draw_id: Callable[[], str],
    ) -> None:
        """Read the journal on this disk, or create one. The caller remains responsible for closing the disk.

        Raise JournalDamaged if acknowledged entries may be lost. Raise ReplicaError if the journal belongs to another
        replica, has an unknown format, or the disk fails. The file's content is then left unchanged.

        The file is rewritten at every start, which removes a torn tail and makes everything that was read durable.
        Otherwise a batch that was never synced, because of a kill or a failed sync, could be read from the page cache,
        relied on, and lost in the next power failure.
        """
        super().__init__()
        self.path = disk.path / FILE_NAME
        self.sync_times = SyncTimes()
        self.cut_bytes = 0
        """Length of the incomplete batch that was found at the end of the file and dropped."""
        self._disk = disk
        self._clock = clock
        self._buffer: list[Record] = []
        self._hint: list[Record] = []
        """The latest commit index, until the next write includes it."""
        self._failure: str | None = None
        self._room_end = 0
        try:
            header = self._read(cluster, name) or Header(Identity(cluster, name, draw_id()))
            self.identity = header.identity
            self._generation = header.generation
            _keep_reserve(disk)
            self._file = self._rewrite()
        except OSError as error:
            raise ReplicaError(f"cannot open journal {self.path}: {self._explained(error)}") from error

    @property
    def size_bytes(self) -> int:
        return self._end

    def add(self, command: bytes, index: int, term: int) -> None:
        """Append an entry."""
        self._note([Kind.ENTRY, command, index, term])

    def truncate(self, index: int) -> None:
        """Drop the entries from this index on; they must not be committed."""
        self._note([Kind.TRUNCATE, index])

    def set_term(self, term: int, vote: str | None) -> None:
        """Set the current term and vote. A term never decreases, and a vote never changes within a term."""
        self._note([Kind.TERM, term, vote])

    def set_commit(self, index: int) -> None:
        """Record the commit index, after syncing all earlier changes."""
        if index == self.commit_index:
            return
        self.sync()
        record = [Kind.COMMIT, index]
        self.redo(record)
        # Not written separately, which would double the writes per command on each replica. A follower that restarts
        # with an older index gets the current one from the leader, and a new leader recomputes it.
        self._hint = [record]

    def found(self, cluster_id: str, members: Members) -> None:
        """Record the founding of a group with these members. A journal can belong to only one group, ever."""
        self._note([Kind.FOUNDED, cluster_id, members.pack()])

    def adopt(self, cluster_id: str, incarnation: int) -> None:
        """Record that this replica joined an existing group. A journal can belong to only one group, ever."""
        self._note([Kind.ADOPTED, cluster_id, incarnation])

    def begin_anew(self, incarnation: int, members: Members) -> None:
        """Record a quorum recovery: the group continues from this log alone, in a higher incarnation.

        The members are appended as an entry of a new term and take effect at once. All existing entries are kept. Use
        this only on a stopped replica, when it is certain that no majority will return. Changes made before the next
        `sync()` are written atomically with this one.
        """
        self._note([Kind.RECOVERED, incarnation, members.pack()])

    def compact(self, snapshot: Snapshot, keep_from: int) -> None:
        """Replace the entries before `keep_from` with a snapshot of committed state, and make all changes durable.

        Existing entries from `keep_from` on are kept. A crash leaves either the old or the new journal.
        """
        super().compact(snapshot, keep_from)
        self._durably(self._replace)

    def install(self, snapshot: Snapshot) -> None:
        """Replace the entries up to the leader's snapshot with that snapshot, and make all changes durable.

        Later entries are kept only if the log contains the snapshot's last entry. The snapshot counts as committed.
        """
        super().install(snapshot)
        self._durably(self._replace)

    def sync(self) -> None:
        """Write all pending changes to disk. After a failure, this call and every later one raises."""
        if self._buffer or self._failure is not None:
            self._durably(lambda: self._append(self._hint + self._buffer))

    def close(self) -> None:
        """Close without a final sync. Unsynced changes were never acknowledged, and may be lost.

        Only a pending commit index is written, if possible, so that a replica that restarts alone recovers its state.
        """
        if self._hint and self._failure is None:
            with contextlib.suppress(OSError):
                self._append(self._hint)
        self._file.close()

    def _note(self, record: Record) -> None:
        """Apply a record in memory, exactly as a replay will, and queue it for writing."""
        self.redo(record)
        self._buffer.append(record)

    def _durably(self, write: Callable[[], None]) -> None:
        if self._failure is not None:
            raise ReplicaFailed(self._failure)
        began_s = self._clock()
        try:
            write()
        except OSError as error:
            self._failure = f"cannot write journal {self.path}: {self._explained(error)}"
            self._write_failure_report(error)
            raise ReplicaFailed(self._failure) from error
        self.sync_times.note(self._clock() - began_s)
        self._buffer.clear()
        self._hint.clear()

    def _explained(self, error: OSError) -> str:
        """Return the operating system's error message with a suggested fix."""
        message = error.strerror or str(error)
        if error.errno in {errno.ENOSPC, errno.EDQUOT}:
            return f"{message}: free up disk space, then restart this node; all acknowledged entries are on disk"
        if isinstance(error, PermissionError):
            return f"{message}: {self.path.parent} and its contents must be owned by the user that runs the node"
        return message

    def _append(self, records: list[Record]) -> None:
        batch = frame(records, self._end, self._seed)
        self._file.write(batch, self._end)
        self._file.sync()
        self._end += len(batch)
        if self._end + ROOM_BYTES > self._room_end:
            self._keep_room(self._file)

    def _keep_room(self, file: File) -> None:
        self._room_end = self._end + 2 * ROOM_BYTES
        file.keep_room(self._room_end)

    def _replace(self) -> None:
        old, self._file = self._file, self._rewrite()
        old.close()

    def _rewrite(self) -> File:
        """Atomically replace the journal with a new file that contains the whole log. Return the open file."""
        header, seed = begin_file(self.identity, self._generation + 1)
        data = header + frame(self.history(), len(header), seed)
        file = self._disk.create(NEW_NAME)
        try:
            file.write(data, 0)
            file.sync()
            self._disk.rename(NEW_NAME, FILE_NAME)
            self._disk.sync_directory()
        except OSError:
            file.close()
            with contextlib.suppress(OSError):
                self._disk.remove(NEW_NAME)  # do not leave a partial file on a full disk
            raise
        self._generation += 1
        self._seed, self._end = seed, len(data)
        self._keep_room(file)
        return file

    def _read(self, cluster: str, name: str) -> Header | None:
        if not self._disk.exists(FILE_NAME):
            return None
        data = read_file(self._disk, FILE_NAME)
        with explained(self.path):
            header = read_header(data)
            self._check_owner(header.identity, cluster, name)
            self.cut_bytes = len(data) - replay(data, header, self)
        return header

    def _check_owner(self, owner: Identity, cluster: str, name: str) -> None:
        if (owner.cluster, owner.name) != (cluster, name):
            raise ReplicaError(
                f"journal {self.path} belongs to member {owner.name!r} of cluster {owner.cluster!r},"
                f" but this node is {name!r} of {cluster!r}: correct the name, or give this node its own directory"
            )

    def _write_failure_report(self, error: OSError) -> None:
        """Free the reserve and write a failure report in its place, if the disk still allows that."""
        report = {
            "failure": self._failure,
            "errno": error.errno,
            "term": self.term,
            "commit_index": self.commit_index,
            "last_index": self.last_index,
        }
        with contextlib.suppress(OSError):
            self._disk.remove(RESERVE_NAME)
        with contextlib.suppress(OSError):
            self._disk.sync_directory()  # the removed file's space may be free only after this
            write_file(self._disk, FAILED_NAME, json.dumps(report).encode() + b"\n")
            self._disk.sync_directory()


@contextlib.contextmanager
def explained(path: Path) -> Iterator[None]:
    """Convert journal parsing errors into errors that state the consequence and the fix."""
    try:
        yield
    except NewerVersionNeeded as error:
        raise ReplicaError(f"the snapshot in journal {path} {error}") from error
    except UnknownFormat as error:
        raise ReplicaError(
            f"journal {path} has {error}, which this version cannot read: start the version that wrote it"
        ) from error
    except Damage as error:
        raise JournalDamaged(
            f"journal {path} is damaged {error}; acknowledged entries may be lost. While a majority of the other"
            f" members is running, remove the directory {path.parent} and restart this node: it rejoins, and votes"
            " again once it has caught up"
        ) from error


def _keep_reserve(disk: Disk) -> None:
    """Restore the reserve file and remove an old failure report. The rewrite that follows syncs the directory."""
    if not disk.exists(RESERVE_NAME) or read_file(disk, RESERVE_NAME) != _RESERVE:
        write_file(disk, RESERVE_NAME, _RESERVE)
    if disk.exists(FAILED_NAME):
        disk.remove(FAILED_NAME)


def read_file(disk: Disk, name: str) -> bytes:
    with closing(disk.open(name)) as file:
        return file.read()


def write_file(disk: Disk, name: str, data: bytes) -> None:
    with closing(disk.create(name)) as file:
        file.write(data, 0)
        file.sync()
