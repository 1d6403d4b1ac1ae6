"""The control loop with real notes, reporter, coordinator and executor: what it does with its lease and its guard."""

import subprocess
import threading
import time
from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from appliance.cluster.config import Policy
from appliance.cluster.state import ClusterState
from appliance.cluster.values import SyncSet, SyncVersion
from appliance.guard.client import SILENCE_LIMIT_S, Deadline
from appliance.ha.agent.sync_apply import settle_sync
from appliance.ha.election.sync_selection import wanted_now
from appliance.ha.model.reports import LeaderSeen
from appliance.node.agent import loop as loop_module
from appliance.node.agent import renewer as renewer_module
from appliance.node.agent import reporter as reporter_module
from appliance.node.agent.failsafe import Vouched
from appliance.node.agent.pace import BUSY_LOOK_S, JOB_LOOK_S, SOON_LOOK_S, SOON_S
from appliance.node.agent.wakeups import Wakeups
from appliance.node.instance.pending_actions import PendingActions
from appliance.node.runtime.local_state import NotesFile
from appliance.node.runtime.rpc import ReportAnswer
from appliance.node.shutdown import StopControl
from appliance.postgres.util.waits import run_blocking, while_waiting
from appliance.status.current import CurrentStatus
from tests.harness.control_loop import control_loop
from tests.unit.cluster.building import state, synchronous
from tests.unit.ha.building import ALL, heard, instance, primary, report
from tests.unit.node.building import POSTMASTER, STATUS, Clock, Consensus, Guard, Said

POLICY = Policy(synchronous_mode="off", fencing="lease")
RUNNING = replace(STATUS, postmaster=POSTMASTER, deadline_epoch=4, deadline_s=1003.0)
"""Since a node process before this one."""


class Node:
    """pg1, the open primary of epoch 4, as its loop sees it."""

    def __init__(self, directory, clock):
        self.clock, self.said = clock, Said()
        self.consensus, self.guard = Consensus(state()), Guard(RUNNING)
        self.consensus.leader = "pg2"
        self.notes = NotesFile(directory / "notes.json")
        self.notes.write(primary().notes)
        self.seen, self.snapshots, self.slow_renewals = primary(), [], []
        self.looks = 0
        self.data_dir = directory / "data"
        self.local = local = SimpleNamespace(
            reserves=SimpleNamespace(renew=lambda *_: None),
            jobs=SimpleNamespace(fileno=lambda: None),
            desired=SimpleNamespace(conditions=SimpleNamespace(failed_start=None)),
            installation=SimpleNamespace(),
            data_dir=self.data_dir,
        )
        local.installation.logical = SimpleNamespace(end_consumers_soon=lambda: None)
        self.loop = control_loop(
            "pg1",
            "shop",
            replica=self.consensus,
            guard=self.guard,
            local=local,
            notes=self.notes,
            observer=SimpleNamespace(poll=self.poll, answer=None),
            pending_actions=PendingActions(),
            events=self.said,
            wakeups=Wakeups(),
            publish=self.snapshots.append,
            on_slow_renewal=self.slow_renewals.append,
        )
        self.stop = StopControl(self.loop)

    def poll(self, present, policy, guard, notes, lease, contact_s, reports, log_incarnation):
        self.looks, self.reports = self.looks + 1, reports
        contact = None if contact_s is None else self.clock.now_s - contact_s
        return replace(self.seen, notes=notes, lease=lease, contact_s=contact, log_incarnation=log_incarnation)

    def confirm(self, epoch=4, late_s=0.0, reports=ALL):
        self.clock.now_s += late_s
        self.consensus.answer(ReportAnswer(True, epoch, 7, reports))

    def renewed_once(self):
        """A first renewal, and the next one is asked for: from here on there is nothing new."""
        self.loop.step()
        self.confirm()
        self.loop.step()
        self.clock.now_s += POLICY.renew_interval_s
        self.loop.step()

    @property
    def left_s(self):
        """What is left of the lease as the last look saw it."""
        lease = self.snapshots[-1].observation.lease
        return None if lease is None else lease.left_s


