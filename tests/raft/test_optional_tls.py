"""Enabling TLS one member at a time, with real replicas."""

import socket
import threading
from contextlib import closing, suppress
from dataclasses import replace

import pytest

from raft import Applied
from tests.harness.certificates import YEAR, Certificates, now
from tests.harness.transports import Recorder, Stranger, pump
from tests.raft.conftest import Cluster, eventually

OFF, OPTIONAL, REQUIRED = "off", "optional", "required"


class Mixed(Cluster):
    """Replicas that each have their own TLS mode."""

    def __init__(self, directory):
        super().__init__(directory)
        self.issuer = Certificates(directory / "certificates")
        self.modes = {}

    def run(self, name, mode, **certificate):
        if name in self.running:
            self.stop(name)
        tls = None if mode == OFF else replace(self.issuer.member(name, **certificate), required=mode == REQUIRED)
        self.modes[name] = mode
        self.running[name] = self.replica(name, tls=tls)
        self.running[name].start()

    def peer(self, name, other):
        return next(peer for peer in self.running[name].status().peers if peer.name == other)

    def expect_working(self, command):
        """Assert that all replicas commit and answer requests, with TLS exactly between those that have it."""
        self.leader()
        for name, replica in self.running.items():
            assert isinstance(self.propose(name, f"{command} on {name}".encode()), Applied)
            assert replica.status().accepts_unencrypted is (self.modes[name] != REQUIRED)
            for other in self.running.keys() - {name}:
                assert self.peer(name, other).encrypted is (OFF not in {self.modes[name], self.modes[other]})
                eventually(lambda r=replica, o=other: r.request(o, b"?", 2).exception() is None)
        eventually(lambda: all(state == self.states()[0] for state in self.states()))


@pytest.fixture
def group(tmp_path):
    group = Mixed(tmp_path)
    yield group
    group.stop()


def test_tls_is_enabled_and_disabled_member_by_member(group):
    for name in group.members:
        group.run(name, OFF)
    group.expect_working("first")
    for round_, mode in enumerate((OPTIONAL, REQUIRED, OPTIONAL, OFF)):
        for name in group.members:
            group.run(name, mode)
            group.expect_working(f"round {round_} after {name}")


def test_a_member_that_requires_tls_does_not_fall_back(group):
    group.run("n1", REQUIRED)
    group.run("n2", OFF)

    eventually(lambda: "check whether TLS is enabled on it" in group.peer("n1", "n2").problem)
    eventually(lambda: group.running["n1"].status().refusals["tls"] > 0)
    assert (group.peer("n1", "n2").encrypted, group.peer("n2", "n1").encrypted) == (None, None)


@pytest.mark.parametrize("flaw", ["expired", "foreign"])
def test_a_rejected_certificate_causes_no_fallback(group, flaw):
    flawed = {"issued": now() - 2 * YEAR} if flaw == "expired" else {"authority": group.issuer.new_authority()}
    group.run("n1", OPTIONAL)
    group.run("n2", OPTIONAL, **flawed)

    eventually(lambda: group.running["n1"].status().refusals["certificate"] >= 8)  # several attempts of each link
    assert "presented a certificate that was rejected" in group.peer("n1", "n2").problem
    assert not any(group.links())


def test_a_tls_client_still_needs_its_own_certificate(group):
    group.run("n1", OPTIONAL)
    other = group.issuer.member("n3")

    with Stranger(group.members["n1"], trusts=other) as client:
        assert "presented no certificate" in client.hello("n2", "n1")["reason"]
    with Stranger(group.members["n1"], other) as client:
        assert "has the certificate of 'n3'" in client.hello("n2", "n1")["reason"]
    with Stranger(group.members["n1"]) as client:
        assert client.hello("n2", "n1")["type"] == "welcome"


class DroppingProxy(Recorder):
    """Closes TLS connections while `drops` is set, as a port at its connection limit may, and forwards the rest."""

    drops = True

    def accept(self):
        with suppress(OSError):
            while True:
                client, _ = self.listener.accept()
                if client.recv(1, socket.MSG_PEEK) == b"\x16" and self.drops:
                    client.close()
                    continue
                server = socket.create_connection(self.target)
                self.sockets += [client, server]
                for ends in ((client, server), (server, client)):
                    threading.Thread(target=pump, args=(*ends, bytearray()), daemon=True).start()


def test_a_dropped_handshake_does_not_leave_two_members_with_tls_unencrypted(group):
    group.run("n1", OPTIONAL)
    with closing(DroppingProxy(group.members["n1"])) as proxy:
        group.members = group.members | {"n1": proxy.place}
        group.run("n2", OPTIONAL)
        eventually(lambda: "although both nodes have it" in str(group.peer("n2", "n1").refusal))

        proxy.drops = False
        eventually(lambda: group.peer("n2", "n1").connected)
        assert group.peer("n2", "n1").encrypted is True
