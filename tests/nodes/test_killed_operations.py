"""Operations survive whoever dies: at each phase the node process, PostgreSQL or host of each who has a part.

Each ends, done or failed with a reason, the cluster is whole again, and nothing acknowledged is lost.
"""

import signal
import time
from itertools import product

import pytest

from tests.harness.ledger import Ledger, expect_same_everywhere
from tests.harness.operating import do
from tests.harness.processes import send

END_LIMIT_S = 60


def kill_node(node):
    node.end(signal.SIGKILL)


def kill_postgres(node):
    if node.postmaster is not None:
        send(node.postmaster, signal.SIGKILL)


def lose_host(node):
    node.lose_host()


def accepted(cluster, node, route, body):
    """A refusal can be temporary: the lag is judged by two reports of different age."""
    until_s = time.monotonic() + END_LIMIT_S
    while (answer := node.post(route, body)).status not in {200, 202}:
        assert time.monotonic() < until_s, f"{answer.body}\n{cluster.evidence()}"
        time.sleep(0.2)
    return answer


def when(cluster, node, operation, reached):
    """The operation, once the phases that it has been in are enough."""
    until_s = time.monotonic() + END_LIMIT_S
    while time.monotonic() < until_s:
        found = next((o for o in node.get("operations")["operations"] if o["id"] == operation), None)
        if found is not None and reached([mark["phase"] for mark in found["marks"]]):
            return found
        time.sleep(0.005)
    raise AssertionError(f"{operation} never came so far: {found}\n{cluster.evidence()}")


def ended(cluster, node, operation):
    cluster.wait_until(lambda: _phase(node, operation) in {"done", "failed", "cancelled"}, END_LIMIT_S, "it has ended")
    return next(o for o in node.get("operations")["operations"] if o["id"] == operation)


def _phase(node, operation):
    return next(o["phase"] for o in node.get("operations")["operations"] if o["id"] == operation)


PHASES = ("requested", "stopping", "electing", "promoting")
KILLS = (kill_node, kill_postgres, lose_host)
IN_THE_GATE = ("stopping", "source", lose_host)


@pytest.mark.sampled(6)
@pytest.mark.parametrize(
    ("phase", "victim", "kill"),
    [
        pytest.param(*case, marks=[pytest.mark.gate("switchover")] if case == IN_THE_GATE else [])
        for case in product(PHASES, ("source", "target"), KILLS)
    ],
)
def test_a_switchover_ends_whoever_dies(cluster, phase, victim, kill):
    source, (target, witness) = cluster.primary(), cluster.standbys()
    with Ledger(cluster) as ledger:
        begun = accepted(cluster, witness, "switchovers", {"to": target.name})
        when(cluster, witness, begun.body["id"], lambda phases: phase in phases)
        dead = {"source": source, "target": target}[victim]
        kill(dead)
        operation = ended(cluster, witness, begun.body["id"])
        assert operation["phase"] == "done" or operation["message"]
        for node in cluster:
            if not node.running:
                node.start()
        new = cluster.wait_whole()
        ledger.audit(new).expect_no_loss()
    expect_same_everywhere(cluster)


WORKS = {
    "rolling restart": ("restarts", lambda _: {"rolling": True}, 7),
    "restart in place": ("restarts", lambda _: {"role": "primary"}, 3),
    "reload": ("reloads", lambda standby: {"members": [standby]}, 2),
    "reinit": ("reinits", lambda standby: {"member": standby}, 3),
    "failover": ("failovers", lambda standby: {"to": standby}, 4),
}
"""Route, body, and how many steps of it are written to the log before its end."""


@pytest.mark.sampled(12)
@pytest.mark.parametrize(
    ("work", "steps", "kill"),
    [(work, steps + 1, kill) for work in WORKS for steps in range(WORKS[work][2]) for kill in KILLS],
)
def test_other_operations_end_though_the_member_dies_that_they_are_at(cluster, work, steps, kill):
    """It leads Raft as well, where that is known beforehand: then somebody else has to go on with it."""
    (route, body, _), primary, (standby, other) = WORKS[work], cluster.primary(), cluster.standbys()
    cluster.lead(primary if work == "restart in place" else standby)
    with Ledger(cluster) as ledger:
        begun = other.post(route, body(standby.name))
        assert begun.status in {200, 202}, begun.body
        found = when(cluster, other, begun.body["id"], lambda phases: len(phases) >= steps or "done" in phases)
        turns = [step["member"] for step in found["steps"] if step["replaces"]] or [
            s["member"] for s in found["steps"][:1]
        ]
        dead = cluster[turns[-1] if turns else found["target"]]
        kill(dead)
        time.sleep(1.0)
        if not dead.running:
            dead.start()
        operation = ended(cluster, other, begun.body["id"])
        assert operation["phase"] == "done" or (work in {"failover", "rolling restart"} and operation["message"]), (
            operation
        )
        ledger.audit(cluster.wait_whole()).expect_no_loss()
    expect_same_everywhere(cluster)


@pytest.mark.sampled(2)
@pytest.mark.parametrize(("order", "kill"), list(product(("pause", "maintenance"), KILLS)))
def test_an_order_holds_and_is_taken_back_though_the_primary_dies(cluster, order, kill):
    primary, other = cluster.primary(), cluster.standbys()[0]
    with Ledger(cluster) as ledger:
        words = ("pause",) if order == "pause" else ("maintenance", "on", primary.name, "--no-wait")
        assert other.command(*words, "--yes").returncode in {0, 5}
        kill(primary)
        if not primary.running:
            primary.start()
        cluster.wait_until(lambda: primary.view()["quorum"], END_LIMIT_S, "its node is back")
        if order == "pause":
            assert primary.view()["pause"] is not None
            do(other, "resume")
        else:
            cluster.wait_until(lambda: cluster.primary() is not primary, END_LIMIT_S, "another one is primary")
            do(other, "maintenance", "off", primary.name)
        ledger.audit(cluster.wait_whole()).expect_no_loss()
    expect_same_everywhere(cluster)