@pytest.fixture
def node(tmp_path, monkeypatch):
    node = Node(tmp_path, Clock.of(monkeypatch, loop_module, renewer_module, reporter_module))
    node.loop.keeper.adopt()
    return node


def listing(*sets):
    versions = tuple(SyncVersion(number, 4, SyncSet(min(1, len(each)), frozenset(each))) for number, each in sets)
    return replace(synchronous(), sync=versions)


def reads_left_s(node, *sets):
    node.loop.keeper.follow_sync(listing(*sets), POLICY)
    return node.guard.deadlines[-1].reads_until_s - node.clock.now_s


def test_r9a_the_read_lease_is_shortened_as_soon_as_a_first_standby_is_listed(node):
    node.loop.step()
    node.consensus.answer(ReportAnswer(True, 4, 7, ALL, read_lease_s=2.0))
    node.loop.step()

    assert reads_left_s(node, (1, ())) == pytest.approx(POLICY.lease_s)
    assert reads_left_s(node, (1, ()), (2, ("pg2",))) < 2.0
    assert not node.loop.keeper.seen(node.clock.now_s).reads_too_long


def test_r9a_a_log_that_lacks_the_loaded_set_extends_no_read_lease(node):
    node.loop.step()
    node.consensus.answer(ReportAnswer(True, 4, 7, ALL, read_lease_s=2.0))
    node.loop.step()
    node.notes.write(replace(node.notes.value, sync_version=9))

    assert reads_left_s(node, (8, ())) < 2.0
    assert reads_left_s(node, (9, ())) == pytest.approx(POLICY.lease_s)


def test_r9a_promises_extend_the_read_lease_only_while_they_cover_the_listed_standbys(node, monkeypatch):
    node.loop.step()
    node.consensus.answer(ReportAnswer(True, 4, 7, ALL, read_lease_s=2.0))
    node.loop.step()
    monkeypatch.setattr(
        node.loop.failsafe, "take_confirmation", lambda: Vouched(4, node.clock.now_s, frozenset({"pg2"}))
    )
    node.loop.keeper.receive_promises(POLICY)

    assert reads_left_s(node, (1, ("pg2",))) == pytest.approx(POLICY.lease_s)
    assert reads_left_s(node, (1, ("pg2",)), (2, ("pg3",))) < 2.0


def test_r9a_no_set_is_finalised_with_the_read_lease_of_an_earlier_node_process(node):
    changing = listing((1, ()), (2, ("pg2",)))
    node.loop.keeper.follow_sync(changing, POLICY)
    lease = node.loop.keeper.seen(node.clock.now_s)
    seen = replace(primary(), lease=lease, sync=replace(primary().sync, version=2))

    assert settle_sync(changing, seen, POLICY) is None
    assert settle_sync(changing, replace(seen, lease=replace(lease, reads_too_long=False)), POLICY) is not None


def test_r3_the_lease_counts_from_before_the_renewal_was_asked_for(node):
    """The raft leader may confirm as soon as the question comes, and waits a ttl from then, not from the answer."""
    node.loop.step()
    asked_s = node.clock.now_s
    node.confirm(late_s=1.4)
    node.loop.step()
    node.loop.step()

    assert node.left_s == asked_s + POLICY.lease_s - node.clock.now_s
    until_s = asked_s + POLICY.lease_s
    assert node.guard.deadlines[-1] == Deadline(4, until_s - POLICY.guard_margin_s, POLICY.guard_margin_s / 2, until_s)


