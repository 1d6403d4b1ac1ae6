"""Three real Raft replicas, whose fsync waits where a test stalls it."""

import os
import threading
import time
from pathlib import Path

import pytest

from appliance.cluster.codec import encode_command
from appliance.cluster.commands import Depose, NoteTold
from appliance.node import probe
from appliance.node.runtime.checked_replica import CheckedReplica
from appliance.node.runtime.rpc import decode
from appliance.node.runtime.state_machine import ClusterMachine
from raft import Applied, Refused, Replica, ReplicaConfig, Unknown
from tests.harness.places import free_ports
from tests.unit.cluster.building import state

NAMES = ("pg1", "pg2", "pg3")
PATIENT = {"election_min_s": 1.5, "election_max_s": 2.5}
"""The replicas share a process, so one pause of it must not cost the Raft leader its role."""
NOTE = encode_command(NoteTold(0))


class Serving(ClusterMachine):
    def initial(self):
        return state()


class Group:
    def __init__(self, directory):
        self.directory = directory
        self.replicas = {}
        self.stalled = set()
        self.delay_s = 0.0
        self._resumed = threading.Event()
        self._fdatasync = os.fdatasync

    def fdatasync(self, descriptor):
        path = Path(os.readlink(f"/proc/self/fd/{descriptor}"))
        if path.parent.name in self.stalled:
            self._resumed.wait(30)
        if path.name == probe.FILE_NAME:
            time.sleep(self.delay_s)
        self._fdatasync(descriptor)

    def stall(self, *names):
        self.stalled = set(names)

    def resume(self):
        self._resumed.set()

    def start(self, old=()):
        members = {name: f"127.0.0.1:{port}" for name, port in zip(NAMES, free_ports(3), strict=True)}
        for name in NAMES:
            config = ReplicaConfig("c", name, self.directory / name, members[name], members, **PATIENT)
            kind = Replica if name in old else CheckedReplica
            self.replicas[name] = kind(config, Serving(), on_event=id, on_request=lambda _, payload: decode(payload))
            self.replicas[name].start()
        return self.leader()

    def leader(self):
        until_s = time.monotonic() + 20
        while time.monotonic() < until_s:
            for name, replica in self.replicas.items():
                is_connected = all(peer.connected for peer in replica.status().peers)
                is_known = all(each.view().leader == name and each.view().index for each in self.replicas.values())
                if is_connected and is_known and isinstance(replica.barrier(1).result(), Applied):
                    return name
            time.sleep(0.05)
        raise AssertionError("no Raft leader")


@pytest.fixture
def group(tmp_path, monkeypatch):
    group = Group(tmp_path)
    monkeypatch.setattr(os, "fdatasync", group.fdatasync)
    yield group
    group.resume()
    for replica in group.replicas.values():
        replica.stop()


def others(name):
    return [other for other in NAMES if other != name]


@pytest.mark.parametrize("stalled", ["all", "the followers"])
def test_a_stalled_majority_gets_no_entry_and_still_confirms_leases(group, stalled):
    name = group.start()
    leader = group.replicas[name]
    before = leader.status().last_index
    group.stall(*(NAMES if stalled == "all" else others(name)))

    proposals = [replica.propose(NOTE, f"from-{each}", 0.8) for each, replica in group.replicas.items()]

    for proposal in proposals:
        assert isinstance(proposal.result(), Refused)
        assert proposal.result().index is None
        assert "fsync is stalled on" in proposal.result().reason
    assert isinstance(leader.barrier(5).result(), Applied)
    assert leader.status().last_index == before


def test_one_entry_on_stalled_disks_would_stop_the_confirmations(group):
    leader = group.replicas[group.start(old=NAMES)]
    group.stall(*NAMES)

    assert isinstance(leader.propose(NOTE, "note", 0.3).result(), Unknown)
    assert not isinstance(leader.barrier(0.3).result(), Applied)


def test_proposals_follow_in_order_when_the_stall_ends_and_its_length_is_known(group):
    leader = group.replicas[group.start()]
    group.stall(*NAMES)
    proposals = [leader.propose(NOTE, f"note-{number}", 20) for number in range(3)]
    time.sleep(0.5)
    assert not any(proposal.done() for proposal in proposals)

    group.resume()

    indexes = [proposal.result().index for proposal in proposals]
    assert indexes == list(range(indexes[0], indexes[0] + 3))
    assert leader.take_longest_sync_s() >= 0.2


@pytest.mark.parametrize("fault", ["one stalled follower", "one stopped follower", "slow disks", "broken test file"])
def test_a_majority_that_can_write_is_enough(group, fault):
    name = group.start()
    if fault == "one stalled follower":
        group.stall(others(name)[0])
    elif fault == "one stopped follower":
        group.replicas[others(name)[0]].stop()
    elif fault == "slow disks":
        group.delay_s = 0.4
    else:
        for each in NAMES:
            (group.directory / each / probe.FILE_NAME).mkdir()

    assert group.replicas[name].propose(NOTE, "note", 10).result().index is not None


@pytest.mark.parametrize("sync_s", [0.06, 0.09, 0.12, 0.2])
def test_slow_disks_pass_the_test_while_a_frozen_voter_prolongs_each_round(group, sync_s):
    name = group.start()
    thawed = threading.Event()
    group.replicas[others(name)[0]]._disk_test.answer = lambda: thawed.wait(30) and b""
    group.delay_s = sync_s
    try:
        assert group.replicas[name].propose(NOTE, "note", 2).result().index is not None
    finally:
        thawed.set()


def test_a_raft_leader_whose_own_disk_hangs_is_still_replaced(group):
    name = group.start()
    group.stall(name)

    assert isinstance(group.replicas[name].propose(NOTE, "note", 1).result(), Unknown)

    until_s = time.monotonic() + 20
    while not any(group.replicas[each].view().is_leader for each in others(name)):
        assert time.monotonic() < until_s
        time.sleep(0.05)


def test_peers_of_an_older_release_count_as_able_to_write(group):
    group.start(old=("pg2", "pg3"))

    assert group.replicas["pg1"].propose(NOTE, "note", 10).result().index is not None


def test_the_end_of_an_epoch_waits_for_no_test(group):
    leader = group.replicas[group.start()]
    group.delay_s = 5.0

    outcome = leader.propose(encode_command(Depose(state().appointment.epoch, "silent")), "depose", 3).result()

    assert isinstance(outcome, Applied)
    assert leader.propose(NOTE, "note", 3).result().index is not None, "nor does anything without a lease"
