"""The replica: a Raft thread that owns the engine, takes work from a mailbox and publishes an immutable view."""

from __future__ import annotations

import itertools
import random
import secrets
import socket
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future
from dataclasses import replace
from typing import Generic, Literal, TypeVar

from raft import address, status
from raft.api import (
    COMMAND_LIMIT_BYTES,
    Applied,
    Event,
    Failed,
    Machine,
    MembersChanged,
    Outcome,
    PeerKey,
    PeerRefused,
    Refused,
    ReplicaConfig,
    ReplicaStatus,
    Settings,
    Unknown,
    View,
)
from raft.certificates import Subject
from raft.clock import boottime_s
from raft.consensus.applier import ID_LIMIT
from raft.consensus.engine import Engine, Key
from raft.errors import ReplicaError, ReplicaFailed
from raft.futures import Waiting
from raft.mailbox import Mailbox
from raft.members import Introduction, Member, Members
from raft.messages import Message
from raft.net.handshake import any_key
from raft.net.requests import Handler, Handlers, Requests
from raft.net.transport import Transport, TransportEvents, nobody_joins
from raft.storage.disk import OsDisk
from raft.storage.journal import Journal
from raft.tick_lag import Ticks

S = TypeVar("S")

_LONGEST_STEP_S = 1.0


