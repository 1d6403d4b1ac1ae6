"""Persistent local state (notes.json): what a node must remember across restarts."""

import errno
import json
import os
import secrets
from collections.abc import Callable
from concurrent.futures import Future, wait
from pathlib import Path

from appliance.background import in_background
from appliance.cluster.json_values import from_json, to_json
from appliance.frozen import frozen, replace
from appliance.ha.model.observation import Notes
from appliance.postgres.datadir.incarnation import Incarnation
from appliance.postgres.util.files import sync_directory, write_atomically

ASIDE = "{}.before-recovery-{}{}"
WRITE_LIMIT_S = 1.0
"""The control loop renews the lease between writes, so this is well below the default `failure_timeout`."""
START_LIMIT_S = 30.0


class NotesError(Exception):
    """notes.json cannot be read. It may have held a pledge, so the node refuses to start (R6, R13)."""


@frozen
class _Write:
    """Disk I/O on a thread of its own, which can be waited for with a timeout but not cancelled."""

    future: Future[None]
    notes: Notes | None
    """what it writes to the notes file; None if it writes something else"""


class NotesFile:
    """Used by the control loop only.

    At most one write is in progress, so an older write cannot overwrite a newer one. A write that times out may still
    reach the disk. That equals a crash right after a write: the caller has not acted on it, and every caller must
    already tolerate finding it later.
    """

    def __init__(self, path: Path) -> None:
        self._path = path
        self._value = self._read()
        self._written: Notes | None = self._value
        """what the file holds; None if that is unknown"""
        self._late: _Write | None = None
        self._fenced_since = 0
        """the highest epoch that was ended after the last write started"""

    @property
    def value(self) -> Notes:
        """The durable notes, plus the last fence even if that could not be written.

        A write that timed out counts once it has succeeded. Otherwise a disk that is always slow would block progress.
        """
        late = self._late
        if late is not None and late.future.done():
            self._late = None
            self._accept(late)
        return self._value

    @value.setter
    def value(self, notes: Notes) -> None:
        self._value = notes

    def _read(self) -> Notes:
        try:
            notes: Notes = from_json(Notes, json.loads(self._path.read_bytes()))
        except FileNotFoundError:
            return Notes()
        except OSError as error:
            remedy = f"make uid {os.geteuid()} its owner, or repair the disk"
            raise NotesError(f"{self._path} cannot be read: {error.strerror}; {remedy}") from error
        except ValueError as error:
            raise NotesError(
                f"{self._path}: {error}; its election pledges are lost; remove it together with the data directory,"
                " and this node will be reinitialized with a new base backup"
            ) from error
        return notes

    def create(self, recovery: int = 0) -> None:
        """Create the file on the first start, so that a missing file later means that it was lost.

        `recovery` is the quorum recovery that the local data directory belongs to (R13a).
        """
        if self._path.exists():
            # The previous process may have ended between the rename and the sync.
            self._perform(lambda: sync_directory(self._path.parent), None, START_LIMIT_S)
        else:
            self._store(Notes(recovery=recovery), START_LIMIT_S)

    def begin_anew(self, recovery: int) -> None:
        """Save the old state under another name and start with an empty one (R13a). Safe to repeat if interrupted."""
        old, new = self.value, Notes(recovery=recovery)
        if old == new:  # an attempt that timed out has succeeded
            return
        kept = self._path.with_name(ASIDE.format(self._path.stem, recovery, self._path.suffix))

        def work() -> None:
            _save(kept, old)
            _save(self._path, new)

        self._perform(work, new, WRITE_LIMIT_S)

    def write(self, notes: Notes) -> None:
        """Make the notes durable, or raise OSError: after WRITE_LIMIT_S, or at once while an earlier write is stuck."""
        if self._late is not None or notes != self._written:
            self._store(notes, WRITE_LIMIT_S)

    def _store(self, notes: Notes, limit_s: float) -> None:
        self._perform(lambda: _save(self._path, notes), notes, limit_s)

    def _perform(self, work: Callable[[], None], notes: Notes | None, limit_s: float) -> None:
        if self._late is not None:
            if not self._late.future.done():
                raise OSError(errno.ETIMEDOUT, "an earlier write has not finished; check the disk", str(self._path))
            # Not accepted: `notes` were derived without it, so `value` would show a pledge that this write removes.
            self._late = self._written = None
        self._fenced_since = 0
        try:
            self._late = write = _Write(in_background(work, "notes"), notes)
        except RuntimeError as error:  # out of threads
            raise OSError(errno.EAGAIN, str(error)) from error
        if wait([write.future], limit_s).not_done:
            raise OSError(errno.ETIMEDOUT, f"not written within {limit_s:g} s; check the disk", str(self._path))
        self._late = None
        self._accept(write)
        write.future.result()  # raises the error of a failed write

    def _accept(self, write: _Write) -> None:
        """Take over the result of a write that has ended."""
        error = write.future.exception()
        if error is None and write.notes is not None:
            self._written = write.notes
            self._value = replace(write.notes, fenced_epoch=max(write.notes.fenced_epoch, self._fenced_since))
        elif error is not None and getattr(error, "errno", None) not in {errno.ENOSPC, errno.EDQUOT}:
            self._written = None  # it may have failed after the rename

    def end_epoch(self, epoch: int) -> None:
        """Mark the epoch as ended for this node, durably by the time this returns (R4).

        If the write fails, for example on a full disk, this process still honours it. It stops renewing, so the lease
        expires and another member is elected. However, the lease must not be released until the write has succeeded:
        the next process could otherwise resume the epoch while the release is in flight.
        """
        known = self.value
        self.value = replace(known, fenced_epoch=max(epoch, known.fenced_epoch))
        self._fenced_since = max(epoch, self._fenced_since)
        self.write(self._value)


def _save(path: Path, notes: Notes) -> None:
    write_atomically(path, json.dumps(to_json(notes), indent=1))


def new_incarnation(recovery: int) -> Incarnation:
    """Return a new ID for a data directory that is created after the given quorum recovery."""
    return Incarnation(secrets.token_hex(8), recovery)
