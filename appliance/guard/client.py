"""The node's client for the guard: start a guard or connect to the running one, send requests and receive events.

Every call has a timeout. One connection carries the calls and stays open as long as each is answered. Another carries
the events.
"""

import os
import signal
import subprocess
import sys
import time
from collections import deque
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import asdict
from pathlib import Path
from typing import Literal

from appliance import __version__
from appliance.frozen import frozen, replace
from appliance.guard.connection import Connection, GuardError, Message, NotTakenError, granted
from appliance.guard.fence_log import FENCE_NAME
from appliance.guard.server import ANOTHER_LIVES, LOCK_NAME, PROTOCOL, SOCKET_NAME
from appliance.postgres.util.files import sync_directory

PACKAGE_ROOT = Path(__file__).resolve().parents[2]
# Run isolated and without site-packages, so that the guard is small and independent of other installed packages.
LAUNCH = "import sys; sys.path.append(sys.argv.pop(1)); from appliance.guard.server import main; main()"

CALL_LIMIT_S = 2.0
END_LIMIT_S = 1.0
"""The timeout of a request to stop PostgreSQL at once. It leaves time to do that without the guard before the lease
expires."""
START_LIMIT_S = 5.0
HELLO_LIMIT_S = 0.5
SILENCE_LIMIT_S = 3.0
"""A guard that is unresponsive for this long enforces no deadline either. Shorter than the lease that is left then."""
ASKED_AGAIN_S = 1.0
"""After a longer gap between requests, the unresponsive time is counted from zero again."""
RETRY_S = 0.02
EVENTS_LIMIT = 1000


@frozen
class Deadline:
    """When the guard stops PostgreSQL, unless the deadline is replaced first."""

    epoch: int
    at_s: float
    """CLOCK_BOOTTIME of SIGQUIT."""
    half_margin_s: float
    """The time from SIGQUIT until SIGKILL for all remaining processes."""
    reads_until_s: float | None = None
    """CLOCK_BOOTTIME from which statements wait (R9a). None: they never do."""


@frozen
class Watchdog:
    """The device that the guard arms with every deadline."""

    device: str
    timeout_s: int
    required: bool
    """if it cannot be armed, a start with a deadline or a postmaster's first deadline is refused with `watchdog`"""


@frozen
class WatchdogStatus:
    device: str | None
    """the device to arm; None: none at present"""
    timeout_s: int | None
    """the timeout of the armed device; None: not armed"""
    problem: str
    """why it is not armed, or recently failed; empty if no problem is known"""


@frozen
class Postmaster:
    pid: int
    started_at_s: float
    """CLOCK_BOOTTIME, to a hundredth of a second."""
    data_dir: Path


@frozen
class Exited:
    """The postmaster exited, with an exit code or by a signal.

    Exit code 0 does not prove a clean shutdown, because an immediate shutdown returns it too. Check the control file.
    """

    pid: int
    code: int | None
    signal: int | None
    clean: bool
    """No process of the instance is left. False: one is stuck in the kernel, and another event will follow."""


@frozen
class Fenced:
    """A deadline passed and the guard stopped PostgreSQL. Followed by `Exited`."""

    epoch: int
    how: Literal["quit", "kill"]
    took_s: float


GuardEvent = Exited | Fenced


@frozen
class GuardStatus:
    pid: int
    protocol: int
    locked_memory: bool
    postmaster: Postmaster | None
    """None only when no process of the instance is left."""
    ending: bool
    """The postmaster is being stopped, or is dead and its remaining processes are being killed."""
    last_exit: Exited | None
    deadline_s: float | None
    deadline_epoch: int | None
    fenced_epoch: int | None
    """The epoch of the last fence, including one in progress or one that an earlier guard recorded."""
    watchdog: WatchdogStatus | None = None
    """None: the guard's version predates watchdog support"""


@frozen
class Silence:
    """A guard that listens but does not respond, because it is suspended or stuck."""

    pid: int
    from_s: float
    """Monotonic time, so that a suspend of the host does not count."""
    asked_until_s: float