class Replica(Generic[S]):
    """A durable replica of a state machine. All public methods may be called from any thread.

    `on_event` is called in the Raft thread and must only enqueue.

    `on_request` is called in a small thread pool with the peer's name and the payload. Its exceptions are reported to
    the requester. It must quickly return either the answer or a function that computes it. That function runs in a
    separate pool, so that it does not delay short requests.

    `on_join` handles requests from non-members (`raft.joining.ask`). The name that it receives is unauthenticated, so
    the payload must prove the sender's claim.

    `on_link` takes over a connection that starts with `raft.net.connection.LINK_MARK`, on a port with TLS. Nothing has
    been read from it, and it never reaches Raft.

    `key_problem` returns why a peer's key is refused, in words that follow the peer's name, or an empty string. With
    TLS it is called for every connection and every message, from any thread, so it must be quick and must not block.
    """

    def __init__(
        self,
        config: ReplicaConfig,
        machine: Machine[S],
        *,
        on_event: Callable[[Event], None],
        on_request: Handler,
        on_join: Callable[[str, bytes], bytes] = nobody_joins,
        on_link: Callable[[socket.socket], None] = socket.socket.close,
        key_problem: Callable[[PeerKey], str] = any_key,
    ) -> None:
        _check(config)
        self._config = config
        self._commits = (0, 0.0)
        self._machine = machine
        self._on_event = on_event
        self._handlers = Handlers(on_request, config.name)
        self._on_join = on_join
        self._on_link = on_link
        self._key_problem = key_problem
        self._waiting: Waiting[Key, Outcome] = Waiting("raft deadlines")
        self._view: View[S] = View(machine.initial(), 0, 0, None, False, None, None)
        self._failure: str | None = None
        self._stopping = False
        self._numbers = itertools.count()
        self._session = secrets.token_hex(8)
        self._places: dict[str, tuple[str, ...]] = {}
        self._ticks = Ticks()
        self._disk: OsDisk
        self._journal: Journal
        self._transport: Transport
        self._requests = Requests(config.name, self._handlers)
        self._engine: Engine[S]
        self._mailbox: Mailbox
        self._thread: threading.Thread | None = None

    def start(self) -> None:
        """Open the journal and the port, and start the threads. Raise ReplicaError if either cannot be opened."""
        config = self._config
        self._disk = OsDisk(config.directory)
        try:
            self._journal = Journal(self._disk, config.cluster, config.name, draw_id=lambda: secrets.token_hex(8))
        except ReplicaError:
            self._disk.close()
            raise
        self._mailbox = Mailbox()
        try:
            self._engine = self._make_engine()
            self._transport = self._make_transport()
            self._transport.listen()
        except ReplicaError:
            self._mailbox.close()
            self._journal.close()
            self._disk.close()
            raise
        self._view = self._engine.view
        self._waiting.start()
        self._thread = threading.Thread(target=self._run, name="raft", daemon=True)
        self._thread.start()
        self._transport.start()
        self._requests.start(self._transport)

    def stop(self, limit_s: float = 3.0) -> None:
        """Stop all threads, waiting at most `limit_s`. Pending proposals complete as Unknown."""
        if self._thread is None:
            return
        self._stopping = True
        self._mailbox.post(lambda: None)
        self._thread.join(limit_s)
        self._shut_down("Raft was stopped on this node")

    def view(self) -> View[S]:
        return self._view

    def propose(self, command: bytes, command_id: str, timeout_s: float, *, term: int | None = None) -> Future[Outcome]:
        """Propose a command. The future completes within `timeout_s`.

        With `term`, the command is appended only if this replica is the leader of that term, and is never forwarded.
        Use this for commands based on knowledge that only this leader has: while a hung disk blocks the Raft thread,
        `view()` keeps showing a leadership that may already be lost.

        One call never applies the command twice. Proposing the same ID again returns the first outcome without applying
        it again, as long as the first proposal is among the last 4096 log entries.
        """
        if len(command) > COMMAND_LIMIT_BYTES:
            return _done(Refused(f"command of {len(command)} bytes exceeds the limit of {COMMAND_LIMIT_BYTES}", None))
        if not 0 < len(command_id) <= ID_LIMIT:
            return _done(Refused(f"command ID has {len(command_id)} characters: it must have 1 to {ID_LIMIT}", None))
        key: Key = ("command", command_id)
        began_s = time.monotonic()
        future = self._submit(key, lambda: self._engine.propose(command, command_id, term), timeout_s)
        future.add_done_callback(lambda done: self._count_commit(done, time.monotonic() - began_s))
        return future

    def _count_commit(self, done: Future[Outcome], took_s: float) -> None:
        if not done.cancelled() and isinstance(done.result(), Applied):
            count, total_s = self._commits
            self._commits = count + 1, total_s + took_s

    def barrier(self, timeout_s: float) -> Future[Outcome]:
        """Request a read barrier. After Applied, `view()` includes everything acknowledged before this call.

        It costs one immediate round of messages to a majority, and no disk write.
        """
        name = self._name()
        return self._submit(("barrier", name), lambda: self._engine.barrier(name), timeout_s)

    def change_members(self, members: Members, timeout_s: float) -> Future[Outcome]:
        """Change the membership by at most one voter. Refused unless this replica is the leader."""
        name = self._name()
        return self._submit(("change", name), lambda: self._engine.change_members(name, members), timeout_s)

    def revise_members(self, revise: Callable[[Members], Members], timeout_s: float) -> Future[Outcome]:
        """Change the membership to `revise(current)`, like `change_members`. A ValueError from it is the refusal.

        `revise` runs in the Raft thread, so no other change can intervene.
        """
        name = self._name()
        return self._submit(("change", name), lambda: self._engine.revise_members(name, revise), timeout_s)

    def add_member(
        self, name: str, place: str, role: Literal["learner", "joining"], timeout_s: float
    ) -> Future[Outcome]:
        """Add a replica, which need not be running yet. It takes part once it has connected and announced its ID.

        A joining member becomes a voter automatically when it has caught up. A follower refuses and names the leader.
        """
        try:
            address.parse(place)
            member = Member(name, "", place, role)
        except ReplicaError as error:
            return _done(Refused(str(error), None))
        return self.revise_members(lambda members: members.adding(member), timeout_s)

    def remove_member(self, name: str, timeout_s: float) -> Future[Outcome]:
        """Remove another member, with immediate effect. A follower refuses and names the leader."""
        return self.revise_members(lambda members: members.removing(name), timeout_s)

    def transfer(self, to: str, timeout_s: float) -> Future[Outcome]:
        """Transfer leadership to another voter. Applied means that this replica is no longer the leader."""
        name = self._name()
        return self._submit(("transfer", name), lambda: self._engine.transfer(name, to), timeout_s)

    def request(self, peer: str, payload: bytes, timeout_s: float) -> Future[bytes]:
        """Call a peer's `on_request`. The future may fail with PeerUnreachable, RequestTimeout or ReplicaError."""
        return self._requests.ask(peer, payload, timeout_s)

    def status(self) -> ReplicaStatus:
        found = status.status(
            self._config, self._engine.facts, self._journal, self._ticks, self._transport, self._failure
        )
        count, total_s = self._commits
        return replace(found, commit_count=count, commit_total_s=total_s)

    def _make_engine(self) -> Engine[S]:
        config = self._config
        settings = Settings(
            config.name,
            config.members,
            election_min_s=config.election_min_s,
            election_max_s=config.election_max_s,
            heartbeat_s=config.heartbeat_s,
            compact_entries=config.compact_entries,
            keep_entries=config.keep_entries,
        )
        return Engine(
            settings,
            self._machine,
            self._journal,
            clock=boottime_s,
            draw=random.SystemRandom(),
            send=self._send,
            on_outcome=self._answer,
            on_event=self._emit,
        )

    def _make_transport(self) -> Transport:
        def post(action: Callable[[], None]) -> None:
            self._mailbox.post(action)

        events = TransportEvents(
            on_introduced=lambda peer, introduction: post(lambda: self._on_introduced(peer, introduction)),
            on_connected=lambda peer: post(lambda: self._engine.connected(peer)),
            on_disconnected=lambda peer: post(lambda: self._engine.disconnected(peer)),
            on_message=self._on_message,
            on_request=self._handlers.handle,
            on_answer=self._requests.answered,
            on_unanswered=self._requests.unanswered,
            on_refused=lambda peer, reason: post(lambda: self._on_event(PeerRefused(peer, reason))),
            on_join=self._on_join,
            on_link=self._on_link,
        )
        self._places = self._engine.places
        return Transport(
            Subject(self._config.cluster, self._config.name),
            self._places,
            self._config.listen,
            self._config.tls,
            introduction=self._engine.introduction,
            admits=self._engine.admits,
            events=events,
            key_problem=self._key_problem,
        )

    def _on_message(self, peer: str, message: Message, done: Callable[[], None]) -> None:
        def deliver() -> bool:
            done()
            return self._engine.deliver(peer, message)

        if not self._mailbox.post(deliver, droppable=True):
            done()

    def _name(self) -> str:
        return f"{self._session}-{next(self._numbers)}"

    def _submit(self, key: Key, ask: Callable[[], None], timeout_s: float) -> Future[Outcome]:
        future = self._waiting.add(key, timeout_s, _late)
        if self._thread is None or not self._mailbox.post(lambda: self._begin(key, ask), droppable=True):
            refusal = Refused(self._failure or "Raft is not running on this node, or is overloaded", None)
            self._waiting.complete_one(key, future, lambda unsent: unsent.set_result(refusal))
        return future

    # -- Raft thread ---------------------------------------------------------------------------------

    def _run(self) -> None:
        try:
            due_s = now_s = boottime_s()
            while not self._stopping:
                needs_step = self._mailbox.wait(min(max(0.0, due_s - boottime_s()), _LONGEST_STEP_S))
                now_s = _later_than(now_s)
                if needs_step or now_s >= due_s:
                    wait_s = self._engine.step()
                    stepped_s = boottime_s()
                    # Work that became due during this step was done by its end, or is still due and counts as late in
                    # the next iteration.
                    self._ticks.note(stepped_s if now_s < due_s and wait_s > 0.0 else now_s, due_s)
                    due_s = max(now_s, stepped_s + wait_s)
                    self._view = self._engine.view
            self._journal.sync()
        except Exception as error:  # noqa: BLE001  top of the thread: any error must stop the replica
            known = isinstance(error, ReplicaError)  # its message is written for operators
            self._fail(str(error) if known else f"{type(error).__name__}: {error}")
        finally:
            self._mailbox.close()
            self._journal.close()
            self._disk.close()

    def _send(self, peer: str, message: Message) -> bool:
        return self._transport.send(peer, message)

    def _begin(self, key: Key, ask: Callable[[], None]) -> None:
        """Submit a request only if it is still pending, so that an abandoned request cannot take effect later."""
        if self._waiting.begin(key):
            ask()

    def _answer(self, key: Key, outcome: Outcome) -> None:
        """Publish the view before the outcome, so that a caller that gets `Applied` finds the change in the view."""
        self._view = self._engine.view
        self._waiting.complete(key, lambda future: future.set_result(outcome))

    def _emit(self, event: Event) -> None:
        """Publish the view before the event, so that a thread woken by the event reads the new view."""
        if self._thread is not None:
            self._view = self._engine.view
        if isinstance(event, MembersChanged) and self._thread is not None:
            self._follow_members()
            self._transport.look_again()
        self._on_event(event)

    def _on_introduced(self, peer: str, introduction: Introduction) -> None:
        self._engine.introduced(peer, introduction)
        self._follow_members()

    def _follow_members(self) -> None:
        """Update outgoing and accepted connections to match the current membership."""
        places = self._engine.places
        if places != self._places:
            self._places = places
            self._transport.set_members(places)

    def _fail(self, reason: str) -> None:
        """Fail-stop: close all connections and notify the owner."""
        self._failure = reason
        self._view = replace(self._view, leader=None, is_leader=False, leading_since_s=None)
        self._shut_down(f"Raft failed on this node: {reason}")
        self._on_event(Failed(reason))

    def _shut_down(self, reason: str) -> None:
        self._transport.close()
        self._requests.close()
        self._handlers.close()
        self._waiting.close(reason)


