"""The orderly end of a node: it hands over first, and its lease goes back only when nothing of its PostgreSQL runs (R4,
R10)."""

import time
from concurrent.futures import Future
from dataclasses import replace
from types import SimpleNamespace

import pytest

from appliance.cluster.records import Phase
from appliance.cluster.values import LeaseStatus, Position
from appliance.ha.leader.operator_request import OperatorAnswer
from appliance.ha.model.observation import Notes
from appliance.ha.model.requests import Switchover
from appliance.node import shutdown
from appliance.node.agent.shutdown_intent import ShutdownIntent
from appliance.node.runtime.local_state import NotesFile
from appliance.node.shutdown import Shutdown, stop_everything
from raft import Members
from raft.members import Member
from tests.unit.cluster.building import LSN, state, sync, synchronous
from tests.unit.ha.building import heard, operation, report, standby

from .building import Consensus, Guard, Said

LED_BY_PG2 = replace(state().appointment, node="pg2")


class Agreed(Consensus):
    """Every proposal is agreed on at once; notes what happened before it."""

    def __init__(self, present, story):
        super().__init__(present)
        self.story, self.fate = story, Consensus.commit

    def propose(self, command, command_id, limit_s):
        answer = super().propose(command, command_id, limit_s)
        self.story.append(type(self.commands[-1]).__name__)
        self.fate(self)
        return answer


class Node:
    """A node whose PostgreSQL runs for `rounds` looks after it was told to stop, or to be killed.

    `fate` is what the cluster does with its wish to hand over, and `rounds` happen one by one while it waits.
    """

    def __init__(self, directory, present, *, stops_after=3, dies_after=3, fate=None, rounds=()):
        self.story, self.guard, self.said = [], Guard(), Said()
        self.replica, self.notes = Agreed(present, self.story), NotesFile(directory / "notes.json")
        self.looks, self.fate, self.rounds = {"fast": stops_after, "kill": dies_after}, fate or refused, list(rounds)
        self.interrupts, self.request = 1, None
        self.loop = SimpleNamespace(
            postgres_runs=self.runs,
            keep_lease=lambda: self.story.append("renews"),
            end_job=lambda: self.story.append("job ends"),
            clean_end=lambda: Position(2, LSN),
            snapshot=None,
            note_stop=lambda action: None,
            wake=lambda: None,
            intent=ShutdownIntent(),
        )

    def runs(self):
        told = [call for call in self.guard.calls if call in self.looks]
        for call in told[-1:]:
            self.looks[call] -= 1
        runs = not any(self.looks[call] < 0 for call in told)
        if not runs and "down" not in self.story:
            self.story.append("down")
        return runs

    def ask(self, wish, limit_s):
        self.request = wish
        answer = Future()
        self.fate(self, answer)
        return answer

    def go_on(self):
        assert self.loop.intent.ending, "everybody is told"
        self.story.append("round")
        if self.rounds:
            self.rounds.pop(0)(self)
        time.sleep(0.005)

    def end(self, drain_timeout_s=0.0):
        ending = Shutdown(
            "pg1", self.loop, self.replica, self.guard, self.notes, self.said, self.ask, self.go_on,
            lambda: False, lambda: self.interrupts > 1, drain_timeout_s=lambda: drain_timeout_s,
        )  # fmt: skip
        stop_everything(ending)
        return [event for event in self.story if event not in {"renews", "round"}]


def refused(node, answer):
    answer.set_result(OperatorAnswer("refused", node.request.id, "candidate.none", "there is no standby"))


def accepted(node, answer):
    answer.set_result(OperatorAnswer("accepted", node.request.id))


def silent(node, answer):
    """No raft leader answers."""


def moves(phase):
    """The operation that was asked for gets there; in the end somebody else is primary."""

    def move(node):
        present = node.replica.state
        wanted = operation(phase, "", id=node.request.id, reason=node.request.reason)
        held = replace(present.appointment, epoch=5, node="pg2") if phase is Phase.DONE else present.appointment
        node.replica.state = replace(present, operations=(wanted,), appointment=held)

    return move


def primary_stops(node):
    node.story.append("primary down")
    node.loop.snapshot.reports = heard(report("pg2", ending=True, running=False))


def interrupted(node):
    node.interrupts += 1


@pytest.fixture(autouse=True)
def limits(monkeypatch):
    for limit in ("ASK_LIMIT_S", "HAND_OVER_LIMIT_S", "LEAVE_LIMIT_S", "TRANSFER_LIMIT_S", "KILL_LIMIT_S"):
        monkeypatch.setattr(shutdown, limit, 0.3)


