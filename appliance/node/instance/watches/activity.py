"""Follow PostgreSQL's long work through its processes: checkpoints, shutdowns, recovery and replay."""

import re
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from appliance.ha.agent.stop import BLOCKED_S
from appliance.ha.model.activity import STALL_LIMIT_S, Activity, Session, Work
from appliance.ha.model.observation import InstanceSeen, Observation
from appliance.node.instance.watches.shutdown_senders import ShutdownSenders
from appliance.postgres.util.process_io import ProcessIo, children, descendants, process_io, title
from appliance.postgres.util.process_titles import CLIENT, process_kind, session_name
from appliance.postgres.wal.archive_spool import adopted_workers
from appliance.postgres.wal.segments import last_segment, segment_number

_SAMPLE_S = 0.5
"""Shorter work is not observed, so an ordinary failover reads nothing here."""
_GAP_S = 5.0
"""A longer time between samples, as in a host's suspension, does not count as a stall."""
_OLDEST = 48
"""The auxiliary processes start before the backends."""
_COMMIT_WAITS = re.compile(r" waiting for [0-9A-F]+/[0-9A-F]+ *$")
_TRANSFERS = {"archiver": "archive-push", "startup": "archive-get"}
_SEGMENT = re.compile(r": startup +(?:recovering|waiting for) ([0-9A-F]{24})")


@dataclass
class _Run:
    work: Work
    pid: int
    began_s: float
    sampled_s: float
    total_bytes: int | None
    done_bytes: int = 0
    stalled_s: float = 0.0
    observed: bool = False
    waited_at_s: float | None = None
    """`stalled_s` when the startup process was last seen to wait for WAL"""
    lacks_standby: bool = False
    lsn: int | None = None
    processes: dict[int, ProcessIo] = field(default_factory=dict)
    first: set[int] = field(default_factory=set)
    """those left of the first sample; a rejected connection attempt exits too"""
    clients: tuple[Session, ...] = ()
    clients_stalled_s: float | None = None
    senders: ShutdownSenders = field(default_factory=ShutdownSenders)


