"""The way of an operator's request to the raft leader: it finds one, or says that there is none; it never hangs.

And there it keeps nobody waiting.
"""

import time
from concurrent.futures import Future
from pathlib import Path
from types import SimpleNamespace

import pytest

from appliance.ha.leader.operator_request import OperatorAnswer, OperatorRequest
from appliance.ha.model.requests import Bootstrap, Switchover
from appliance.node.gateway import NodeGateway, PeerHandler
from appliance.node.leader.coordinator import Coordinator
from appliance.node.leader.request_handler import RequestHandler
from appliance.node.membership.join_server import JoinServer
from appliance.node.runtime.rpc import SendReport, decode, encode
from appliance.postgres.util.binaries import Binaries
from raft import ConnectionLost, Member, Members, PeerUnreachable, RequestTimeout
from raft.net.requests import Handlers
from tests.unit.cluster.building import state
from tests.unit.ha.building import report

from .building import Consensus

ASKED = OperatorRequest("op1", "anna", Switchover())
CONFIG = SimpleNamespace(
    name="pg1",
    cluster="shop",
    bootstrap=SimpleNamespace(config={"ttl": "8s"}, tune=True),
    raft=SimpleNamespace(election_timeout=(0.5, 1.0)),
)
BINARIES = Binaries(Path("/nowhere"), "15.0", 15)
"""Without parameters nothing is asked of them."""


@pytest.fixture
def consensus():
    return Consensus(state())


@pytest.fixture
def gateway(consensus):
    gateway = NodeGateway(CONFIG, consensus, JoinServer(CONFIG, consensus), lambda: BINARIES)
    yield gateway
    gateway.close()


def asked(consensus, number=1):
    until_s = time.monotonic() + 5
    while len(consensus.asked) < number:
        assert time.monotonic() < until_s
        time.sleep(0.005)
    return consensus.asked[number - 1]


def test_a_request_goes_to_the_raft_leader_and_its_answer_comes_back(consensus, gateway):
    answered = gateway.submit(ASKED, 5.0)
    leader, message, _ = asked(consensus)
    consensus.answer(OperatorAnswer("accepted", "op1"))

    assert (leader, message) == ("pg1", ASKED)
    assert answered.result(5).outcome == "accepted"


def test_a_bootstrap_carries_this_nodes_first_configuration(consensus, gateway):
    gateway.submit(OperatorRequest("op1", "anna", Bootstrap()), 5.0)
    _, message, _ = asked(consensus)
    consensus.answer(OperatorAnswer("accepted", "op1"))

    assert message.wish == Bootstrap("pg1", "shop", {"ttl": "8s"}, tune=True)


def test_a_raft_leader_that_is_away_is_asked_again_and_so_is_its_successor(consensus, gateway):
    answered = gateway.submit(ASKED, 5.0)
    asked(consensus)
    consensus.leader = "pg3"
    consensus.asked[-1][2].set_exception(PeerUnreachable("refused"))
    leader, message, _ = asked(consensus, 2)
    consensus.answer(OperatorAnswer("accepted", "op1"))

    assert (leader, message.id) == ("pg3", "op1"), "the same id makes asking again safe"
    assert answered.result(5).outcome == "accepted"


def test_a_raft_leader_that_is_handing_over_is_asked_again(consensus, gateway):
    answered = gateway.submit(ASKED, 5.0)
    asked(consensus)
    consensus.leader = "pg2"
    consensus.answer(OperatorAnswer("no_quorum", "op1", message="leadership is being handed over to pg2"))
    assert asked(consensus, 2)[0] == "pg2"
    consensus.answer(OperatorAnswer("accepted", "op1"))

    assert answered.result(5).outcome == "accepted"


def test_an_answer_that_does_not_come_leaves_the_outcome_open(consensus, gateway):
    answered = gateway.submit(ASKED, 5.0)
    asked(consensus)
    consensus.asked[-1][2].set_exception(RequestTimeout("no answer"))

    assert (answered.result(5).outcome, answered.result().code) == ("unknown", "outcome.unknown")


def test_a_raft_leader_that_is_lost_with_the_request_may_have_carried_it_out(consensus, gateway):
    answered = gateway.submit(ASKED, 0.5)
    asked(consensus)
    consensus.leader = None
    consensus.asked[-1][2].set_exception(ConnectionLost("the connection was lost before it answered"))

    assert (answered.result(5).outcome, answered.result().code) == ("unknown", "outcome.unknown")


def test_without_a_raft_leader_it_waits_to_its_limit_and_no_longer_than_the_node_lives(consensus, gateway):
    consensus.leader = None
    began_s = time.monotonic()
    assert gateway.submit(ASKED, 0.2).result(5).outcome == "no_quorum"
    assert time.monotonic() - began_s >= 0.2
    waiting = gateway.submit(ASKED, 60.0)
    time.sleep(0.1)
    gateway.close()

    assert waiting.result(5).outcome == "no_quorum"


def test_r3_renewals_never_wait_behind_operators_whom_a_silent_member_keeps_waiting(consensus):
    consensus.leads = True
    consensus.members = Members.of(Member(name, name, f"{name}:7400", "voter") for name in consensus.state.members)
    coordinator = Coordinator(consensus, lambda: None, lambda *_: None)
    door = PeerHandler(
        coordinator,
        RequestHandler(consensus, coordinator.reports),
        None,
        lambda: None,
        None,
        None,
        consensus,
        None,
        None,
        None,
    )
    handlers = Handlers(door.handle, "pg1")

    def ask(message):
        answered = Future()
        handlers.handle_own(encode(message), lambda ok, payload: answered.set_result((ok, payload)))
        return answered

    try:
        waiting = []
        for number in range(20):
            waiting.append(ask(OperatorRequest(f"op{number}", "anna", Switchover(), dry_run=True)))
            ok, answer = ask(SendReport(report("pg1", renew_epoch=4))).result(1.0)
            assert ok
            assert decode(answer).confirmed_epoch == 4

        assert not waiting[0].done()
        assert waiting[-1].result(1.0) == (False, b"too many concurrent requests"), "what waits has a limit of its own"
    finally:
        handlers.close()