class GuardClient:
    """The client for the guard of one run directory. Not thread-safe."""

    def __init__(self, run_dir: Path, python: str = sys.executable) -> None:
        self._run_dir = run_dir
        self._python = python
        self._events: Connection | None = None
        self._calls: Connection | None = None
        self._waiting: deque[GuardEvent] = deque(maxlen=EVENTS_LIMIT)
        self._silence: Silence | None = None
        self.watchdog: Watchdog | None = None
        """the device to arm with every later deadline"""

    def ensure(self, limit_s: float = 3.0) -> None:
        """Connect to the running guard, or start one and connect. Cheap when already connected."""
        self._receive_events()
        until_s = time.monotonic() + limit_s
        while self._events is None:
            try:
                self._events = self._connect(min(until_s, time.monotonic() + HELLO_LIMIT_S))
            except GuardError as error:
                if error.code not in {"unreachable", "timeout"} or time.monotonic() >= until_s:
                    raise
                if error.code == "unreachable":
                    self._launch(until_s)

    def silent_s(self) -> float:
        """Return how long the guard has been listening without responding to requests."""
        return time.monotonic() - self._silence.from_s if self._silence is not None else 0.0

    def kill_silent(self) -> int:
        """Kill an unresponsive guard and return its pid. The kernel then sends SIGQUIT to its PostgreSQL."""
        assert self._silence is not None, "the guard is unresponsive"
        pid, self._silence = self._silence.pid, None
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)
        self.close()
        return pid

    def fileno(self) -> int | None:
        """Return the descriptor on which events arrive; None without a connection."""
        return self._events.socket.fileno() if self._events is not None else None

    def events(self) -> list[GuardEvent]:
        """Return the events since the last call. A lost connection loses its events, so check `status` too."""
        self._receive_events()
        received = list(self._waiting)
        self._waiting.clear()
        return received

    def close(self) -> None:
        """Disconnect. The guard keeps running."""
        for connection in (self._events, self._calls):
            if connection is not None:
                connection.socket.close()
        self._events = self._calls = None

    def status(self, limit_s: float = 0.5) -> GuardStatus:
        return _status(self._call("status", limit_s=limit_s))

    def start_postgres(
        self,
        argv: Sequence[str],
        *,
        env: Mapping[str, str],
        data_dir: Path,
        log_file: Path,
        deadline: Deadline | None,
    ) -> int:
        """Start the postmaster and return its pid. A deadline is in force before the process starts."""
        self._replace_outdated()
        answer = self._call(
            "start",
            limit_s=START_LIMIT_S,
            argv=list(argv),
            env=dict(env),
            data_dir=str(data_dir),
            log_file=str(log_file),
            deadline=None if deadline is None else asdict(deadline),
            watchdog=self._asked_watchdog(),
        )
        return int(answer["pid"])

    def set_deadline(self, deadline: Deadline | None) -> None:
        """Replace the deadline. Refused with `old_epoch`, or with `fenced` for an epoch that was fenced."""
        fields = {"at_s": None} if deadline is None else asdict(deadline)
        self._call("deadline", **fields, watchdog=self._asked_watchdog())

    def _asked_watchdog(self) -> Message | None:
        return None if self.watchdog is None else asdict(self.watchdog)

    def stop_postgres(self, mode: Literal["fast", "immediate"]) -> None:
        """Request a shutdown, and return once the postmaster is signalled. The deadline stays in force."""
        self._call("stop", limit_s=CALL_LIMIT_S if mode == "fast" else END_LIMIT_S, mode=mode)

    def kill_postgres(self) -> None:
        """Start to stop the instance as at a deadline: SIGQUIT now, SIGKILL half a margin later."""
        self._call("kill", limit_s=END_LIMIT_S)

    def clean(self, data_dir: Path) -> None:
        """Kill every process that a dead postmaster left in the data directory, and return when none is left."""
        self._call("clean", data_dir=str(data_dir))

    def reload(self) -> None:
        """Make PostgreSQL reload its configuration."""
        self._call("reload")

    def quit(self) -> None:
        """Stop the guard. Refused while a postmaster is running."""
        self._call("quit")
        self.close()

    def set_fence_aside(self, recovery: int) -> None:
        """Stop the guard, which must have no postmaster, and rename its fence record (R13a).

        The next guard knows of no fence and accepts a deadline of any epoch. This waits until the old guard is
        unreachable, because it would report its fence again.
        """
        self._quit_and_wait()
        fence = self._run_dir / FENCE_NAME
        with suppress(FileNotFoundError):
            fence.rename(fence.with_name(f"{fence.stem}.before-recovery-{recovery}{fence.suffix}"))
        with suppress(FileNotFoundError):
            # Sync even if a killed process did the rename. notes.json is reset after this and the record is never
            # checked again, so a fence that reappears after a power failure would be trusted forever.
            sync_directory(self._run_dir)

    def _replace_outdated(self) -> None:
        """Replace a guard of another release, unless it has a postmaster. It survives upgrades of the node process."""
        status = self._call("status")
        if status.get("release") != __version__ and status["postmaster"] is None:
            self._quit_and_wait()
            self.ensure()

    def _quit_and_wait(self) -> None:
        until_s = time.monotonic() + CALL_LIMIT_S
        try:
            self.quit()
            while time.monotonic() < until_s:
                self._connect(until_s).socket.close()
                time.sleep(RETRY_S)
            raise GuardError("timeout", "still running after the request to quit")
        except GuardError as error:
            if error.code != "unreachable":
                raise

    def _receive_events(self) -> None:
        """Move the events that have arrived from the connection to `_waiting`."""
        if self._events is None:
            return
        try:
            for message in self._events.arrived():
                event = _event(message)
                if event is not None:
                    self._waiting.append(event)
        except GuardError:
            self.close()

    def _call(self, op: str, limit_s: float = CALL_LIMIT_S, **arguments: object) -> Message:
        began_s = time.monotonic()
        until_s = began_s + limit_s
        connection = self._take_calls() or self._connect(until_s)
        try:
            connection.send({"id": 1, "op": op, **arguments}, until_s)
            while (answer := connection.next(until_s)).get("id") != 1:
                pass  # an event, which the other connection gets too
        except GuardError as error:
            if error.code == "timeout":
                self._note_silence(connection.peer(), began_s)
            connection.socket.close()  # a late response must not be taken for that of the next call
            raise
        self._calls, self._silence = connection, None
        return granted(answer)

    def _take_calls(self) -> Connection | None:
        """Return the connection of the last successful call, unless the guard has closed it."""
        connection, self._calls = self._calls, None
        if connection is not None:
            try:
                for _ in connection.arrived():
                    pass  # events again
            except GuardError:
                connection.socket.close()
                return None
        return connection

    def _note_silence(self, pid: int, began_s: float) -> None:
        """Record that the guard has left a request unanswered from `began_s` until now."""
        now_s, known = time.monotonic(), self._silence
        if known is None or known.pid != pid or began_s - known.asked_until_s > ASKED_AGAIN_S:
            known = Silence(pid, now_s, now_s)
        self._silence = replace(known, asked_until_s=now_s)

    def _connect(self, until_s: float) -> Connection:
        began_s = time.monotonic()
        try:
            connection = Connection(str(self._run_dir / SOCKET_NAME), until_s)
        except NotTakenError:
            with suppress(OSError, ValueError):  # the guard writes its pid there before it listens
                self._note_silence(int((self._run_dir / LOCK_NAME).read_text()), began_s)
            raise
        except GuardError as error:
            if error.code == "unreachable":
                self._silence = None
            raise
        try:
            hello = granted({"ok": True, **connection.next(until_s)})
            if hello.get("protocol") != PROTOCOL:
                raise GuardError(
                    "protocol", f"uses protocol version {hello.get('protocol')}, but this node uses {PROTOCOL}"
                )
        except GuardError as error:
            if error.code == "timeout":
                self._note_silence(connection.peer(), began_s)
            connection.socket.close()
            raise
        self._silence = None
        return connection

    def _launch(self, until_s: float) -> None:
        """Start a guard in its own session, and return when it or another guard is listening."""
        try:
            starter = self._starter()
        except OSError as error:
            raise GuardError("no_start", f"{self._run_dir}: {error.strerror or error}") from error
        try:
            _, stderr = starter.communicate(timeout=max(RETRY_S, until_s - time.monotonic()))
        except subprocess.TimeoutExpired:
            starter.kill()
            starter.communicate()
            raise GuardError("timeout", f"did not start in time in {self._run_dir}") from None
        if starter.returncode == ANOTHER_LIVES:
            time.sleep(RETRY_S)  # the other guard is about to listen, or about to exit
        elif starter.returncode != 0:
            raise GuardError("no_start", stderr.decode(errors="replace").strip()[-500:])

    def _starter(self) -> subprocess.Popen[bytes]:
        self._run_dir.mkdir(mode=0o700, parents=True, exist_ok=True)
        argv = [self._python, "-I", "-S", "-c", LAUNCH, str(PACKAGE_ROOT), "--dir", str(self._run_dir)]
        return subprocess.Popen(
            argv,
            # One arena: the 64 MiB that a second one reserves would count against the limit of locked memory.
            env={**os.environ, "MALLOC_ARENA_MAX": "1"},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.PIPE,
            start_new_session=True,
        )


def _event(message: Message) -> GuardEvent | None:
    match message.get("event"):
        case "exited":
            return _exited(message)
        case "fenced":
            return Fenced(message["epoch"], message["how"], message["took_s"])
        case _:
            return None


def _exited(fields: Message) -> Exited:
    return Exited(fields["pid"], fields["code"], fields["signal"], fields["clean"])


def _status(answer: Message) -> GuardStatus:
    postmaster, deadline, fenced = answer["postmaster"], answer["deadline"], answer["fenced"]
    return GuardStatus(
        pid=answer["pid"],
        protocol=answer["protocol"],
        locked_memory=answer["locked_memory"],
        postmaster=postmaster
        and Postmaster(postmaster["pid"], postmaster["started_at_s"], Path(postmaster["data_dir"])),
        ending=answer["ending"],
        last_exit=answer["last_exit"] and _exited(answer["last_exit"]),
        deadline_s=deadline and deadline["at_s"],
        deadline_epoch=deadline and deadline["epoch"],
        fenced_epoch=fenced and fenced["epoch"],
        watchdog=WatchdogStatus(**answer["watchdog"]) if "watchdog" in answer else None,
    )
