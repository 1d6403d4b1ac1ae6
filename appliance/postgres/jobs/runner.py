"""Run a long job as a child process in its own session. The node polls it and can kill all of its processes.

The node never blocks on a job. A job that is killed at any point leaves the data directory unchanged, complete, or
marked as unusable. A job with a label outlives the node process, and the next one adopts it (decision 0069).
"""

import json
import os
import signal
import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path
from threading import Thread
from typing import Self

import appliance
from appliance.background import poll_until
from appliance.cluster.causes import Failure
from appliance.frozen import frozen, replace
from appliance.postgres.jobs import permission
from appliance.postgres.jobs.progress import ByteCount, ProgressRecord, cause_file, note_file, read_told
from appliance.postgres.jobs.specs import Spec, encode, kind_of
from appliance.postgres.util.files import read_text, write_unsynced
from appliance.postgres.util.process_io import children
from appliance.postgres.util.subprocesses import environment

SPEC_FILE = "spec.json"
TOLD_FILE = "told.json"
LOG_FILE = "output.log"
_RECORD_FILE = "process.json"
_MARK = "APPLIANCE_JOB"
"""Environment variable of all of a job's processes. It identifies leftovers regardless of their process IDs."""
_KILL_LIMIT_S = 5.0


@frozen
class JobStatus:
    kind: str
    running: bool
    ok: bool | None
    """None while the job runs."""
    phase: str
    done_bytes: int | None
    total_bytes: int | None
    seconds: float
    """Time from the start until now, or until the exit was first observed."""
    error: str | None
    needs_clone: bool
    """A rewind failed, and another attempt cannot succeed."""
    source_away: bool
    """The job failed because its source did not respond, which implies nothing about this directory."""
    note: str = ""
    """What the job kept, or could not verify."""
    earlier_s: float = 0.0
    """The part of `seconds` before `done_bytes` began to count."""
    cause: Failure | None = None
    asks: bool = False
    """It waits for the permission to give up the data directory."""


@frozen
class _Adopted:
    """The process of a job that an earlier node process started. Its exit code is unknown."""

    pid: int
    start_ticks: int | None

    def poll(self) -> int | None:
        return None if self.start_ticks is not None and start_ticks(self.pid) == self.start_ticks else 0