def test_what_was_just_done_is_looked_at_soon_and_often_for_a_moment(node):
    """A switchover is a dozen steps that PostgreSQL shows after some milliseconds each."""
    node.loop.step()
    node.consensus.state = state(appointment=replace(state().appointment, node="pg2"))
    assert node.loop.step() == SOON_LOOK_S
    node.clock.now_s += SOON_S / 2
    assert node.loop.step() == SOON_LOOK_S
    node.clock.now_s += SOON_S
    assert node.loop.step() == BUSY_LOOK_S, "the same stop again is nothing new"


def test_r3_postgresql_that_stops_for_good_keeps_its_lease_by_the_same_rule(node):
    node.loop.step()
    asked_s = node.clock.now_s
    node.confirm(late_s=1.4)
    node.loop.renewer.keep_lease()

    assert node.guard.deadlines[-1].at_s == asked_s + POLICY.lease_s - POLICY.guard_margin_s


@pytest.mark.parametrize(("waited_s", "renews"), [(POLICY.renew_interval_s, True), (POLICY.ttl_s + 1, False)])
def test_r3_a_primary_renews_for_one_ttl_while_it_waits_for_its_disk(node, waited_s, renews):
    node.renewed_once()
    node.confirm()
    renewed, results = threading.Event(), []
    node.loop.renewer.keep_lease = renewed.set

    def create_slot(_):
        node.clock.now_s += waited_s
        run_blocking(lambda: results.append(renewed.wait(30 if renews else 0.3)))

    node.local.monitor = SimpleNamespace(create_slot=create_slot)
    node.seen = primary(instance=instance(primary=True, slots=frozenset()))
    node.loop.step()
    assert results[0] is renews


def test_a_waiting_primary_keeps_its_address_and_its_synchronous_standbys(node):
    node.renewed_once()
    snapshots, reports = node.slow_renewals, []
    for _ in range(8):
        node.confirm(late_s=POLICY.renew_interval_s)
        node.loop.renewer.keep_lease()
    node.loop.reporter.send = lambda report, _: reports.append(report)
    node.loop.renewer.keep_lease()

    assert CurrentStatus.at(snapshots[-1], node.clock.now_s).lease_left_s > POLICY.lease_s - POLICY.failure_timeout_s
    leader = LeaderSeen(9.0, None, away_s={"pg2": 4.0, "pg3": 4.0})
    assert wanted_now(synchronous(), Policy(), ALL | heard(*reports), leader) is None


def test_a_primary_writes_its_files_when_no_thread_can_start(monkeypatch, tmp_path):
    monkeypatch.setattr(threading.Thread, "start", Mock(side_effect=RuntimeError))
    with while_waiting(lambda: None):
        run_blocking((tmp_path / "file").touch)
    assert (tmp_path / "file").exists()


def test_r3_a_round_that_makes_slots_slowly_asks_for_its_renewal_in_between(node):
    node.renewed_once()
    node.confirm()
    asked = []

    def create_slot(_):
        asked.append(len(node.consensus.asked))
        node.clock.now_s += POLICY.renew_interval_s

    node.local.monitor = SimpleNamespace(create_slot=create_slot)
    node.seen = primary(instance=instance(primary=True, slots=frozenset()))
    node.loop.step()
    assert asked == [asked[0], asked[0] + 1]


def test_nobody_could_take_over_by_reports_that_are_old(node):
    """They are as old as they are at the look, not as they were when they came."""
    node.renewed_once()
    node.clock.now_s += 3.0
    node.loop.step()
    assert {seen.age_s >= 3.0 for seen in node.reports.values()} == {True}


def test_r9_a_restart_is_announced_at_once_also_behind_a_report_that_is_on_its_way(node, monkeypatch):
    """The answer to that one brings nothing new, and the node waits only half a second to have said it."""
    node.renewed_once()
    node.loop.shutdown.restarting = True
    node.loop.step()
    node.confirm()
    limits_s, wait = [], node.loop.wakeups.wait_for_response

    def recorded(limit_s, descriptors):
        limits_s.append(limit_s)
        return wait(limit_s, descriptors)

    monkeypatch.setattr(node.loop.wakeups, "wait_for_response", recorded)
    node.loop.wait(30.0)
    assert all(limit_s <= 0 for limit_s in limits_s[1:]), "it does not wait again after the answer"
    node.loop.step()
    assert node.consensus.asked[-1][1].report.restarting


