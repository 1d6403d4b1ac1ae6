"""An operator who changes members and accepts a loss, through the real join server and request handler."""

from concurrent.futures import Future
from functools import partial
from types import SimpleNamespace
from unittest.mock import patch

from appliance.cluster.access.commands import BindKey
from appliance.cluster.access.values import MemberKey
from appliance.cluster.api_tokens import digest
from appliance.cluster.commands import IssueToken
from appliance.cluster.progress import reached_lsn
from appliance.cluster.records import JoinToken
from appliance.cluster.values import NodeRole
from appliance.ha.leader.operator_request import OperatorRequest
from appliance.ha.model import requests
from appliance.ha.model.observation import Notes
from appliance.node.leader import request_handler
from appliance.node.membership import join_server
from appliance.node.runtime.rpc import Admit, Join, decode, encode
from tests.simulation.cluster.quorum import NOTICED_S
from tests.simulation.raft.virtual_disk import Medium

SECRET = "secret"
STEP_S = 0.05


class JoinServer(join_server.JoinServer):
    def _check_key(self, asked):
        """Simulated keys are plain names, without certificates."""


class Waiting:
    """The replica as a request's thread uses it: simulated time passes while that waits."""

    def __init__(self, replica):
        self._replica = replica
        self.view, self.status = replica.view, replica.status
        for name in ("barrier", "propose", "revise_members", "remove_member"):
            setattr(self, name, partial(self._wait, getattr(replica, name)))

    def _wait(self, call, *arguments):
        future = call(*arguments)
        while not future.done():
            self.sleep(0.01)
        return future

    def sleep(self, seconds):
        world = self._replica.world
        world.schedule.run(world.now_s + seconds)
        world.clock.host = self._replica.host

    def request(self, name, payload, limit_s):
        asked = self._wait(self._replica.request, name, decode(payload), limit_s)
        if asked.exception() is not None:
            return asked
        answered = Future()
        answered.set_result(encode(asked.result()))
        return answered


def _waits_for(state, name):
    """Return whether the election needs this primary, because it may have committed without a standby (R7)."""
    is_alone = any(version.wanted.k == 0 for version in state.sync)
    return state.election is not None and state.appointment.node == name and is_alone


