"""A request for work that grows lasts while the other side responds, and no longer."""

import _socket
import json
import math
import threading
from concurrent.futures import Future
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from queue import SimpleQueue
from types import SimpleNamespace

import pytest

from appliance.cli.client import api
from appliance.cli.client.target import Endpoint
from appliance.cli.term.exits import Code, CommandError
from appliance.features.adopt.managers import patroni
from appliance.features.integrity.messages import AskPosition
from appliance.features.link import joint
from appliance.features.upgrade.current.rounds import Rounds
from appliance.features.upgrade.rules.messages import KeptMatched, MatchKept
from appliance.node.gateway import NodeGateway
from appliance.node.runtime import cluster_access
from appliance.node.runtime.rpc import AskIndex, decode, encode
from raft import ReplicaError, RequestTimeout


class Peer:
    """Responds to three pings with an error. Then it sends the answer, or falls silent."""

    def __init__(self, answer=None):
        self.answer, self.asked, self.first = answer, [], Future()

    def view(self):
        return SimpleNamespace(state=SimpleNamespace(epoch=1, upgrade=SimpleNamespace(kept="n2")))

    def request(self, _member, payload, _limit_s):
        self.asked.append(decode(payload))
        if len(self.asked) == 1:
            return self.first
        if len(self.asked) == 4 and self.answer:
            self.first.set_result(encode(self.answer))
        ping = Future()
        ping.set_exception(ReplicaError("busy") if len(self.asked) <= 4 else RequestTimeout("silent"))
        return ping


@pytest.fixture(autouse=True)
def short_limits(monkeypatch):
    monkeypatch.setattr(cluster_access, "_PING_S", 0.001)
    monkeypatch.setattr(api, "_PING_S", 0.05)
    monkeypatch.setattr(joint, "_SILENCE_S", 0.02)
    monkeypatch.setattr(patroni, "_STALL_S", 0.05)


def test_a_checkpoint_is_awaited_while_the_member_can_tell_its_position():
    answer = cluster_access.ClusterAccess(peer := Peer()).ask("n2", AskPosition(checkpoint=True), math.inf)
    assert (answer.reason, peer.asked[1:]) == ("silent", [AskPosition()] * 4)


def test_the_kept_member_may_compare_while_it_responds():
    rounds = Rounds(SimpleNamespace(cluster=cluster_access.ClusterAccess(Peer(KeptMatched()))), None, None)
    assert rounds._send(1, MatchKept("shop", ())) == KeptMatched()


def test_a_forwarded_request_ends_when_the_raft_leader_falls_silent():
    with pytest.raises(RequestTimeout):
        NodeGateway._ask(SimpleNamespace(_replica=Peer()), "n2", AskIndex(), 7 * 86400.0)


def test_a_joint_check_ends_when_the_peer_falls_silent():
    ups = iter([True] * 10)
    watcher = SimpleNamespace(member="n2", seen=lambda: SimpleNamespace(up=next(ups, False)))
    assert (joint._await(watcher, "n2", "id", SimpleQueue()).code, list(ups)) == ("link.down", [])


@pytest.fixture
def hung():
    """A server that answers no POST, and a GET only while it has `states` left."""
    states, ended = [], threading.Event()

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            ended.wait()

        def do_GET(self):
            if states:
                self.send_response(200)
                self.end_headers()
                self.wfile.write(json.dumps({"state": states.pop(), "patroni": {}}).encode())

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        yield f"127.0.0.1:{server.server_port}", states
        ended.set()
        server.shutdown()


def test_a_long_change_has_an_unknown_outcome_when_the_node_falls_silent(hung):
    with pytest.raises(CommandError) as caught:
        api.Client((Endpoint(f"http://{hung[0]}"),)).change("/api/v1/upgrade", {}, limit_s=7 * 86400.0)
    assert caught.value.code == Code.UNKNOWN


@pytest.mark.parametrize("local", [False, True])
def test_a_restart_by_patroni_is_awaited_until_it_stands_still(hung, tmp_path, local, monkeypatch):
    monkeypatch.setattr("socket.inet_ntop", _socket.inet_ntop)  # PySyncObj breaks it; `adopt` does not import that
    address, states = hung
    states += ["stopping"] * 12
    restapi = {"listen": address, "connect_address": address if local else "other.invalid:8008"}
    (tmp_path / "patroni.yml").write_text(json.dumps({"restapi": restapi, "postgresql": {"data_dir": str(tmp_path)}}))
    with pytest.raises(CommandError, match="no progress"):
        patroni.Patroni(tmp_path / "patroni.yml")._restart(f"http://{address}")
    assert bool(states) == local, "a local server is judged by its processes"