def test_r4_a_renewal_of_an_epoch_that_was_fenced_meanwhile_is_not_taken(node):
    node.loop.step()
    node.guard.now = replace(RUNNING, fenced_epoch=4)
    node.confirm()
    node.loop.step()
    node.loop.step()

    assert node.notes.value.fenced_epoch == 4
    assert node.left_s == 3.0, "as adopted"
    assert node.guard.deadlines == []


def test_r4_the_guard_learns_of_no_renewal_while_it_holds_another_epoch(node):
    node.guard.now = replace(RUNNING, deadline_epoch=3)
    node.loop.step()
    node.confirm()
    node.loop.step()

    assert node.guard.deadlines == []


def test_r3_a_renewal_is_taken_before_the_look_that_decides_by_it(node):
    node.loop.step()
    asked_s = node.clock.now_s
    node.confirm(late_s=1.4)
    node.loop.step()

    assert node.left_s == asked_s + POLICY.lease_s - node.clock.now_s


def test_a_renewal_that_brings_nothing_new_is_taken_and_shown_without_a_look(node):
    node.renewed_once()
    asked_s, looks, taken_s = node.clock.now_s, node.looks, node.snapshots[-1].taken_s
    node.confirm(late_s=0.1)
    node.loop.wait(0.0)

    until_s = asked_s + POLICY.lease_s
    assert node.guard.deadlines[-1] == Deadline(4, until_s - POLICY.guard_margin_s, POLICY.guard_margin_s / 2, until_s)
    assert node.looks == looks
    assert node.snapshots[-1].taken_s == taken_s, "what was seen is as old as before"
    assert node.snapshots[-1].taken_s + node.left_s == until_s
    assert taken_s - node.snapshots[-1].observation.contact_s == asked_s
    assert set(node.snapshots[-1].reports) == set(ALL)


def left_for_a_look(node):
    """Whether it goes on to a look instead of taking the answer while it waits."""
    shown = len(node.snapshots)
    node.loop.wait(0.0)
    return len(node.snapshots) == shown


def test_a_renewal_that_brings_news_is_worth_a_look(node):
    node.renewed_once()
    node.confirm(reports=ALL | heard(report("pg2", status="stopped")))

    assert left_for_a_look(node)


def test_an_answer_without_the_renewal_is_worth_a_look(node):
    node.renewed_once()
    node.confirm(epoch=None)

    assert left_for_a_look(node)


def test_while_postgresql_starts_the_polls_are_frequent_and_a_plain_renewal_adds_none(node):
    node.seen = replace(node.seen, instance=None)
    node.renewed_once()
    assert node.loop.step() <= BUSY_LOOK_S
    node.confirm()

    assert not left_for_a_look(node)


def slow_polls(node, seconds):
    def poll(*arguments, **named):
        node.clock.now_s += seconds
        return node.poll(*arguments, **named)

    node.loop.observer.poll = poll


@pytest.mark.parametrize(("took_s", "rest_s"), [(0.005, BUSY_LOOK_S), (0.08, 0.16), (0.4, JOB_LOOK_S)])
def test_slow_polls_leave_cpu_time_to_the_postgresql_that_they_wait_for(node, took_s, rest_s):
    node.seen = replace(node.seen, instance=None)
    node.loop.step()
    slow_polls(node, took_s)

    assert node.loop.step() == pytest.approx(rest_s)


def test_a_slow_action_does_not_delay_the_poll_for_its_effect(node):
    node.loop.step()
    node.consensus.state = state(appointment=replace(state().appointment, node="pg2"))
    slow_polls(node, 0.2)

    assert node.loop.step() == SOON_LOOK_S