def test_a_primary_hands_over_first_and_lives_on_until_another_is_open(tmp_path):
    steps = [moves(phase) for phase in (Phase.REQUESTED, Phase.STOPPING, Phase.PROMOTING, Phase.DONE)]
    node = Node(tmp_path, state(), fate=accepted, rounds=steps)

    assert node.end() == ["down", "job ends"], "there is no lease any more to give back"
    assert node.story[:4] == ["round"] * 4
    assert (node.request.wish, node.request.reason) == (
        Switchover(source="pg1", allow_slot_loss=True),
        "pg1 is shutting down",
    )
    (ended,) = node.said.named("handover.ended")
    assert (ended["phase"], ended["primary"]) == (Phase.DONE, "pg2")


def test_a_switchover_that_was_under_way_is_waited_for(tmp_path):
    node = Node(tmp_path, state(operations=(operation(),)))
    node.rounds = [lambda node: setattr(node.replica, "state", state(operations=(operation(Phase.FAILED),)))]

    assert node.end() == ["down", "Release", "job ends"]
    assert node.said.named("handover.ended")[0]["operation"] == "op1"


@pytest.mark.parametrize("fate", [refused, silent], ids=["nobody could take over", "no quorum"])
def test_where_nobody_takes_over_it_simply_stops(tmp_path, fate):
    node = Node(tmp_path, state(), fate=fate)

    assert node.end() == ["down", "Release", "job ends"]


def test_a_hand_over_that_does_not_end_is_given_up(tmp_path):
    node = Node(tmp_path, state(), fate=accepted, rounds=[moves(Phase.REQUESTED)])

    assert node.end() == ["down", "Release", "job ends"]
    assert node.said.named("handover.ended")[0]["phase"] is Phase.REQUESTED


@pytest.mark.parametrize("after", [0, 1, 5])
def test_a_second_signal_ends_every_wait(tmp_path, monkeypatch, after):
    monkeypatch.setattr(shutdown, "HAND_OVER_LIMIT_S", 60.0)
    rounds = [moves(Phase.REQUESTED), *[lambda node: None] * after, interrupted]
    node = Node(tmp_path, state(), fate=accepted, rounds=rounds, stops_after=10**6)

    assert node.end() == ["down", "Release", "job ends"]
    assert node.guard.calls == ["fast", "kill", "quit"]
    assert node.story.count("round") == after + 2


def test_r8_a_synchronous_standby_stops_when_no_commit_waits_for_it_any_more(tmp_path):
    waited = synchronous(sync(1, "pg1", "pg3"), appointment=LED_BY_PG2)
    left = lambda node: setattr(node.replica, "state", synchronous(sync(1, "pg3"), appointment=LED_BY_PG2))  # noqa: E731
    node = Node(tmp_path, waited, rounds=[lambda node: None, left])

    assert node.end() == ["down", "job ends"]
    assert node.story.index("down") > node.story.index("round") + 1
    assert node.request is None


def test_a_synchronous_standby_outlasts_a_primary_that_also_shuts_down(tmp_path, monkeypatch):
    monkeypatch.setattr(shutdown, "LEAVE_LIMIT_S", -1.0)
    monkeypatch.setattr(shutdown, "_checkpoint", lambda node: None)
    rounds = [*[lambda node: None] * 9, primary_stops]
    node = Node(tmp_path, synchronous(sync(1, "pg1"), appointment=LED_BY_PG2), rounds=rounds)
    node.loop.snapshot = SimpleNamespace(reports=heard(report("pg2", ending=True)), observation=standby())

    assert node.end() == ["primary down", "down", "job ends"]


def test_a_synchronous_standby_outlasts_the_primary_while_raft_leadership_changes_hands(tmp_path, monkeypatch):
    monkeypatch.setattr(shutdown, "_checkpoint", lambda node: None)
    rounds = [*[lambda node: None] * 9, primary_stops]
    node = Node(tmp_path, synchronous(sync(1, "pg1"), appointment=LED_BY_PG2), rounds=rounds)
    node.replica.leader, seen = None, replace(standby(), contact_s=0.1)
    node.loop.snapshot = SimpleNamespace(reports=heard(report("pg2", ending=True)), observation=seen)

    assert node.end() == ["primary down", "down", "job ends"]


def test_a_synchronous_standby_outlasts_the_primarys_drain(tmp_path, monkeypatch):
    monkeypatch.setattr(shutdown, "LEAVE_LIMIT_S", -1.0)
    monkeypatch.setattr(shutdown, "BLOCKED_S", 0.5)
    monkeypatch.setattr(shutdown, "_checkpoint", lambda node: None)
    rounds = [*[lambda node: None] * 150, primary_stops]
    node = Node(tmp_path, synchronous(sync(1, "pg1"), appointment=LED_BY_PG2), rounds=rounds)
    node.loop.snapshot = SimpleNamespace(reports=heard(report("pg2", ending=True)), observation=standby())

    assert node.end(drain_timeout_s=25.0) == ["primary down", "down", "job ends"]


