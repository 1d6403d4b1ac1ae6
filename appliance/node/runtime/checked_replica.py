"""Keep proposals out of the Raft log while the disks of a majority of the voters are stalled (decision 0092).

A lease renewal needs no disk write, but it needs the Raft threads of a majority, and these wait in the fsync of any
new entry. One entry, which could not be committed anyway, would therefore fence a primary that only waits for its disk.
The probe notices a stall only after seconds, so the voters test their disks right before each proposal.
"""

import math
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future, as_completed
from pathlib import Path
from typing import Any

from appliance.cluster.codec import decode_command
from appliance.cluster.commands import Depose, OpenElection, Release
from appliance.cluster.state import ClusterState
from appliance.cluster.values import LeaseStatus
from appliance.frozen import frozen
from appliance.node import probe
from appliance.node.runtime.clock import boottime_s
from raft import Machine, Outcome, PeerUnreachable, Refused, Replica, ReplicaConfig, RequestTimeout

QUESTION = b'{"type":"SyncJournalDisk","body":{}}'
SYNCED = b"synced"
WAITING = b"waiting"
_ANSWER_WAIT_S = 0.05
"""The thread that answers is one of the few that also confirm lease renewals."""
_ASK_LIMIT_S = 0.3
_PAUSE_S = 0.05
_ANSWER_HOLDS_S = 1.0
"""A slow sync ends between two questions, and slow disks finish at different times. So it counts for this long."""


