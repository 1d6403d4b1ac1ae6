"""Supervise one postmaster: start it, enforce its deadline, and kill all its processes (safety.md R4, R11).

Nothing here blocks while PostgreSQL runs: `step` does what is due, and `wake_at_s` returns when to call it next.
"""

import os
import signal
import time
from collections.abc import Callable
from typing import NamedTuple

from appliance.guard.deadline import Deadline, HeldDeadline, Refused
from appliance.guard.fence_log import FenceLog, Fields, wall_time
from appliance.guard.linux import (
    Process,
    Program,
    SpawnError,
    boottime_s,
    family,
    look_at,
    processes_of,
    send,
    spawn,
    works_in,
)
from appliance.guard.read_lease import SharedReadLease
from appliance.guard.watchdog import ARM_LIMIT_S, Wanted, Watchdog

HALF_MARGIN_S = 0.25
"""The time from SIGQUIT to SIGKILL for a requested kill when there is no deadline to define it."""

CLEAN_LIMIT_S = 1.0
UNCLEAN_AFTER_S = 3.0
"""A process that hangs in the kernel may outlive SIGKILL; after this long the exit is reported as unclean."""

ROUND_S = 0.01
SLOW_ROUND_S = 0.2


class Device(NamedTuple):
    """The watchdog device that backs a deadline."""

    path: str
    timeout_s: int
    required: bool
    """the node cannot become primary without it"""

    def behind(self, deadline: Deadline) -> Wanted:
        """Schedule the host's reset between SIGKILL and the end of the lease, which is half a margin later."""
        kill_s = deadline.at_s + deadline.half_margin_s
        fires_at_s, never_after_s = kill_s + deadline.half_margin_s / 2, kill_s + deadline.half_margin_s
        return Wanted(self.path, self.timeout_s, fires_at_s, never_after_s)


class Postmaster(NamedTuple):
    pid: int
    started_at_s: float
    data_dir: str


class Ending:
    """A postmaster's termination, from SIGQUIT or its own death until no process is left."""

    __slots__ = ("began_s", "fence", "forced", "press_at_s", "reported", "signalled")

    def __init__(self, began_s: float, press_at_s: float) -> None:
        self.began_s = began_s
        self.press_at_s = press_at_s
        self.signalled: set[Process] = set()
        self.forced = False
        self.fence = False
        self.reported = False