class Operator:
    """Changes one member at a time, as the manual asks, but whether or not the others are up."""

    def __init__(self, world, random):
        self.world, self._random, self._number = world, random, 0
        self._pending = None
        """the host that is to be exchanged, and the key of its successor"""

    def bind_keys(self):
        for host in self.world.hosts.values():
            self.world.until(partial(self._is_bound, host), 30.0, f"the key of {host.name} is not bound")

    def work(self, until_s):
        world = self.world
        while world.now_s < until_s:
            self._wait(self._random.uniform(0.5, 3.0))
            if not self._is_done():
                continue
            member, bystander = self._random.sample(sorted(world.hosts), 2)
            if self._random.random() < 0.5:
                self.lose(bystander, self._random.uniform(2, 3) * NOTICED_S)
            self._random.choice((self.replace, self.replace, self.remove))(member)

    def lose(self, name, seconds):
        world = self.world
        world.tell("fault", f"{name} is off for {seconds:.1f} s")
        world.power_off(world.hosts[name], restart=False)
        world.schedule.after(seconds, world.start, name)
        self._wait(NOTICED_S + 0.5)

    def finish(self):
        end_s = self.world.now_s + 90.0
        while not self._is_done():
            assert self.world.now_s < end_s, f"{self._pending[0].name} cannot be exchanged"
            self._wait(STEP_S)

    def replace(self, name):
        """Join a new host under the member's name. Return the refusal, or an empty string."""
        key = self._next("key")
        refusal = self._join(name, key)
        if not refusal or "unknown" in refusal:
            self._pending = self.world.hosts[name], key
        return refusal

    def remove(self, name):
        world, leader = self.world, self.world.leader()
        if leader is None:
            return
        answer = self._request(leader, "removal", requests.Remove(name, force=True))
        world.tell("operator", f"removal of {name}: {answer.outcome} {answer.code}")
        world.count(f"removal {answer.outcome}")
        if answer.outcome in {"accepted", "unknown"}:
            self._wait(self._random.uniform(0.0, 3.0))
            self._pending = world.hosts[name], self._next("key")

    def fail_over_from_reverted_primary(self):
        """The vote that the election needs counts for nothing (R13b), so only an accepted loss ends it."""
        world, leader = self.world, self.world.leader()
        state = leader and leader.view().state
        reverted = next((host for host in world.hosts.values() if host.was_reverted), None)
        if state is None or reverted is None or not _waits_for(state, reverted.name):
            return
        lacks_wal = reverted.directory.wal.end_lsn < reached_lsn(state, reverted.name, reverted.directory.incarnation)
        if not lacks_wal or state.running_operation() is not None:
            return
        others = (host for host in world.hosts.values() if host is not reverted)
        target = max(others, key=lambda host: (host.directory.wal.timeline, host.directory.wal.flushed))
        failover = requests.Failover(target.name, allow_data_loss=True, cluster=state.name)
        answer = self._request(leader, "failover", failover)
        world.tell("operator", f"failover to {target.name} with an accepted loss: {answer.outcome} {answer.code}")
        world.count(f"failover with an accepted loss {answer.outcome}")

    def _request(self, leader, kind, request):
        world, replica = self.world, Waiting(leader)
        handler = request_handler.RequestHandler(replica, leader.host.node.coordinator.reports)
        asked = OperatorRequest(self._next(kind), "operator", request)
        world.clock.host = leader.host
        with patch.object(request_handler, "time", SimpleNamespace(monotonic=lambda: world.now_s, sleep=replica.sleep)):
            return handler.handle(asked)

    def _join(self, name, key):
        world, leader = self.world, self.world.leader()
        if leader is None:
            return "there is no Raft leader"
        token = JoinToken(self._next("token"), digest(SECRET), name, NodeRole.DATA, world.now_s + 10)
        world.propose(leader, IssueToken(token, world.now_s))
        self._wait(0.5)
        server, address = JoinServer(SimpleNamespace(tls=True), Waiting(leader)), world.hosts[name].addresses[name]
        try:
            with patch.object(join_server, "wall_s", lambda: world.now_s):
                server._use_token(Join(token.id, SECRET, name, address, key))
                server.admit(Admit(token.id, name, address, key))
        except join_server.JoinError as error:
            world.tell("operator", f"join of {name}: {error}")
            world.count("join refused for the quorum" if "quorum.kept" in str(error) else "join failed")
            return str(error)
        world.tell("operator", f"a new host has joined as {name}")
        world.count("joined")
        return ""

    def _is_done(self):
        """Take the next step of the pending exchange, and return whether none is left."""
        leader = self.world.leader()
        if self._pending is None or leader is None:
            return self._pending is None
        host, key = self._pending
        state = leader.view().state
        bound, known = state.access.keys.get(host.name), state.members.get(host.name)
        if known is not None and known.leaving:
            return False
        if bound is not None and bound.key == host.key != key and state.primary == host.name:
            self._pending = None  # the request with the unknown outcome had no effect
        elif bound is None or bound.key != key or host.name not in leader.status().members.names:
            self._join(host.name, key)
        elif host.key != key and _waits_for(state, host.name):
            self._readmit(host, key)
        elif host.key != key:
            self._exchange(host, key, state)
        elif self._is_bound(host) and host.name in leader.status().members.voters and known and known.incarnation:
            self._pending = None
        return self._pending is None

    def _exchange(self, host, key, state):
        """Swap the machine once that destroys no commit and no proof of one (R7)."""
        world = self.world
        others = (other for other in world.hosts.values() if other is not host)
        if state.appointment.node == host.name or any(world.checks.missing_on_disk(o.directory.wal) for o in others):
            return
        world.tell("fault", f"{host.name} is exchanged")
        world.power_off(host, restart=False)
        world.wipe(host)
        host.medium, host.notes, host.fenced_epoch, host.key = Medium(), Notes(), 0, key
        world.start(host.name)

    def _readmit(self, host, key):
        """The old host joins again with its data, and takes the place of its successor."""
        self.world.tell("operator", f"the old host of {host.name} joins again")
        self.world.count("readmitted")
        self.world.power_off(host, restart=False)
        host.key = key
        self.world.start(host.name)

    def _is_bound(self, host):
        """Record the identity of a running host, as its `KeyBinder` does."""
        leader, own = self.world.leader(), MemberKey(host.key, f"identity of {host.key}")
        if leader is None:
            return False
        is_bound = leader.view().state.access.keys.get(host.name) == own
        if not is_bound and host.node is not None:
            self.world.propose(leader, BindKey(host.name, own, ""))
        return is_bound

    def _next(self, what):
        self._number += 1
        return f"{what}-{self._number}"

    def _wait(self, seconds):
        self.world.schedule.run(self.world.now_s + seconds)