def _later_than(before_s: float) -> float:
    """Return the current time, and fail if it went backward. Elections and leases need a monotonic clock (R3)."""
    now_s = boottime_s()
    if now_s < before_s:
        raise ReplicaFailed(
            f"the clock of this host (CLOCK_BOOTTIME) went back by {before_s - now_s:.3f} s,"
            " which indicates a faulty kernel or hypervisor: check the host, then restart this node"
        )
    return now_s


def _late(future: Future[Outcome], begun: bool, reason: str) -> None:
    future.set_result(Unknown(reason) if begun else Refused(f"{reason}; the request was not sent", None))


def _done(outcome: Outcome) -> Future[Outcome]:
    future: Future[Outcome] = Future()
    future.set_result(outcome)
    return future


def _check(config: ReplicaConfig) -> None:
    """Raise ReplicaError for inconsistent settings, naming their values."""
    if config.name not in config.members:
        raise ReplicaError(f"{config.name!r} is not among the members {', '.join(config.members)}: add it")
    if not config.election_max_s > config.election_min_s > 3 * config.heartbeat_s > 0:
        raise ReplicaError(
            f"invalid Raft timings: they must satisfy election_max_s {config.election_max_s} > election_min_s"
            f" {config.election_min_s} > 3 * heartbeat_s {config.heartbeat_s} > 0"
        )
    if config.compact_entries < 1 or config.keep_entries < 0:
        raise ReplicaError(
            f"invalid log compaction settings: they must satisfy compact_entries {config.compact_entries} > 0 and"
            f" keep_entries {config.keep_entries} >= 0"
        )
    for place in (config.listen, *config.members.values()):
        address.parse(place)