def test_a_guard_that_does_not_answer_is_asked_again_at_once_after_a_slow_iteration(node):
    node.loop.step()
    node.guard.silent = True
    slow_polls(node, 0.4)

    assert node.loop.step() <= BUSY_LOOK_S


def test_what_else_has_happened_is_worth_a_look_beside_a_renewal(node):
    node.renewed_once()
    node.confirm()
    node.loop.wakeups.wake()

    assert left_for_a_look(node)


def test_after_a_renewal_it_waits_no_longer_than_to_the_next_report(node):
    node.renewed_once()
    node.clock.now_s += POLICY.renew_interval_s
    node.confirm()
    began_s = time.monotonic()
    node.loop.wait(30.0)

    assert time.monotonic() - began_s < 15.0


def test_an_adopted_lease_lasts_until_the_guards_deadline(node):
    node.loop.step()

    assert node.left_s == 3.0
    assert node.snapshots[-1].rule == "at_rest"


def test_a_node_that_was_removed_says_so_once_until_it_is_taken_back(node):
    for by in ((), ("pg2", "pg3"), ("pg2", "pg3"), (), ("pg3",)):
        node.consensus.removed_by = by
        node.loop.step()
        assert node.snapshots[-1].raft.removed_by == by
    assert node.said.named("raft.removed") == [{"by": ("pg2", "pg3")}, {"by": ("pg3",)}]


def test_r13a_nothing_is_decided_while_the_log_holds_a_recovery_that_is_not_applied(node):
    node.consensus.incarnation = 7
    node.loop.step()

    assert (node.snapshots[-1].rule, node.guard.calls) == ("wait_for_log", [])


def test_r9_a_new_process_that_has_not_read_its_log_yet_is_still_on_its_way_back(node):
    """Its first report asks for no lease: without that word others would be elected in its place."""

    def told():
        node.loop.step()
        report = node.consensus.asked[-1][1].report
        return report.restarting, report.renew_epoch

    known, node.consensus.state = node.consensus.state, ClusterState()
    assert told() == (True, None)
    node.consensus.state = known
    node.confirm()
    assert told() == (False, 4)


def test_it_rests_while_an_answer_is_awaited(node):
    node.loop.step()
    node.clock.now_s += 1.0

    assert node.loop.step() == POLICY.renew_interval_s


def test_r10_postgresql_is_down_only_when_guard_and_data_directory_say_so(node):
    assert node.stop.postgres_runs()
    node.guard.now = STATUS
    assert not node.stop.postgres_runs()
    node.guard.silent = True
    assert node.stop.postgres_runs()
    node.guard.silent = False
    node.data_dir.mkdir()
    with subprocess.Popen(["/bin/sleep", "60"], cwd=node.data_dir) as orphan:
        (node.data_dir / "postmaster.pid").write_text(f"{orphan.pid}\n")
        assert node.stop.postgres_runs(), "a guard that was started a moment ago knows nothing of it"
        orphan.kill()
    assert not node.stop.postgres_runs()


def test_a_guard_that_does_not_answer_is_told_once_and_counts_as_running(node):
    node.loop.step()
    node.guard.silent = True
    node.loop.step()
    node.loop.step()

    assert node.stop.postgres_runs()
    assert len(node.said.named("guard.lost")) == 1


def test_a_guard_that_does_not_answer_is_asked_again_at_once(node):
    node.loop.step()
    node.guard.silent = True

    assert node.loop.step() <= BUSY_LOOK_S


def test_r4_a_guard_that_stays_silent_is_killed_and_the_next_look_finds_another(node):
    node.loop.step()
    node.guard.silent, node.guard.silent_for_s = True, SILENCE_LIMIT_S - 0.1
    node.loop.step()
    assert node.guard.calls == []
    node.guard.silent_for_s = SILENCE_LIMIT_S
    node.loop.step()

    assert node.guard.calls == ["kill guard"]
    assert node.said.named("guard.killed")
