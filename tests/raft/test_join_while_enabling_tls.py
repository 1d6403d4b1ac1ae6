"""Joining a cluster in which only some members have TLS."""

from dataclasses import replace

import pytest

from appliance.cluster.codec import encode_command
from appliance.cluster.commands import RaiseFormat
from appliance.cluster.state import FORMAT
from appliance.cluster.values import NodeRole
from appliance.config.model import NodeConfig
from appliance.config.tls import TlsSection
from appliance.ha.leader.operator_request import InviteRequest
from appliance.node.daemon import replica_tls
from appliance.node.membership import join_client
from appliance.node.membership.join_client import JoinProblem
from appliance.node.membership.join_server import JoinServer
from appliance.node.membership.join_token import decode
from appliance.node.runtime import rpc
from appliance.node.runtime.state_machine import ClusterMachine
from raft import Replica
from tests.harness.certificates import Certificates
from tests.raft.conftest import Cluster


class Joinable(Cluster):
    def __init__(self, directory):
        super().__init__(directory, names=("n1", "n2"))
        self.issuer = Certificates(directory / "certificates", with_key=True)
        self.servers = {}

    def run(self, name, *, tls):
        if name in self.running:
            self.stop(name)
        files = self.issuer.member(name)
        section = {"ca": files.ca, "cert": files.cert, "key": files.key, "required": False} if tls else None
        config = NodeConfig.read({"name": name, "cluster": "c", "members": self.members, "tls": section})
        self.running[name] = replica = Replica(
            self.config(name, tls=replica_tls(config.tls)),
            ClusterMachine(),
            on_event=lambda _: None,
            on_request=lambda _, payload: rpc.encode(self.servers[name].answer(rpc.decode(payload))),
            on_join=lambda peer, question: self.servers[name].join(peer, question),  # noqa: PLW0108  set below
        )
        self.servers[name] = JoinServer(config, replica)
        replica.start()

    def invite(self, on):
        self.leader()
        self.running[on].propose(encode_command(RaiseFormat(FORMAT)), "format", 5.0).result()
        answer = self.servers[on].invite(InviteRequest("i1", "operator", "n3", NodeRole.LEARNER, 60.0), 5.0)
        assert answer.outcome == "accepted", answer
        return decode(answer.message)


@pytest.fixture
def group(tmp_path):
    group = Joinable(tmp_path)
    group.run("n1", tls=True)
    group.run("n2", tls=False)
    yield group
    group.stop()


def test_a_node_with_tls_joins_once_every_member_has_it(group, tmp_path):
    ticket, address = group.invite("n1"), group.unused_place()
    tls = TlsSection(ca=tmp_path / "ca.crt", cert=tmp_path / "n3.crt", key=tmp_path / "n3.key")
    with pytest.raises(JoinProblem, match="TLS is not enabled on n2 yet"):
        join_client.join(ticket, address, tls, (), 10)

    group.run("n2", tls=True)
    group.leader()

    assert join_client.join(ticket, address, tls, (), 10).members["n3"] == address
    assert replica_tls(tls).problem() is None


def test_a_node_without_tls_joins_only_through_a_member_without_tls(group):
    ticket, address = group.invite("n2"), group.unused_place()
    with pytest.raises(JoinProblem, match="n1 uses TLS, but the token was created without it"):
        join_client.join(replace(ticket, members={"n1": ticket.members["n1"]}), address, None, (), 10)

    assert join_client.join(ticket, address, None, (), 10).members["n3"] == address