class Supervisor:
    """The parent of at most one postmaster. `tell` receives the events, and `recorder` the log lines and fences."""

    def __init__(self, recorder: FenceLog, tell: Callable[[Fields], None], watchdog: Watchdog) -> None:
        self._recorder = recorder
        self.watchdog = watchdog
        self._tell = tell
        self._exit_status: int | None = None
        """The postmaster's wait status, from its death until no process of the instance is left."""
        self.postmaster: Postmaster | None = None
        self.ending: Ending | None = None
        self.last_exit: Fields | None = None
        self.last_fence = recorder.last_fence()
        fenced_epoch = self.last_fence and self.last_fence.get("epoch")
        self._held = HeldDeadline(fenced_epoch if isinstance(fenced_epoch, int) else None)
        self._read_lease = SharedReadLease()

    @property
    def deadline(self) -> Deadline | None:
        return self._held.deadline

    # Requests from the node

    def start(self, program: Program, deadline: Deadline | None, device: Device | None = None) -> int:
        """Start the postmaster under `deadline`, which is armed before its first instruction."""
        data_dir = self._free_directory(program.directory)
        if deadline is not None and deadline.has_passed(boottime_s()):
            raise Refused("expired", f"the deadline {deadline.at_s:.3f} s of epoch {deadline.epoch} has passed")
        if left := [process.pid for process in processes_of(data_dir)]:
            raise Refused(
                "leftovers",
                f"processes {left} of an earlier postmaster are still running in {data_dir} and must be stopped first",
            )
        self.hold(deadline, device)
        try:
            pid = spawn(self._read_lease.passed_to(program))
        except SpawnError as error:
            self.hold(None)
            raise Refused("start_failed", str(error)) from error
        born = look_at(pid)
        assert born is not None, "a child that was not reaped is in /proc"
        self.postmaster = Postmaster(pid, born.started_at_s, data_dir)
        self._recorder.log("postgres.started", pid=pid, argv=list(program.argv), data_dir=data_dir)
        return pid

    def _free_directory(self, named: str) -> str:
        """Resolve a data directory that is not in use. Its disk may hang, so refuse while a deadline could fall due."""
        if self.postmaster is not None:
            raise Refused("running", f"postmaster {self.postmaster.pid} of this guard is still running")
        data_dir = os.path.realpath(named)
        other = recorded_postmaster(data_dir)
        if other is not None:
            raise Refused("running_elsewhere", f"postmaster {other} runs in {data_dir} without this guard")
        return data_dir

    def hold(self, deadline: Deadline | None, device: Device | None = None) -> None:
        """Replace the deadline, unless its epoch is over.

        A primary's first deadline waits briefly for a required watchdog. No other deadline can be missed at that time.
        """
        before = self.deadline and self.deadline.epoch
        self._held.hold(deadline)
        self._read_lease.follow(deadline)
        after = deadline and deadline.epoch
        if before != after:
            self._recorder.log("deadline.changed", epoch=after, at_s=deadline and deadline.at_s)
        self.watchdog.hold(device.behind(deadline) if deadline is not None and device is not None else None)
        if deadline is not None and device is not None and device.required and before is None:
            self._refuse_unarmed(deadline)

    def _refuse_unarmed(self, deadline: Deadline) -> None:
        if not self.watchdog.armed(min(ARM_LIMIT_S, (deadline.at_s - boottime_s()) / 2)):
            problem = self.watchdog.status()["problem"] or "the device did not respond in time"
            self.hold(None)
            raise Refused("watchdog", f"the required watchdog cannot be armed: {problem}")

    def send_signal(self, number: signal.Signals) -> None:
        """Signal the postmaster, without checking the effect."""
        if not self._signal(number):
            raise Refused("not_running", "no postmaster is running")
        self._recorder.log("postgres.signalled", signal=number.name)

    def stop(self, number: signal.Signals) -> None:
        """Request a shutdown. If the postmaster is dead, its remaining processes are already being killed."""
        if self._exit_status is None:
            self.send_signal(number)

    def kill(self) -> None:
        """Stop the instance now, as at a deadline. This is not recorded as a fence, because the caller knows why."""
        if self.postmaster is None:
            raise Refused("not_running", "no postmaster is running")
        self._end(self.deadline.half_margin_s if self.deadline is not None else HALF_MARGIN_S)
        self._recorder.log("postgres.signalled", signal="SIGQUIT", then="SIGKILL")

    def clean(self, data_dir: str) -> None:
        """Kill the processes that a dead postmaster left behind. This may block, since no running server has a
        deadline."""
        data_dir = self._free_directory(data_dir)
        until_s = boottime_s() + CLEAN_LIMIT_S
        while left := [it for it in processes_of(data_dir) if send(it.pid, signal.SIGKILL)]:
            if boottime_s() > until_s:
                pids = [process.pid for process in left]
                raise Refused("unclean", f"processes {pids} in {data_dir} are still running after SIGKILL")
            time.sleep(ROUND_S)

    # Deadlines and process exits

    def wake_at_s(self) -> float | None:
        """Return when `step` must run next if no event arrives."""
        due_s = [self.deadline.at_s] if self.deadline is not None else []
        if self.ending is not None:
            due_s.append(self.ending.press_at_s)
        return min(due_s, default=None)

    def step(self) -> None:
        """Do what is due. Called after every event and before every request, so that a late renewal does not count."""
        self._reap()
        now_s = boottime_s()
        passed = self._held.expire(now_s, alive=self._alive())
        if passed is not None:
            self._pass_deadline(passed, now_s)
        if self.ending is not None and now_s >= self.ending.press_at_s:
            self._press(self.ending, now_s)

    def _reap(self) -> None:
        while True:
            try:
                pid, status = os.waitpid(-1, os.WNOHANG)
            except ChildProcessError:
                return
            if pid == 0:
                return
            if self.postmaster is not None and pid == self.postmaster.pid:
                self._exit_status = status
                # Orphaned backends can still acknowledge commits, and they block a restart, so kill them at once.
                self._end(0)

    def _pass_deadline(self, deadline: Deadline, now_s: float) -> None:
        if self.postmaster is None:
            self.watchdog.hold(None)
        if not self._alive():
            self._recorder.log("deadline.passed", epoch=deadline.epoch)
            return
        # The guard may be late after a suspend or CPU starvation. Grant only what is left of the margin.
        self._end(max(0.0, deadline.at_s + deadline.half_margin_s - now_s)).fence = True
        # Recorded after the signal and by another thread, so that PostgreSQL stops even if the disk hangs.
        self.last_fence = {
            "epoch": deadline.epoch,
            "at_s": now_s,
            "wall_time": wall_time(),
            "how": None,
            "took_s": None,
        }
        self._recorder.fence(self.last_fence)
        self._recorder.log("fence.begun", epoch=deadline.epoch, late_s=round(now_s - deadline.at_s, 4))

    def _end(self, half_margin_s: float) -> Ending:
        """Send SIGQUIT to the postmaster, and schedule SIGKILL for `half_margin_s` from now."""
        self._signal(signal.SIGQUIT)
        now_s = boottime_s()
        press_at_s = now_s + half_margin_s
        if self.ending is None:
            self.ending = Ending(now_s, press_at_s)
        self.ending.press_at_s = min(self.ending.press_at_s, press_at_s)
        return self.ending

    def _press(self, ending: Ending, now_s: float) -> None:
        """Run one round of killing: suspend the postmaster so that it cannot fork, kill its children, then kill it.

        Each backend has its own session, so killing only the postmaster or its process group would leave statements
        running. The postmaster is killed in the first round that finds no new process. A process that is stuck in the
        kernel cannot respond to clients once it is signalled.
        """
        assert self.postmaster is not None, "an ending has a postmaster until it is done"
        ending.forced |= self._signal(signal.SIGSTOP)
        others = [it for it in family(os.getpid(), self.postmaster.data_dir) if it.pid != self.postmaster.pid]
        left = {process for process in others if send(process.pid, signal.SIGKILL)}
        if left <= ending.signalled:
            self._signal(signal.SIGKILL)
        ending.signalled |= left
        elapsed_s = now_s - ending.began_s
        if not self._alive() and (not left or elapsed_s > UNCLEAN_AFTER_S):
            self._report(ending, elapsed_s, clean=not left)
        ending.press_at_s = now_s + (ROUND_S if elapsed_s < UNCLEAN_AFTER_S else SLOW_ROUND_S)

    def _report(self, ending: Ending, elapsed_s: float, *, clean: bool) -> None:
        """Report the postmaster's exit: once as unclean if processes remain, and again when none is left."""
        assert self.postmaster is not None, "an ending has a postmaster until it is done"
        assert self._exit_status is not None, "only a postmaster that ended is reported"
        if ending.fence and not ending.reported:
            self._report_fence("kill" if ending.forced else "quit", round(elapsed_s, 3))
        if clean or not ending.reported:
            self.last_exit = exit_of(self.postmaster.pid, self._exit_status, clean=clean)
            self._recorder.log("postgres.exited", **self.last_exit)
            self._tell({"event": "exited", **self.last_exit})
        ending.reported = True
        if clean:
            self.postmaster = self._exit_status = self.ending = None
            self._held.hold(None)
            self.watchdog.hold(None)

    def _report_fence(self, how: str, took_s: float) -> None:
        assert self.last_fence is not None, "a fence in progress is recorded"
        self.last_fence = {**self.last_fence, "how": how, "took_s": took_s}
        self._recorder.fence(self.last_fence)
        self._recorder.log("fence.done", **self.last_fence)
        self._tell({"event": "fenced", **self.last_fence})

    def _alive(self) -> bool:
        return self.postmaster is not None and self._exit_status is None

    def _signal(self, number: signal.Signals) -> bool:
        """Signal the postmaster unless it was reaped, because its pid may have been reused since."""
        return self.postmaster is not None and self._exit_status is None and send(self.postmaster.pid, number)


def exit_of(pid: int, status: int, *, clean: bool) -> Fields:
    """Convert a wait status to the fields of an exit event."""
    code = os.waitstatus_to_exitcode(status)
    return {
        "pid": pid,
        "code": code if code >= 0 else None,
        "signal": -code if code < 0 else None,
        "clean": clean,
    }


def recorded_postmaster(data_dir: str) -> int | None:
    """Return the running postmaster that postmaster.pid names; None if the file is absent or stale."""
    try:
        with open(os.path.join(data_dir, "postmaster.pid"), "rb") as file:
            # A server in single-user mode records its pid negated.
            pid = abs(int(file.readline()))
    except (OSError, ValueError):
        return None
    process = look_at(pid)
    # A suspended one was left by a guard that died during a fence. It needs cleaning and does not count as running.
    return pid if process is not None and process.state not in "TZX" and works_in(pid, data_dir) else None