class Job:
    """A child process; only one at a time may use a job directory. Used only by the thread that started it."""

    def __init__(self, kind: str, directory: Path, process: subprocess.Popen[bytes] | _Adopted) -> None:
        self.kind, self.pid = kind, process.pid
        self.label: tuple[object, ...] = ()
        self._directory = directory
        self._process = process
        self._exit_descriptor = None if isinstance(process, _Adopted) else _watch_exit(process)
        self._began_s = time.monotonic()
        self._ended_s: float | None = None
        self._count = ByteCount()

    @classmethod
    def start(cls, spec: Spec, directory: Path) -> Self:
        """Start a job. Its own `directory` belongs with the node's state, outside the data directory."""
        return cls.launch(kind_of(spec), "appliance.postgres.task", encode(spec), directory)

    @classmethod
    def launch(cls, kind: str, module: str, spec: str, directory: Path) -> Self:
        """Start a job that `module` performs. It finds the text `spec` in SPEC_FILE."""
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        cls.kill_leftovers(directory)
        (directory / TOLD_FILE).unlink(missing_ok=True)
        note_file(directory / TOLD_FILE).unlink(missing_ok=True)
        cause_file(directory / TOLD_FILE).unlink(missing_ok=True)
        permission.withdraw_question(directory)
        write_unsynced(directory / SPEC_FILE, spec)
        packages = str(Path(appliance.__file__).parents[1])  # the node may run from a checkout
        with (directory / LOG_FILE).open("wb") as log:
            process = subprocess.Popen(
                [sys.executable, "-P", "-m", module, str(directory)],
                stdin=subprocess.DEVNULL, stdout=log, stderr=log, cwd=directory, start_new_session=True,
                env=environment({_MARK: str(directory), "PYTHONPATH": packages}),
            )  # fmt: skip
        return cls(kind, directory, process)

    def make_adoptable(self, *label: object) -> None:
        """Record the job for the next node process. The label's JSON scalars tell that process what the job is for."""
        self.label = label
        process = {"boot": _boot_id(), "pid": self.pid, "start_ticks": start_ticks(self.pid)}
        record = {"kind": self.kind, "label": label, "began_s": self._began_s, **process}
        with suppress(OSError):  # the job then starts again after a restart
            write_unsynced(self._directory / _RECORD_FILE, json.dumps(record))

    @classmethod
    def adopt(cls, directory: Path) -> Self | None:
        """Return the recorded job if it still runs or has left a result. Kill every other job of this directory."""
        with suppress(OSError, ValueError, LookupError, TypeError):
            record = json.loads((directory / _RECORD_FILE).read_bytes())
            process = _Adopted(record["pid"], record["start_ticks"])
            runs = process.poll() is None
            if record["boot"] == _boot_id() and (runs or read_told(directory / TOLD_FILE).ended):
                job = cls(record["kind"], directory, process)
                job.label, job._began_s = tuple(record["label"]), float(record["began_s"])
                return job
        cls.kill_leftovers(directory)
        return None

    def forget(self) -> None:
        """Call this once the result is processed, so that no later node process finds it again."""
        _remove_record(self._directory)

    def poll(self) -> JobStatus:
        code = self._process.poll()
        record = read_told(self._directory / TOLD_FILE)
        if code is None:
            return self._seen(record, ok=None, error=None)
        self._release()
        if record.ended:
            return self._seen(record, ok=not record.error, error=record.error or None)
        if code < 0:
            record = replace(record, cause=Failure.KILLED)
        ended = f"signal {-code}" if code < 0 else f"exit code {code}" if code else "no result"
        return self._seen(
            record, ok=False, error=f"terminated with {ended} in phase {record.phase!r}{self._last_output()}"
        )

    def kill(self) -> None:
        """Kill all of the job's processes and wait for them. Give up after a timeout if one hangs in the kernel."""
        if self._process.poll() is None:
            self.kill_leftovers(self._directory)
            poll_until(lambda: self._process.poll() is not None, _KILL_LIMIT_S, 0.002)
        self.forget()
        self._release()

    def processes(self) -> list[int]:
        """List the job's processes. A server that pg_ctl has detached is found by its environment."""
        mark = f"{_MARK}={self._directory}".encode()
        return [each for pid in _processes() if _is_marked(pid, mark) for each in (pid, *children(pid))]

    def owns(self, pid: int) -> bool:
        """Return whether a process belongs to this running job, or has ended since the caller saw it."""
        try:
            return self._process.poll() is None and os.getsid(pid) == self.pid
        except ProcessLookupError:
            return True

    def fileno(self) -> int | None:
        """Return a descriptor that is readable once the job has exited.

        None if the exit was already observed, or if it can be detected only by calling `poll`.
        """
        return self._exit_descriptor

    @staticmethod
    def kill_leftovers(directory: Path) -> int:
        """Kill the job processes of this directory, including those of an earlier node process. Return their number."""
        _remove_record(directory)
        mark = f"{_MARK}={directory}".encode()
        killed = set[int]()
        until_s = time.monotonic() + _KILL_LIMIT_S
        # Repeat until none is left: a process may fork while the list is read.
        while left := {pid for pid in _processes() if _is_marked(pid, mark)}:
            left |= {child for pid in left for child in children(pid)}  # a process title overwrites the mark
            # Suspend them all first: a parent that sees its child die would start to remove files.
            _signal_all(left, signal.SIGSTOP)
            _signal_all(left, signal.SIGKILL)
            killed |= left
            if time.monotonic() > until_s:  # in uninterruptible disk I/O: it will die before it writes again
                break
            time.sleep(0.005)
        return len(killed)

    def _seen(self, record: ProgressRecord, *, ok: bool | None, error: str | None) -> JobStatus:
        seconds = (self._ended_s or time.monotonic()) - self._began_s
        return JobStatus(
            kind=self.kind,
            running=ok is None,
            ok=ok,
            phase=record.phase,
            done_bytes=record.done_bytes,
            total_bytes=record.total_bytes,
            seconds=seconds,
            error=error,
            needs_clone=record.needs_clone,
            source_away=record.source_away,
            note=record.note,
            cause=record.cause,
            asks=ok is None and permission.is_asking(self._directory),
            earlier_s=self._count.began_s(record.done_bytes, seconds),
        )

    def _last_output(self) -> str:
        written = (self._directory / LOG_FILE).read_text(errors="replace").split("\n")
        last = [line for line in written if line.strip()][-1:]
        return f": {last[0].strip()}" if last else ""

    def _release(self) -> None:
        if self._ended_s is None:
            self._ended_s = time.monotonic()
        if self._exit_descriptor is not None:
            os.close(self._exit_descriptor)
            self._exit_descriptor = None


def job_mark(directory: Path) -> dict[str, str]:
    """Return the environment that makes a process a leftover of this job directory."""
    return {_MARK: str(directory)}


def _remove_record(directory: Path) -> None:
    with suppress(OSError):
        (directory / _RECORD_FILE).unlink()


def _boot_id() -> str | None:
    return read_text(Path("/proc/sys/kernel/random/boot_id"))


def start_ticks(pid: int) -> int | None:
    """Return a process's start time, which tells it from a later one with the same ID; None if it has ended."""
    try:
        fields = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()
    except (FileNotFoundError, ProcessLookupError):
        return None
    return int(fields[19]) if fields and fields[0] not in b"ZX" else None


def _watch_exit(process: subprocess.Popen[bytes]) -> int | None:
    """Return a descriptor that becomes readable when the process has ended; None if descriptors or threads ran out.

    A pidfd would need no thread, but some Python builds, kernels before 5.3 and some seccomp filters lack it.
    """
    try:
        readable, writable = os.pipe()
    except OSError:
        return None

    def wait() -> None:
        process.wait()
        os.close(writable)

    try:
        Thread(target=wait, name="job", daemon=True).start()
    except RuntimeError:
        os.close(readable)
        os.close(writable)
        return None
    return readable


def _signal_all(pids: set[int], number: signal.Signals) -> None:
    for pid in pids:
        with suppress(ProcessLookupError, PermissionError):
            os.kill(pid, number)


def _processes() -> list[int]:
    return [int(name) for name in os.listdir("/proc") if name.isdecimal() and int(name) != os.getpid()]


def _is_marked(pid: int, mark: bytes) -> bool:
    try:
        with open(f"/proc/{pid}/environ", "rb", buffering=0) as file:
            return mark in file.read().split(b"\0")
    except OSError:  # gone, or another user's
        return False
