"""R32: which keys the Raft port accepts."""

import pytest

from appliance.cluster.access.commands import BindKey
from appliance.cluster.access.values import MemberKey
from appliance.cluster.commands import RemoveMember
from appliance.node.runtime.rpc import AnnounceKey
from appliance.node.tls import peer_keys
from appliance.node.tls.identity import FILE, Identity
from appliance.node.tls.peer_keys import CATCH_UP_S, WITHOUT_LEADER_S, KeyRefusedError, PeerKeys
from raft import PeerKey, View
from tests.unit.cluster.backups import after
from tests.unit.cluster.building import state


class Port:
    """The node pg1, which has bound pg2 to the key k1."""

    def __init__(self, monkeypatch, directory):
        self.now_s, self.contact_s, self.leader, self.identity = 100.0, 100.0, "pg3", Identity(directory)
        self.state = after(state(), BindKey("pg2", MemberKey("k1", self.identity.public), ""))
        monkeypatch.setattr(peer_keys, "boottime_s", lambda: self.now_s)
        self.keys = PeerKeys("shop", lambda: View(self.state, 9, 1, self.leader, False, None, self.contact_s))

    def accepts(self, key, name="pg2", *, log=True, member=True, established=False):
        return not self.keys.problem(PeerKey(name, key, log, member, established))

    def announce(self, key, identity=None, signed=None):
        self.keys.announce("pg2", AnnounceKey(key, (identity or self.identity).sign(*(signed or ("shop", "pg2", key)))))


@pytest.fixture
def port(monkeypatch, tmp_path):
    return Port(monkeypatch, tmp_path)


@pytest.mark.gate("R32")
def test_a_node_with_a_leader_accepts_only_the_bound_key(port):
    assert [port.accepts("k1"), port.accepts("k2"), port.accepts("k2", "pg9", member=False)] == [True, False, False]
    port.leader = "pg2"
    assert not port.accepts("k2")


def test_a_member_without_a_binding_is_accepted(port):
    assert port.accepts("any", "pg3", log=False)


def test_an_announced_key_counts_until_the_host_is_replaced(port):
    port.announce("k2")
    assert port.accepts("k2", log=False)
    port.state = after(port.state, BindKey("pg2", MemberKey("k3"), "", replaces_host=True))
    assert not port.accepts("k2")
    assert not port.accepts("k1", established=True)


def test_only_the_bound_identity_announces_a_key(port, tmp_path):
    (tmp_path / "other").mkdir()
    forged = [
        {"identity": Identity(tmp_path / "other")},
        {"signed": ("shop", "pg2", "k9")},
        {"signed": ("x", "pg2", "k2")},
    ]
    for how in forged:
        with pytest.raises(KeyRefusedError, match="members add pg2"):
            port.announce("k2", **how)
    with pytest.raises(KeyRefusedError):
        port.keys.announce("pg2", AnnounceKey("k2", "not hexadecimal"))
    assert not port.accepts("k2")


def test_a_new_key_ends_no_connection_of_its_own_host(port):
    port.state = after(port.state, BindKey("pg2", MemberKey("k2", port.identity.public), ""))
    assert [port.accepts("k1", established=True), port.accepts("k1")] == [True, False]


def test_a_removed_member_is_heard_until_it_has_left_raft(port):
    port.state = after(port.state, RemoveMember("pg2"))
    assert [port.accepts("k1"), port.accepts("k2")] == [True, False]
    port.now_s += 60
    assert not port.accepts("k1", member=False)


def test_a_node_without_a_leader_takes_only_the_log_from_an_unknown_key(port):
    port.now_s += WITHOUT_LEADER_S + 0.1
    assert [port.accepts("k2"), port.accepts("k2", log=False)] == [True, False]
    port.now_s = port.contact_s = port.now_s + CATCH_UP_S + 0.1
    assert not port.accepts("k2", established=True)
    port.leader = "pg2"
    assert [port.accepts("k2"), port.accepts("k3")] == [True, False]


def test_the_identity_survives_a_restart_and_a_damaged_file_is_replaced(tmp_path):
    first = Identity(tmp_path).public
    assert (Identity(tmp_path).public, (tmp_path / FILE).stat().st_mode & 0o777) == (first, 0o600)
    (tmp_path / FILE).write_bytes(b"\xff\0")
    assert Identity(tmp_path).public != first
