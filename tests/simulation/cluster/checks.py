"""What must be true of a whole cluster at all times: told what happened, raises `Violation`."""

import traceback
from dataclasses import dataclass, field

from appliance.cluster.apply import apply
from appliance.cluster.commands import Appoint, FinishBootstrap
from appliance.cluster.config import read_policy
from appliance.ha.election import ranking
from appliance.ha.model.disk import slow_disk, storage
from tests.simulation.cluster.wal import lsn_of
from tests.simulation.raft.checks import Violation

FENCE_LIMIT_S = 1.0
"""From when a guard that stood runs again until it has looked, and ended PostgreSQL."""


@dataclass(frozen=True)
class Appointed:
    """What the agreed state said when a timeline was given away."""

    node: str
    synchronous: bool
    """nothing that was acknowledged may be missing there"""
    floor_lsn: int
    """asynchronous: what is at or below this position may not be missing either (R10)"""


@dataclass
class Checks:
    world: object
    appointed: dict = field(default_factory=dict)
    opened: dict = field(default_factory=dict)
    """timeline to the server that was promoted to it"""
    kept: list = field(default_factory=list)
    """(count, record) of every commit that was acknowledged, or read from a primary, and so has to be there"""
    known: set = field(default_factory=set)
    """the records of those"""
    newest_acknowledged: int = 0
    """highest timeline in which anything was acknowledged"""
    last_acknowledged_s: float = 0.0

    def tried(self, state, command):
        """The replica would turn an exception into a refusal."""
        try:
            return apply(state, command)
        except Exception as error:
            raise Violation(f"{command} raises: {traceback.format_exc()}") from error

    def judge(self, state, command):
        """`apply`, watched: the same answer on every node, so that the first one is noted."""
        applied = self.tried(state, command)
        if applied.refused is None and isinstance(command, Appoint):
            limit = read_policy(state.config.document).maximum_lag_on_failover_bytes
            known = state.last_known.lsn - limit if state.last_known is not None else 0
            appointed = Appointed(command.node, state.synchronous, known)
            if self.appointed.setdefault(command.timeline, appointed) != appointed:
                raise Violation(f"timeline {command.timeline} is assigned twice: {command}")
        elif applied.refused is None and isinstance(command, FinishBootstrap):
            self.appointed[command.position.timeline] = Appointed(command.node, False, 0)
        return applied

    def chosen(self, now, winner):
        """Never one whose disk is fuller, slow or hung, where another one that may win has the same WAL."""
        if now.state.election.target or now.state.running_operation() is not None:
            return
        fitness = {name: disk_fitness(seen.report.storage, now.policy) for name, seen in now.reports.items()}
        for vote in ranking.counted_votes(now):
            if fitness[vote.node] == fitness[winner.node]:
                continue
            self.world.count("elections between unlike disks")
            fitter = fitness[vote.node] > fitness[winner.node]
            mine, theirs = vote.position, winner.position
            may_win = ranking._may_win(now, vote.node)
            if fitter and may_win and mine == theirs and failed(now, vote) <= failed(now, winner):
                raise Violation(f"{winner.node} is to be primary, {vote.node} has the same WAL and a fitter disk")
            if mine > theirs and not fitter:
                self.world.count("passed over for its disk")

    def acknowledged(self, server, commit):
        """R9: what an older primary still acknowledges was there when the newer one was elected."""
        self._leased(server)
        world, timeline = self.world, commit.record.timeline
        world.count("acknowledged")
        newest = max(self.opened, default=min(self.appointed))
        mixed = not world.profile.lease_fences and not self.appointed[newest].synchronous
        if timeline < newest and mixed and self._stood(server.host):
            world.count("acknowledged by one that stood")  # safety.md, what is not promised
            return
        if timeline < newest:
            known = self.opened[newest].wal.records
            if commit.count > len(known) or known[commit.count - 1] is not commit.record:
                self._lost(f"{server.host.name} acknowledges {commit.value} in timeline {timeline}, {newest} is open")
            world.count("acknowledged late")
        if (
            timeline < self.newest_acknowledged
            and not world.profile.clocks_lie
            and not self.appointed[newest].synchronous
        ):
            raise Violation(
                f"{server.host.name} acknowledges {commit.value} in timeline {timeline} after others were in"
                f" {self.newest_acknowledged}"
            )
        self.newest_acknowledged = max(timeline, self.newest_acknowledged)
        self.last_acknowledged_s = world.now_s
        self._keep(commit.count, commit.record)

    def read(self, server):
        """R9a: a primary that answers shows everything that was acknowledged, unless its clock or its disk lies.

        R5a: what was committed before the server became a primary is seen, acknowledged or not, and must not be lost.
        What was not waited for any more by a client who was told so is not counted.
        """
        if server.by_hand:
            return  # the connection gate does not cover a primary that the node did not start
        self._leased(server)
        until_s, profile = server.host.reads_until_s, self.world.profile
        if until_s is not None and server.host.clock() >= until_s:
            self.world.count("reads that wait")
            return
        self.world.count("reads")
        is_promised = profile.lease_fences or not (profile.clocks_lie or server.host.was_reverted)
        if is_promised and (missing := self._missing(server.wal)):
            raise Violation(f"{server.host.name} is read and lacks {len(missing)} acknowledged commits")
        for count, record in enumerate(server.wal.records[: server.recovered], 1):
            if record.value is not None and record not in self.known:
                self.world.count("read before they were acknowledged")
                self._keep(count, record)

    def _leased(self, server):
        """R4: a guard that lives, and has not just stood, ends what it started before the lease is over."""
        world, host, guard = self.world, server.host, server.host.guard
        if guard is None or guard.server is not server or guard.lease_ends_s is None or world.profile.clocks_lie:
            return
        late_s = host.clock() - guard.lease_ends_s
        if late_s > 0 and not self._stood(host):
            raise Violation(f"{host.name} serves {late_s:.2f} s after its lease, and its guard lets it")

    def _stood(self, host):
        """Its guard stood too, has just gone on, and may not have looked yet."""
        return self.world.now_s <= host.guard_stands_until_s + FENCE_LIMIT_S

    def _keep(self, count, record):
        if record not in self.known:
            self.known.add(record)
            self.kept.append((count, record))

    def _lost(self, what):
        newest = self.appointed[max(self.opened)]
        if newest.synchronous or not self.world.profile.clocks_lie:
            raise Violation(what)

    def writable(self, server):
        """R4: where nothing but the lease fences, no other may be writable when one begins to be."""
        world = self.world
        others = [host.server for host in world.hosts.values() if host.server not in (None, server)]
        two = [other.host.name for other in others if other.writable]
        if two and world.profile.lease_fences:
            raise Violation(f"{server.host.name} is writable, and so is {two[0]}")

    def promoted(self, server, timeline):
        """R14, and R7 or R10: what the new primary must have."""
        given, name = self.appointed.get(timeline), server.host.name
        if server.by_hand and (given is None or given.node != name):
            self.world.count("promoted by hand")
            return
        if given is None or given.node != name:
            raise Violation(f"{name} opens timeline {timeline}, which was given to {given}")
        if timeline in self.opened:
            raise Violation(f"{name} opens timeline {timeline} for the second time")
        self.opened[timeline] = server
        self.writable(server)
        self.world.count("promotions")
        if timeline < max(self.opened) and not self.world.profile.lease_fences:
            # R9: it was told to, and stood while others were elected. It need not have what came after, since it gets
            # nothing acknowledged any more: `acknowledged` sees to that.
            self.world.count("opened late")
            return
        self.world.faults.promoted(server.host)
        lost = self._missing(server.wal)
        self.kept = [item for item in self.kept if item not in lost]
        for count, record in lost:
            if given.synchronous:
                raise Violation(f"{name} opens timeline {timeline} without commit {record.value} of {record.timeline}")
            if lsn_of(count) <= given.floor_lsn:
                raise Violation(f"{name} lacks commit {record.value} at {lsn_of(count)}, below {given.floor_lsn}")
            self.world.count("lost asynchronously")

    def streams(self, target, source):
        """R14: whoever takes WAL from a node has a beginning of what that has."""
        mine, theirs = target.wal.records, source.wal.records
        if any(a is not b for a, b in zip(mine, theirs, strict=False)):
            raise Violation(f"{target.host.name} follows {source.host.name} with WAL of another history")

    def finish(self, primary):
        lost = self._missing(primary.wal)
        if lost:
            raise Violation(f"{len(lost)} acknowledged commits are not in {primary.host.name} at the end: {lost[:3]}")

    def _missing(self, wal):
        records = wal.records
        return [it for it in self.kept if it[0] > len(records) or records[it[0] - 1] is not it[1]]

    def missing_on_disk(self, wal):
        return [it for it in self.kept if it[0] > wal.flushed or wal.records[it[0] - 1] is not it[1]]


def disk_fitness(seen, policy):
    """A slow disk loses to a fuller one, unless that has no room."""
    return storage.level(seen, policy) != storage.NO_ROOM, not slow_disk.why_slow(seen), storage.steps(seen, policy)


def failed(now, vote):
    """How often it was appointed and did not open: that counts before its disk."""
    return ranking._never_opened(now.state, vote.node)