class ActivityWatch:
    """Used by the control loop only."""

    def __init__(self, data_dir: Path) -> None:
        self._data_dir = data_dir
        self._run: _Run | None = None
        self.reached_lsn = 0
        """The running server's WAL reaches at least this far."""

    def _work(self, observation: Observation, pid: int) -> Work | None:
        """An earlier node process or an operator may have begun a shutdown."""
        instance = observation.instance
        if observation.postmaster is None:
            return None
        if observation.stopping_s is not None or (instance is None and self._is_stopping(pid)):
            return Work.SHUTDOWN
        if observation.checkpointing and not (instance is not None and instance.detached and not instance.replay_waits):
            return Work.CHECKPOINT
        if instance is None:
            return Work.RECOVERY
        return Work.REPLAY if instance.in_recovery and not instance.replay_waits else None

    def _is_stopping(self, pid: int) -> bool:
        """A killed server's file stays until the next one has replaced it."""
        try:
            words = (self._data_dir / "postmaster.pid").read_bytes().split()
        except OSError:
            return False
        return words[:1] + words[-1:] == [b"%d" % pid, b"stopping"]

    def checkpointer_works(self, postmaster: int) -> bool:
        """After it has marked the directory as shut down, it still recycles WAL files and saves the statistics."""
        if self._run is not None and self._run.stalled_s > BLOCKED_S:
            return False
        found = map(process_io, _workers(Work.CHECKPOINT, postmaster, shut_down=False))
        return any(each is not None and not each.idle for each in found)

    def observe(
        self, observation: Observation, pid: int, now_s: float, dirty_bytes: int | None, segment_bytes: int
    ) -> Activity | None:
        """Without `segment_bytes`, no WAL file is read."""
        run, work, instance = self._run, self._work(observation, pid), observation.instance
        self.reached_lsn = instance.lsn if instance is not None else self.reached_lsn if pid else 0
        if work is None:
            self._run = None
            return None
        replayed = run is not None and work is Work.REPLAY and _replay(run, instance)
        if run is None or (run.work, run.pid) != (work, pid) or replayed:
            total_bytes = dirty_bytes if work in {Work.CHECKPOINT, Work.SHUTDOWN} else None
            run = self._run = _Run(work, pid, now_s, now_s, total_bytes)
            if work is Work.REPLAY and instance is not None:
                run.lsn, run.total_bytes = instance.replayed_lsn, instance.lsn - instance.replayed_lsn or None
        if now_s - run.sampled_s >= _SAMPLE_S:
            titles = _workers(work, pid, shut_down=observation.shut_down_s is not None)
            if work is Work.SHUTDOWN:
                run.clients = _clients(titles)
                run.senders.observe(_walsenders(pid), now_s)
                self.reached_lsn = max(self.reached_lsn, run.senders.sent_lsn)
            senders = _awaited_senders(pid, titles)
            titles, run.lacks_standby = titles | (senders or {}), senders == {}
            before, elapsed_s = run.processes, min(_GAP_S, now_s - run.sampled_s)
            advanced = _sample(run, titles) | (work is Work.RECOVERY and self._recovers(run, titles, segment_bytes))
            run.stalled_s = 0.0 if advanced else run.stalled_s + elapsed_s
            _follow_clients(run, before, elapsed_s)
            if advanced:
                run.waited_at_s = None
            elif _awaits_wal(run, titles):
                run.waited_at_s = run.stalled_s
            run.sampled_s, run.observed = now_s, run.observed or bool(titles)
        if work in {Work.RECOVERY, Work.REPLAY} and not run.observed:
            return None
        busy = any(each.state in "RD" for each in run.processes.values())
        return Activity(
            work=work,
            seconds=round(now_s - run.began_s, 1),
            stalled_s=round(run.stalled_s, 1),
            done_bytes=run.done_bytes,
            total_bytes=run.total_bytes,
            busy=busy,
            awaits_wal=run.waited_at_s is not None and run.stalled_s - run.waited_at_s <= STALL_LIMIT_S,
            lacks_standby=run.lacks_standby,
            clients=run.clients,
            clients_stalled_s=run.clients_stalled_s,
            consumers=run.senders.stuck,
            idle_consumers=run.senders.idle,
            stuck_members=run.senders.stuck_members,
            sent_all=run.senders.sent_all,
        )

    def _recovers(self, run: _Run, titles: dict[int, str], segment_bytes: int) -> bool:
        """Follow the segment that the startup process names in its title."""
        named = next(filter(None, map(_SEGMENT.search, titles.values())), None)
        if named is None or not segment_bytes:
            return False
        number = segment_number(named[1], segment_bytes)
        lsn = number * segment_bytes
        if run.lsn is None or lsn < run.lsn:  # recovery reads the checkpoint first, then goes back to its redo point
            run.lsn, run.done_bytes = lsn, 0
            with suppress(OSError):
                last = last_segment(self._data_dir / "pg_wal", number, segment_bytes)
                run.total_bytes = (last + 1 - number) * segment_bytes
                self.reached_lsn = max(self.reached_lsn, last * segment_bytes)
        before, run.done_bytes = run.done_bytes, max(run.done_bytes, lsn - run.lsn)
        return run.done_bytes > before


def _replay(run: _Run, instance: InstanceSeen | None) -> bool:
    """Follow the replay position, and return whether it has passed the WAL that was there at the start."""
    if run.work is not Work.REPLAY or instance is None or run.lsn is None:
        return False
    if instance.replayed_lsn - run.lsn > run.done_bytes:
        run.done_bytes, run.stalled_s = instance.replayed_lsn - run.lsn, 0.0
    return instance.streaming and run.done_bytes >= (run.total_bytes or 1)


