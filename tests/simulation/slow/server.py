"""A simulated PostgreSQL whose work takes as long as a large database's, and whose processes can hang."""

from collections import Counter
from dataclasses import dataclass
from math import inf

from appliance.postgres.util.process_io import ProcessIo
from tests.simulation.cluster import server as core

TICK_S = 0.25
BYTES_PER_S = 400 << 20
PROCESSES = ("startup", "checkpointer", "archiver")


@dataclass(frozen=True)
class Size:
    """How long each kind of work takes."""

    checkpoint_s: float = 0.001
    """with all buffers dirty; also for restartpoints and shutdowns"""
    dirtying: float = 0.25
    """the seconds of checkpoint that accumulate per second"""
    recovery_s: float = 0.001
    promotion_s: float = 0.001
    rewind_s: float = 0.001
    clone_s: float = 0.001


@dataclass(eq=False)
class Task:
    name: str
    left_s: float
    then: object
    stalled_s: float = 0.0


class Server(core.Server):
    def begin(self):
        self.tasks, self.worked_s, self.hung = {}, Counter(), set()
        self.clean_s = self.world.now_s
        """when the last checkpoint began"""
        self._reload_pending = self._requested = False
        self._recovers = not self.directory.shut_down
        super().begin()
        self.ready_s = inf

    @property
    def dirty_s(self):
        size = self.host.size
        return min(size.checkpoint_s, (self.world.now_s - self.clean_s) * size.dirtying)

    @property
    def replay_waits(self):
        return super().replay_waits and not (self.promoting and self.standby)

    def used_by_startup(self):
        if self.standby and "startup" in self.hung:
            return (self.pid,)
        return super().used_by_startup()

    def processes(self):
        replays = self.standby and not self.stopping
        return [name for name in PROCESSES if name != "startup" or replays or name in self.tasks]

    def title(self, process):
        return f"postgres: {process} "

    def process_io(self, process):
        task = self.tasks.get(process)
        works = task is not None and process not in self.hung
        begins_recovery = process == "startup" and self._recovers  # it does not wait for WAL before that
        waits_in = "ep_poll" if task is None and not begins_recovery else ""
        return ProcessIo(0, int(self.worked_s[process] * BYTES_PER_S), "D" if works else "S", 0, waits_in, 0)

    def _work(self, process, name, seconds, then):
        if name in self.host.hangs:
            self.host.hangs.remove(name)
            self.hung.add(process)
            self.world.checks.disturbed()
        if seconds > 1 or process in self.hung:
            self.world.tell(self.host.name, f"{name} {'hangs' if process in self.hung else f'takes {seconds:.0f} s'}")
        self.tasks[process] = task = Task(name, seconds, then)
        self._later(min(TICK_S, seconds), self._advance, process, task)

    def _advance(self, process, task):
        if self.tasks.get(process) is not task:
            return
        if process in self.hung or self.host.disk_stands_until_s > self.world.now_s:
            task.stalled_s += TICK_S
            self.world.checks.stalls(self, task)
            self._later(TICK_S, self._advance, process, task)
            return
        self.worked_s[process] += min(TICK_S, task.left_s)
        task.left_s, task.stalled_s = task.left_s - TICK_S, 0.0
        if process == "startup":
            self.replayed_s = self.world.now_s
        if task.left_s > 0:
            self._later(min(TICK_S, task.left_s), self._advance, process, task)
        else:
            del self.tasks[process]
            task.then()

    def _become_ready(self):
        if self.stopping:
            return
        if self._recovers:
            self._work("startup", "recovery", self.host.size.recovery_s, self._recovered)
        else:
            super()._become_ready()

    def _recovered(self):
        self._recovers = False
        self._become_ready()

    def _replay_record(self):
        self.worked_s["startup"] += self.host.replay_record_s
        super()._replay_record()

    def _promote(self):
        if self._recovers:
            self._later(TICK_S, self._promote)
        else:
            super()._promote()

    def _write_history(self):
        self._work("startup", "promotion", self.host.size.promotion_s, super()._write_history)

    def _reload_checkpointer(self):
        """An immediate checkpoint processes no reload (CheckpointWriteDelay)."""
        self._reload_pending = "checkpointer" in self.tasks
        if not self._reload_pending:
            super()._reload_checkpointer()

    def checkpoint(self):
        self._must_answer()
        self._requested = self.checkpoint_running = True
        self._serve_request()
        return True

    def _serve_request(self):
        if self._requested and not self.stopping and "checkpointer" not in self.tasks:
            seconds, self.clean_s, self._requested = self.dirty_s, self.world.now_s, False
            timeline = self.wal.timeline
            self.world.checks.checkpoints(self, seconds)
            self._work("checkpointer", "checkpoint", seconds, lambda: self._checkpointed(timeline))

    def _checkpointed(self, timeline):
        if timeline == self.wal.timeline:
            self.directory.checkpoint()
        self.checkpoint_running = self._requested
        if self._reload_pending:
            self._reload_checkpointer()
        self._serve_request()
        self.world.woken(self.host)

    def stop_fast(self):
        if self.stopping:
            return
        self.stopping = True
        self._end_sessions()
        self._end_receiver()
        if "startup" not in self.hung:
            self.tasks.pop("startup", None)
        self._later(0.02, self._write_buffers, self.dirty_s)

    def _write_buffers(self, seconds):
        """The shutdown checkpoint follows the one that is running."""
        if self.tasks:
            self._later(TICK_S, self._write_buffers, seconds)
        elif self._recovers:
            self.end()
        else:
            self._work("checkpointer", "shutdown", seconds, self._send_last_record)

    def _send_last_record(self):
        self._shut_down(self.world.now_s + core.LINK_LIMIT_S, None)

    def end(self, *, clean=False):
        """A primary's postmaster outlives its shutdown checkpoint until the archiver has exited."""
        if clean and not self.standby:
            self.directory.shut_down = True
            self._work("archiver", "archiving", 0.001, self.end)
        else:
            super().end(clean=clean or self.directory.shut_down)

    def stop_now(self, longest_s):
        self.world.checks.killed(self, self.host.node.loop.decisions.last[0])
        super().stop_now(longest_s)
