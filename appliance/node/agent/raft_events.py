"""Pass the Raft replica's events to the control loop's thread, and log them there."""

from collections import deque
from collections.abc import Callable

from appliance.cluster.state import ClusterState
from appliance.node.audit.log import AuditLog
from appliance.node.runtime.event_log import EventLog
from appliance.status.audit import AuditRecord
from raft import Event, Failed, LeaderChanged, MembersChanged, PeerRefused, StateApplied


class RaftEvents:
    def __init__(
        self, state: Callable[[], ClusterState], events: EventLog, audit: AuditLog, wake: Callable[[], None]
    ) -> None:
        self._state = state
        self._events = events
        self._audit = audit
        self._wake = wake
        self._queue = deque[Event]()
        self._last_state: ClusterState | None = None
        self.failure = ""
        """why the replica has stopped; empty while it runs"""

    def receive(self, event: Event) -> None:
        """Queue the event and wake the loop. This runs on the Raft thread, where blocking would stall consensus."""
        match event:
            case StateApplied():
                # Refused commands and a new leader's first entry are applied too. Wake the loop only for a new state.
                state = self._state()
                if state is not self._last_state:
                    self._last_state = state
                    self._wake()
            case Failed(reason):
                self.failure = f"raft: {reason}"
                self._queue.append(event)
                self._wake()
            case LeaderChanged() | PeerRefused() | MembersChanged():
                self._queue.append(event)
                self._wake()

    def log(self) -> None:
        while self._queue:
            match self._queue.popleft():
                case LeaderChanged(leader, term):
                    self._events.emit("raft.leader_changed", leader=leader, term=term)
                case PeerRefused(peer, reason):
                    self._events.emit("peer.refused", "warning", peer=peer, reason=reason)
                    client = f"Raft peer {peer}"
                    record = AuditRecord(client, "connect", "denied", details={"reason": reason}, identified=False)
                    self._audit.record(record)
                case MembersChanged(members):
                    voters, learners = sorted(members.voters), sorted(members.learners)
                    self._events.emit("raft.members_changed", voters=voters, learners=learners)
                case Failed(reason):
                    self._events.emit("raft.failed", "error", reason=reason)
                case StateApplied():
                    pass  # the control loop reads the state itself