def _awaits_wal(run: _Run, titles: dict[int, str]) -> bool:
    """A kernel without symbols names no wait, and then nothing shows that the process hangs."""
    startup = (each for pid, each in run.processes.items() if ": startup" in titles[pid])
    return any(each.idle or (each.state, each.waits_in) == ("S", "0") for each in startup)


def _workers(work: Work, postmaster: int, *, shut_down: bool) -> dict[int, str]:
    """Return the titles of the processes that this work waits for. Others must not hide that it hangs."""
    titles = {pid: title(pid) for pid in children(postmaster)[:_OLDEST]}
    kinds = {pid: process_kind(text) for pid, text in titles.items()}
    if work is Work.SHUTDOWN:
        wanted = set(kinds.values()) - ({"logger"} if shut_down else {"logger", "archiver", "walsender"})
    elif work is Work.CHECKPOINT:
        wanted = {"checkpointer"}
    else:  # recovery ends with a checkpoint
        wanted = {"startup", "checkpointer"} if work is Work.RECOVERY and "startup" in kinds.values() else {"startup"}
    chosen = {pid: titles[pid] for pid, kind in kinds.items() if kind in wanted}
    commands = {child: kinds[pid] for pid in chosen if kinds[pid] not in {"", CLIENT} for child in descendants(pid)}
    awaited = (name for kind, name in _TRANSFERS.items() if kind in commands.values())
    return chosen | dict.fromkeys(
        (*commands, *(pid for name in awaited for pid in adopted_workers(postmaster, name))), ""
    )


def _awaited_senders(postmaster: int, workers: dict[int, str]) -> dict[int, str] | None:
    """Return the walsenders' titles if one of the workers is a commit that waits for a standby (R5b)."""
    if not any(map(_COMMIT_WAITS.search, workers.values())):
        return None
    return _walsenders(postmaster)


def _walsenders(postmaster: int) -> dict[int, str]:
    return {pid: text for pid in children(postmaster) if process_kind(text := title(pid)) == "walsender"}


def _clients(titles: dict[int, str]) -> tuple[Session, ...]:
    """Return the sessions that outlive a shutdown request. A commit that waits for a standby is meant to (R5b)."""
    sessions = {pid: text for pid, text in titles.items() if process_kind(text) == CLIENT}
    return tuple(Session(pid, session_name(text)) for pid, text in sessions.items() if not _COMMIT_WAITS.search(text))


def _follow_clients(run: _Run, before: dict[int, ProcessIo], elapsed_s: float) -> None:
    """Track the sessions' work separately. From outside, an exit that takes long looks like an endless function."""
    sampled_twice = {session.pid for session in run.clients} & before.keys() & run.processes.keys()
    if any(run.processes[pid].advanced_since(before[pid]) for pid in sampled_twice):
        run.clients_stalled_s = 0.0
    elif run.clients_stalled_s is not None:
        run.clients_stalled_s = round(run.clients_stalled_s + elapsed_s, 1)


def _sample(run: _Run, titles: dict[int, str]) -> bool:
    """Return whether one of the processes has advanced, or has exited in a shutdown."""
    before = run.processes
    run.processes = {pid: found for pid in titles if (found := process_io(pid)) is not None}
    clients = {session.pid for session in run.clients}  # `_follow_clients` has their work
    lasting = {pid: found for pid, found in run.processes.items() if pid in before and pid not in clients}
    if run.work in {Work.CHECKPOINT, Work.SHUTDOWN}:
        writers = (pid for pid in lasting if ": checkpointer" in titles[pid])
        run.done_bytes += sum(lasting[pid].written_bytes - before[pid].written_bytes for pid in writers)
    exited = run.work is Work.SHUTDOWN and bool(run.first - run.processes.keys())
    run.first = (run.first & run.processes.keys()) if before else set(run.processes)
    return exited or any(found.advanced_since(before[pid]) for pid, found in lasting.items())