def new_leader_without_reports(node):
    node.loop.snapshot.reports = {}


@pytest.mark.parametrize("leave_limit_s", [-1.0, 0.02], ids=["while it waits", "before it waits"])
def test_a_new_raft_leader_without_the_primarys_report_does_not_stop_a_standby(tmp_path, monkeypatch, leave_limit_s):
    monkeypatch.setattr(shutdown, "LEAVE_LIMIT_S", leave_limit_s)
    monkeypatch.setattr(shutdown, "BLOCKED_S", 600.0)
    monkeypatch.setattr(shutdown, "KILL_LIMIT_S", 600.0)
    monkeypatch.setattr(shutdown, "_checkpoint", lambda node: None)
    rounds = [*[new_leader_without_reports] * 30, primary_stops]
    node = Node(tmp_path, synchronous(sync(1, "pg1"), appointment=LED_BY_PG2), rounds=rounds)
    node.loop.snapshot = SimpleNamespace(reports=heard(report("pg2", ending=True)), observation=standby())

    assert node.end() == ["primary down", "down", "job ends"]


def test_a_standby_stops_if_the_primarys_report_does_not_return(tmp_path, monkeypatch):
    monkeypatch.setattr(shutdown, "BLOCKED_S", 0.3)
    monkeypatch.setattr(shutdown, "_checkpoint", lambda node: None)
    node = Node(tmp_path, synchronous(sync(1, "pg1"), appointment=LED_BY_PG2), rounds=[new_leader_without_reports])
    node.loop.snapshot = SimpleNamespace(reports=heard(report("pg2", ending=True)), observation=standby())

    assert node.end() == ["down", "job ends"]


def test_the_raft_leadership_goes_to_another_host_than_the_primarys_before_postgresql_stops(tmp_path):
    node = Node(tmp_path, state(appointment=LED_BY_PG2))
    node.replica.leads, node.replica.leading_since_s = True, 0.0
    node.replica.members = Members.of(Member(n, f"id-{n}", f"{n}:7400", "voter") for n in ("pg1", "pg2", "pg3"))

    assert node.end() == ["down", "job ends"]
    assert [to for to, _ in node.replica.changes] == ["pg3"]


def test_r10_the_lease_is_given_back_once_postgresql_is_down_and_renewed_until_then(tmp_path):
    node = Node(tmp_path, state())

    assert node.end() == ["down", "Release", "job ends"]
    assert node.story.count("round") == 3, "each iteration of the control loop renews the lease"
    assert node.guard.calls == ["fast", "quit"]
    assert node.replica.state.lease is LeaseStatus.RELEASED
    assert node.notes.value == Notes(fenced_epoch=4)


def test_r4_what_had_to_be_killed_is_gone_before_its_lease_is_given_back(tmp_path):
    node = Node(tmp_path, state(), stops_after=10**6)

    assert node.end() == ["down", "Release", "job ends"]
    assert node.guard.calls == ["fast", "kill", "quit"]


def test_r4_what_does_not_end_keeps_its_lease(tmp_path):
    node = Node(tmp_path, state(), stops_after=10**6, dies_after=10**6)

    assert node.end() == ["job ends"]
    assert node.replica.state.lease is LeaseStatus.HELD


def test_r4_without_an_answer_of_the_guard_the_lease_is_kept(tmp_path):
    node = Node(tmp_path, state())
    node.guard.silent = True

    assert node.end() == ["job ends"]
    assert node.replica.state.lease is LeaseStatus.HELD


@pytest.mark.parametrize(
    "present",
    [state(lease=LeaseStatus.EXPIRED), state(appointment=replace(state().appointment, node="pg2"))],
    ids=["lost", "another's"],
)
def test_only_a_lease_that_it_holds_is_given_back(tmp_path, present):
    assert Node(tmp_path, present).end() == ["down", "job ends"]


def test_r4_the_epoch_is_over_for_this_node_before_anybody_is_told(tmp_path, monkeypatch):
    """A release may be agreed on long after its process ended: the next one must not have gone on by then."""
    node = Node(tmp_path, state())
    node.replica.fate = Consensus.lose
    assert node.end() == ["down", "Release", "job ends"]
    assert node.notes.value == Notes(fenced_epoch=4)

    full = Node(tmp_path, state())
    monkeypatch.setattr(full.notes, "write", out_of_space)
    assert full.end() == ["down", "job ends"], "then the lease runs out"


def out_of_space(notes):
    raise OSError(28, "No space left on device")


def test_r7_it_says_where_its_wal_ends(tmp_path):
    node = Node(tmp_path, state())
    node.end()

    assert node.replica.state.appointment.ended == Position(2, LSN)