class DiskTest:
    """Syncs a small file beside the Raft journal. At most one thread waits for the disk."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._lock = threading.Lock()
        self._done = threading.Event()
        self._done.set()
        self._done_s = -math.inf
        self._longest_s = 0.0
        self._is_slow = False
        """a question has not waited for the end of the last sync"""

    def answer(self) -> bytes:
        with self._lock:
            still_counts = self._is_slow and boottime_s() - self._done_s <= _ANSWER_HOLDS_S
            if self._done.is_set() and not still_counts:
                self._is_slow = False
                done = threading.Event()
                threading.Thread(target=self._sync, args=(done,), name="disk test", daemon=True).start()
                self._done = done
            done = self._done
        if done.wait(_ANSWER_WAIT_S):
            return SYNCED
        self._is_slow = True
        return WAITING

    def take_longest_s(self) -> float:
        """Return the longest sync that has ended since the last call."""
        with self._lock:
            longest_s, self._longest_s = self._longest_s, 0.0
        return longest_s

    def _sync(self, done: threading.Event) -> None:
        began_s = boottime_s()
        try:
            probe.write(str(self._directory))
        except OSError:
            began_s = math.inf  # a full or broken disk is no stall, and the journal has its own rules for it
        with self._lock:
            self._done_s = boottime_s()
            self._longest_s = max(self._longest_s, self._done_s - began_s)
            done.set()


@frozen
class _Held:
    command: bytes
    command_id: str
    term: int | None
    until_s: float
    future: Future[Outcome]


class CheckedReplica(Replica[ClusterState]):
    """A replica whose proposals wait for the voters' disks, and are refused if these stay stalled."""

    def __init__(
        self,
        config: ReplicaConfig,
        machine: Machine[ClusterState],
        *,
        on_request: Callable[[str, bytes], bytes | Callable[[], bytes]],
        **handlers: Any,
    ) -> None:
        def answer(peer: str, payload: bytes) -> bytes | Callable[[], bytes]:
            return self._disk_test.answer() if payload == QUESTION else on_request(peer, payload)

        super().__init__(config, machine, on_request=answer, **handlers)
        self._disk_test = DiskTest(config.directory)
        self._held_lock = threading.Lock()
        self._held: list[_Held] = []
        """in the order of proposal; a thread works on them while there are any"""
        self._journal_syncs = (0, 0.0)
        """their number and the longest one, at the last call of `take_longest_sync_s`"""

    def propose(self, command: bytes, command_id: str, timeout_s: float, *, term: int | None = None) -> Future[Outcome]:
        if not _has_lease_to_lose(self.view().state) or _ends_epoch(command):
            return super().propose(command, command_id, timeout_s, term=term)
        future: Future[Outcome] = Future()
        future.set_running_or_notify_cancel()
        with self._held_lock:
            if not self._held:
                try:
                    threading.Thread(target=self._submit_held, name="proposals", daemon=True).start()
                except RuntimeError:  # out of threads
                    return super().propose(command, command_id, timeout_s, term=term)
            self._held.append(_Held(command, command_id, term, boottime_s() + timeout_s, future))
        return future

    def take_longest_sync_s(self) -> float:
        """Return the longest sync on the journal's disk that is known to have ended since the last call."""
        times = self._journal.sync_times
        count, longest_s = self._journal_syncs
        self._journal_syncs = (times.count, times.longest_s)
        last_s = times.last_s if times.count > count else 0.0
        record_s = times.longest_s if times.longest_s > longest_s else 0.0
        return max(last_s, record_s, self._disk_test.take_longest_s())

    def _submit_held(self) -> None:
        """Submit or refuse proposals until none is left."""
        stalled: list[str] = []
        while True:
            stalled = self._stalled_voters(stalled) if _has_lease_to_lose(self.view().state) else []
            next_answer_s = boottime_s() + _PAUSE_S + _ASK_LIMIT_S
            with self._held_lock:
                due = [each for each in self._held if not stalled or each.until_s < next_answer_s]
                self._held = [each for each in self._held if stalled and each.until_s >= next_answer_s]
                is_finished = not self._held
                # Under the lock, so that a later proposal cannot overtake these.
                outcomes = [self._submit_or_refuse(each, stalled) for each in due]
            for each, outcome in zip(due, outcomes, strict=True):
                _forward(outcome, each.future)
            if is_finished:
                return
            time.sleep(_PAUSE_S)

    def _submit_or_refuse(self, held: _Held, stalled: list[str]) -> Future[Outcome]:
        if not stalled:
            left_s = max(0.0, held.until_s - boottime_s())
            return super().propose(held.command, held.command_id, round(left_s, 1), term=held.term)
        refusal: Future[Outcome] = Future()
        reason = f"no majority can write to the Raft log: fsync is stalled on {', '.join(stalled)}"
        refusal.set_result(Refused(reason, None))
        return refusal

    def _stalled_voters(self, stalled_before: list[str]) -> list[str]:
        """Return the voters whose disks keep a majority from writing.

        Only a voter that has said so counts as stalled. A proposal that lacks a quorum for other reasons ends as usual.
        """
        voters = self.status().members.voters
        able = set[str]()
        asked = {self.request(name, QUESTION, _ASK_LIMIT_S): name for name in voters}
        stalled: list[str] = []
        unknown: list[str] = []
        for answer in as_completed(asked):
            name, error = asked[answer], answer.exception()
            if isinstance(error, RequestTimeout):
                (stalled if name in stalled_before else unknown).append(name)
            elif error is None and answer.result() == WAITING:
                stalled.append(name)
            elif not isinstance(error, PeerUnreachable):
                able.add(name)
            if 2 * len(able) > len(voters):
                return []
        # Distant voters may always answer too late. They must not keep a Raft leader with a hung disk in office.
        return [] if 2 * (len(able) + len(unknown)) > len(voters) else sorted(stalled)


def _has_lease_to_lose(state: ClusterState) -> bool:
    """Return whether a primary serves clients and is meant to stay. A change of primary is never delayed."""
    appointment = state.appointment
    if appointment is None or not appointment.opened or state.lease is not LeaseStatus.HELD:
        return False
    return state.election is None and state.running_operation() is None


def _ends_epoch(command: bytes) -> bool:
    return isinstance(decode_command(command), Depose | OpenElection | Release)


def _forward(source: Future[Outcome], target: Future[Outcome]) -> None:
    source.add_done_callback(lambda done: target.set_result(done.result()))
