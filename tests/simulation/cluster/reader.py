"""The readings of a simulated host. The real observer asks for them, and assembles the observation."""

from contextlib import contextmanager
from pathlib import Path
from unittest.mock import patch

from appliance.cluster.values import Position
from appliance.frozen import replace
from appliance.guard.client import Postmaster
from appliance.ha.model.disk.directory_kind import DirectoryKind
from appliance.ha.model.observation import Durability
from appliance.node.instance.convert import instance_seen, postmaster_seen, started_at
from appliance.node.instance.readings import Details, ServerReading, SettingsReading, Upkeep
from appliance.node.instance.watches import latent_faults, replay, starts
from appliance.postgres.config.settings import NOBODY
from appliance.postgres.log.errors import Ending
from tests.simulation.cluster.wal import lsn_of
from tests.simulation.raft.checks import Violation

WAL_READING_S = 1.2
"""How long it takes to find the end of WAL in the files."""


@contextmanager
def lent(clock):
    """Replace /proc and PostgreSQL's log for the real watches of replay and of failed starts."""

    def used_by_startup(_):
        server = clock.host.server
        return server.used_by_startup() if server is not None else None

    with (
        patch.object(replay, "_used_by_startup", used_by_startup),
        patch.object(starts, "ending", lambda *_: Ending("could not create any TCP/IP sockets", in_recovery=False)),
    ):
        yield


class Reader:
    """`instance.reader.Reader` for the simulated directory, server and probe."""

    confirms_locally = False
    reached_lsn = 0

    def __init__(self, world, host, local, pending_actions, probe):
        self.world, self.host = world, host
        self._local, self._pending_actions, self._probe = local, pending_actions, probe
        self.replay, self._starts = replay.ReplayWatch(), starts.StartWatch(Path())
        self._answer = self._wal_needed_s = None
        self._checked_s, self._bad_line = host.clock(), ""
        self._started = {}
        """by pid: the start time of each postmaster that has answered"""

    def server(self, state, guard, limit_s):
        server = self.host.server
        if guard is not None:
            postmaster = guard.postmaster
        else:
            postmaster = server and Postmaster(server.pid, self.host.clock(), None)
        stray_pid = server.pid if server is not None and postmaster is None else 0
        self._answer = server.status() if postmaster is not None and server is not None else None
        if self._answer is not None:
            self._started[postmaster.pid] = started_at(self._answer)
        instance = self._answer and instance_seen(self._answer, state)
        return ServerReading(self.host.directory.seen(stray_pid), postmaster, self._answer, instance)

    def with_wal_files(self, state, seen, silent_s):
        if not seen.in_recovery:
            return seen
        server = self.host.server
        unreplayed = server.replayed < server.wal.flushed
        return replace(
            seen,
            silent_s=silent_s,
            received_whole=server.receiver is None and not seen.upstream and unreplayed,
            histories=frozenset(n for n in server.wal.parents if n > seen.timeline),
        )

    def check_faults(self, instance, now_s):
        """A refused line is found by a periodic check."""
        if instance is None:
            return
        bad_line = self.host.server.bad_line
        if now_s - self._checked_s >= latent_faults.LOOK_AGAIN_S or not bad_line:
            self._checked_s, self._bad_line = now_s, bad_line

    def checkpointer_works(self):
        return False

    def checkpoint_runs(self):
        server = self._local.checkpointed
        return server.alive and server.checkpoint_running

    def checkpoint_error(self):
        server = self._local.checkpointed
        return "server closed the connection unexpectedly" if server.checkpoint_running else server.checkpoint_error

    def storage(self, patience_s, *, foreign):
        return None if foreign else self._probe.poll(patience_s)

    def confirm_start(self, *, answered):
        """No last working settings are kept."""

    def watch_replay(self, now_s):
        self.replay.poll(Path(), now_s)

    def stalled(self, directory):
        """Simulated servers remove no WAL, and the last record of a stalled one is not looked up."""
        return directory

    def checked(self, directory, instance, known_lsn):
        if directory.kind is not DirectoryKind.CLUSTER:
            return directory  # it has no control file
        reverted = known_lsn > self.host.directory.wal.end_lsn
        if reverted and not self.host.was_reverted:
            raise Violation(f"{self.host.name} counts as reverted, but has never lost flushed WAL")
        return replace(directory, reverted=True) if reverted else directory

    def details(self, context, postmaster, new_timeline, *, answered):
        guard, now_s, job, told = context.guard, context.now_s, self._local.job, self._local.told
        refused, self._pending_actions.start_refused = self._pending_actions.start_refused, ""
        return Details(
            postmaster=postmaster and postmaster_seen(postmaster, guard, now_s, self._started.get(postmaster.pid, "")),
            job=job and job.seen(),
            failed_start=self._starts.poll(guard, answered=answered, now_s=now_s, refused=refused),
            switch=self._history(new_timeline),
            told_upstream=told and told.upstream and self.world.address(told.upstream),
            replay_still_s=self.replay.still_s,
        )

    def _history(self, timeline):
        switch, parents = {}, self.host.directory.wal.parents
        while timeline in parents:
            parent, count = parents[timeline]
            switch[timeline], timeline = Position(parent, lsn_of(count)), parent
        return switch

    def with_activity(self, seen, now_s):
        return seen

    def upkeep(self, context, seen):
        answer, durability = self._answer, None
        if answer is not None and not answer.in_recovery:
            names = answer.synchronous_standby_names
            durability = Durability(waits=answer.sync_version > 0 and names not in {"", NOBODY})
        return Upkeep(durability, self._bad_line and "a line in postgresql.auto.conf is invalid")

    @property
    def started_detached(self):
        return self._local.started_detached

    @property
    def told_admits(self):
        return self._local.told and self._local.told.admits

    def wal_end(self, now_s, *, needed):
        if not needed or self._wal_needed_s is None:
            self._wal_needed_s = now_s if needed else None
            return None, ""
        wal = self.host.directory.wal
        if now_s - self._wal_needed_s < WAL_READING_S or not wal.records or wal.flushed < len(wal.records):
            return None, ""
        return Position(wal.timeline, wal.end_lsn), ""

    def with_features(self, context, seen):
        return seen

    def with_rebuild(self, context, seen):
        return seen

    def settings(self, context, seen, answer):
        changed = self._local.differ(context.state, context.notes.pledge, in_recovery=answer.in_recovery)
        return SettingsReading(changed, {}, None)

    def with_diagnostics(self, context, seen):
        return seen
