"""A member's new key revokes its old one, but only if the new files work."""

from concurrent.futures import Future
from contextlib import suppress
from types import SimpleNamespace

import pytest

from appliance.cluster.access.keys import KeyStatus, key_status
from appliance.config.tls import TlsSection
from appliance.node.runtime.state_machine import ClusterMachine
from appliance.node.tls.key_binder import KeyBinder
from raft import ReplicaError
from raft.certificates import CertificateError
from tests.harness.certificates import Certificates, copy, write
from tests.unit.cluster.building import state


class Member:
    """pg1 with a bound key, and a replica that applies each proposal at once."""

    def __init__(self, directory):
        self.directory, self.state, self.leader = directory, state(), "pg1"
        self.made = Certificates(directory / "tls", "shop")
        self.files = self.made.member("pg1")
        config = SimpleNamespace(name="pg1", cluster="shop", raft=SimpleNamespace(dir=directory))
        self.binder = KeyBinder(config, TlsSection(ca=self.files.ca, cert=self.files.cert, key=self.files.key), self)
        self.binder.step()
        self.first_key = self.state.access.keys["pg1"].key

    def view(self):
        return self

    def status(self):
        return SimpleNamespace(peers=())

    def propose(self, entry, *_):
        self.state, verdict = ClusterMachine().apply(self.state, entry)
        (done := Future()).set_result(verdict)
        return done

    def issued(self, cluster="shop"):
        return Certificates(self.directory / "new", cluster).member("pg1")

    def status_of_first_key(self):
        with suppress(OSError, CertificateError, ReplicaError):  # as the binder's thread does
            self.binder.step()
        return key_status(self.state, "pg1", self.first_key)


FAULTS = {
    "damaged": lambda member: write(member.files.cert, b"junk"),
    "foreign": lambda member: copy(member.issued("another"), member.files),
    "half replaced": lambda member: write(member.files.cert, member.issued().cert.read_bytes()),
    "absent": lambda member: member.files.key.unlink(),
}


@pytest.mark.parametrize("fault", FAULTS)
def test_unusable_files_revoke_nothing(tmp_path, fault):
    member = Member(tmp_path)
    FAULTS[fault](member)

    assert member.status_of_first_key() is KeyStatus.BOUND


def test_a_new_key_revokes_the_old_one_once_there_is_a_raft_leader(tmp_path):
    member = Member(tmp_path)
    copy(member.issued(), member.files)

    member.leader = None
    assert member.status_of_first_key() is KeyStatus.BOUND
    member.leader = "pg2"
    assert member.status_of_first_key() is KeyStatus.REVOKED
