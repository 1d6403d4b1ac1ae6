"""The executor: in order, until the first that fails; one proposal of a kind at a time; nothing is written by two."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from appliance.cluster.apply import apply
from appliance.cluster.commands import Announce, Promoted, Rebuild, Rebuilt, Recovered, Release
from appliance.cluster.config import Policy
from appliance.guard.client import Deadline
from appliance.ha.agent.decide import wants_lease
from appliance.ha.model.actions import (
    ApplySettings,
    BeginNotes,
    Decision,
    ForgetIncarnation,
    MarkDirectory,
    NoteFenced,
    Promote,
    Propose,
    RenewIncarnation,
    StartPrimary,
    StopMode,
    StopPostgres,
)
from appliance.ha.model.observation import Notes
from appliance.ha.model.predicates import foreign_directory
from appliance.ha.slots.actions import CreateSlots
from appliance.node.agent import executor
from appliance.node.agent.executor import Executor
from appliance.node.agent.lease import Lease
from appliance.node.instance.pending_actions import PendingActions
from appliance.node.leader.coordinator import REFUSED_PAUSE_S
from appliance.node.runtime.clock import boottime_s
from appliance.node.runtime.local_state import NotesFile
from appliance.postgres.datadir.incarnation import Incarnation, read_incarnation, write_incarnation
from appliance.postgres.util.errors import PostgresError
from tests.unit.cluster.building import member, state, sync, synchronous
from tests.unit.ha.building import primary, standby
from tests.unit.node.building import Clock, Consensus, Guard, Said

POLICY = Policy(synchronous_mode="off", fencing="lease")
RELEASE = Release(4, "pg1", "fenced")
GIVE_BACK = (NoteFenced(4), Propose(RELEASE))


class Local:
    """This node's PostgreSQL, as far as it is told to do something."""

    def __init__(self, notes):
        self.installation = self.server = self.files = self
        self.began = []
        self.notes, self.noted = notes, []
        """the synchronous version on disk, each time PostgreSQL may load one"""
        self.logical = SimpleNamespace(end_consumers_soon=lambda: None)

    def start_primary(self, present, policy, deadline):
        self.began.append(deadline)
        self.apply_settings(present, policy, "")

    def apply_settings(self, present, policy, source):
        self.noted.append(NotesFile(self.notes).value.sync_version)

    def promote(self, own, assigned, deadline):
        self.began.append(deadline)


class Bench:
    def __init__(self, directory):
        self.directory, self.said, self.guard, self.woken = directory, Said(), Guard(), 0
        self.local = Local(directory / "notes.json")
        self.consensus = Consensus(state())
        self.notes = NotesFile(directory / "notes.json")
        self.executor = Executor(
            "pg1",
            self.consensus,
            self.local,
            self.guard,
            self.notes,
            PendingActions(),
            self.said,
            self.wake,
            keep_lease=lambda: self.renewals.append(1),
        )
        self.lease, self.renewals = Lease(0, 0.0), []

    def wake(self):
        self.woken += 1

    def run(self, *actions, seen=None, index=None):
        index = self.consensus.index if index is None else index
        decision = Decision("the reason", actions, "a_rule")
        self.executor.run(decision, self.consensus.state, seen or primary(), POLICY, self.lease, index)
        return self.consensus.commands


@pytest.fixture
def bench(tmp_path):
    (tmp_path / "state").mkdir()
    return Bench(tmp_path / "state")


def test_r4_a_lease_is_not_given_back_when_that_could_not_be_noted(bench):
    """The next node process would resume an epoch in which others may have been elected meanwhile."""
    bench.directory.rmdir()

    assert bench.run(*GIVE_BACK) == []
    assert wants_lease(bench.consensus.state, primary(notes=bench.notes.value)) is None, "the lease runs out"
    assert "NoteFenced" in bench.said.named("action.failed")[0]["error"]
    bench.directory.mkdir()
    assert bench.run(*GIVE_BACK) == [RELEASE]
    assert NotesFile(bench.directory / "notes.json").value.fenced_epoch == 4


@pytest.mark.parametrize("action", [ApplySettings(), StartPrimary(4)])
def test_r8_t8_a_synchronous_version_is_noted_before_it_may_be_loaded(bench, action):
    """Else a restarted node process could load a lower one from a log that is behind."""
    bench.consensus.state = synchronous(sync(1, "pg2", version=7))
    bench.lease = Lease(4, boottime_s() + 5)
    bench.run(action)
    assert bench.local.noted == [7]


def test_r12_a_former_primary_that_lost_its_local_state_is_still_rebuilt_after_its_id_is_removed(bench, tmp_path):
    """The rebuild may be refused at first. The directory must not then look like a server that was never managed."""
    present, bench.local.data_dir = bench.consensus.state, tmp_path
    write_incarnation(tmp_path, Incarnation(aside="earlier"))
    seen = primary(notes=Notes(), postmaster=None, instance=None)
    bare = replace(seen.directory, incarnation="", was_primary=True, standby_signal=False)
    assert foreign_directory(present, replace(seen, directory=bare))
    bench.run(ForgetIncarnation(), seen=replace(seen, directory=replace(bare, laid_aside="earlier")))
    assert read_incarnation(tmp_path) == Incarnation()
    assert not foreign_directory(present, replace(seen, directory=bare, notes=bench.notes.value))


def test_r13a_notes_that_hold_on_only_change_their_number(bench):
    bench.notes.write(Notes(4, 4, fenced_epoch=3))
    bench.run(BeginNotes(7, keep=True))

    assert NotesFile(bench.directory / "notes.json").value == Notes(4, 4, fenced_epoch=3, recovery=7)
    assert bench.guard.calls == []


def test_r13a_notes_are_replaced_after_everything_of_before_is_aside(bench):
    """Whatever it dies in between finds the old number again, and does it once more."""
    bench.notes.write(Notes(9, 11, fenced_epoch=8))
    bench.guard.silent = True
    bench.run(BeginNotes(7, keep=False))
    assert NotesFile(bench.directory / "notes.json").value == Notes(9, 11, fenced_epoch=8)
    assert "BeginNotes" in bench.said.named("action.failed")[0]["error"]

    bench.guard.silent = False
    bench.run(BeginNotes(7, keep=False))
    assert NotesFile(bench.directory / "notes.json").value == Notes(recovery=7)
    assert NotesFile(bench.directory / "notes.before-recovery-7.json").value == Notes(9, 11, fenced_epoch=8)
    assert bench.guard.calls == ["fence aside 7"]


def test_r13a_a_kept_directory_is_marked_under_its_own_id(bench):
    bench.local.data_dir = bench.directory
    bench.run(MarkDirectory("inc-pg1", 7))

    assert read_incarnation(bench.directory) == Incarnation("inc-pg1", 7)


def test_a_failure_is_told_once_until_it_changes(bench):
    bench.guard.silent = True
    for _ in range(3):
        bench.run(StopPostgres(StopMode.FAST))
    assert len(bench.said.named("action.failed")) == 1
    bench.guard.silent = False
    bench.run(StopPostgres(StopMode.FAST))
    bench.guard.silent = True
    bench.run(StopPostgres(StopMode.FAST))

    assert len(bench.said.named("action.failed")) == 2


@pytest.mark.parametrize("mode", [StopMode.IMMEDIATE, StopMode.KILL])
def test_r4_a_silent_guard_that_is_to_end_a_primary_is_killed_at_once(bench, mode):
    """The kernel tells PostgreSQL then. The guard's usual patience could outlast the lease."""
    bench.guard.silent, bench.guard.silent_for_s = True, 0.1
    bench.run(StopPostgres(mode), NoteFenced(4))

    assert bench.guard.calls == ["kill guard"]
    assert len(bench.said.named("guard.killed")) == 1
    assert bench.notes.value.fenced_epoch == 4


def test_a_guard_is_not_killed_for_a_stop_that_has_time_nor_for_a_fault_of_its_node(bench):
    bench.guard.silent, bench.guard.silent_for_s = True, 0.1
    bench.run(StopPostgres(StopMode.FAST))
    bench.guard.silent_for_s = 0.0
    bench.run(StopPostgres(StopMode.IMMEDIATE))

    assert bench.guard.calls == []


def test_what_is_done_at_every_look_is_told_once(bench):
    """An immediate shutdown that hangs is signalled twenty times a second."""
    for _ in range(3):
        bench.run(StopPostgres(StopMode.IMMEDIATE))
    assert len(bench.said.named("action.done")) == 1
    bench.run()
    bench.run(StopPostgres(StopMode.IMMEDIATE))

    assert len(bench.said.named("action.done")) == 2
    assert bench.guard.calls == ["immediate"] * 4


@pytest.mark.parametrize("action", [StartPrimary(5), Promote(5, 3)], ids=str)
def test_r4_nothing_is_opened_with_the_lease_of_another_epoch(bench, action):
    bench.lease = Lease(4, 1005.0)
    bench.run(action, seen=standby("pg1"))
    assert bench.local.began == []

    bench.lease = Lease(5, 1005.0, reads_until_s=1001.0)
    bench.run(action, seen=standby("pg1"))
    assert bench.local.began == [Deadline(5, 1005.0 - POLICY.guard_margin_s, POLICY.guard_margin_s / 2, 1001.0)]
    assert bench.notes.value.epoch == 5, "obeyed, on disk, before it is done"


def test_r13_a_renewed_incarnation_is_another_one_of_the_present_recovery(bench):
    bench.local.data_dir = bench.directory
    bench.consensus.state = apply(bench.consensus.state, Recovered(7, {"pg1": "inc-pg1"})).state
    bench.run(RenewIncarnation())
    first = read_incarnation(bench.directory)
    bench.run(RenewIncarnation())

    assert first.recovery == 7
    assert first.id not in {"", "inc-pg1", read_incarnation(bench.directory).id}


def test_one_proposal_of_a_kind_at_a_time(bench):
    announced = Announce(member("pg1"))
    bench.run(Propose(RELEASE), Propose(announced), Propose(RELEASE))

    assert bench.run(Propose(RELEASE)) == [RELEASE, announced]


def test_what_became_of_a_proposal_is_noted_in_the_thread_of_the_loop(bench):
    """The raft thread, which brings the answer, only wakes: a log that blocks or fails must not hold it up."""
    bench.run(Propose(replace(RELEASE, epoch=3)))
    bench.consensus.commit()
    assert (bench.woken, bench.said.events) == (1, [])

    bench.run()
    assert bench.said.named("proposal.refused")[0]["reason"].startswith("epoch.moved")


def test_nothing_is_proposed_from_a_state_that_does_not_show_yet_what_the_last_one_did(bench):
    before = bench.consensus.index
    bench.run(Propose(Rebuild("pg2")))
    bench.consensus.commit()

    assert len(bench.run(Propose(Rebuild("pg2")), Propose(Rebuild("pg3")), index=before)) == 1
    assert len(bench.run(Propose(Rebuild("pg3")))) == 2


def test_a_proposal_of_which_nothing_is_known_is_made_again(bench):
    bench.run(Propose(RELEASE))
    bench.consensus.lose()

    assert bench.run(Propose(RELEASE)) == [RELEASE, RELEASE]


@pytest.mark.parametrize("fate", [Consensus.refuse, Consensus.commit])
def test_what_was_refused_is_proposed_again_after_a_pause(bench, monkeypatch, fate):
    """The refusal wakes the loop: otherwise it would be proposed as fast as the log takes it."""
    clock, refused = Clock.of(monkeypatch, executor), replace(RELEASE, epoch=3)
    bench.run(Propose(refused))
    fate(bench.consensus)
    for _ in range(3):
        bench.run(Propose(refused))
        clock.now_s += REFUSED_PAUSE_S / 4
    assert bench.consensus.commands == [refused]

    clock.now_s += REFUSED_PAUSE_S
    assert bench.run(Propose(refused)) == [refused, refused]


def test_what_was_refused_is_proposed_at_once_when_the_state_has_changed(bench):
    bench.run(Propose(Rebuilt("pg2", "new")))
    bench.consensus.commit()
    bench.run(Propose(Rebuilt("pg2", "new")))
    assert len(bench.said.named("proposal.refused")) == len(bench.consensus.commands) == 1

    bench.consensus.state = apply(bench.consensus.state, Rebuild("pg2")).state
    assert len(bench.run(Propose(Rebuilt("pg2", "new")))) == 2


def test_notes_are_kept_as_they_are_on_the_disk(bench):
    bench.run(NoteFenced(4))
    bench.run(NoteFenced(3))

    assert NotesFile(bench.directory / "notes.json").value == bench.notes.value == Notes(fenced_epoch=4)


class Slow:
    def create_slot(self, name):
        pass


def test_a_lease_is_renewed_between_orders_that_may_each_take_their_limit(bench):
    """A new primary makes a slot for every member."""
    bench.local.monitor = Slow()
    bench.run(CreateSlots(("pg2", "pg3")))
    assert len(bench.renewals) == 2


class Full:
    """The monitor of a PostgreSQL whose slots all belong to others."""

    def create_slot(self, name):
        raise PostgresError("SELECT", 1, ["ERROR:  all replication slots are in use"])


def test_r14_a_promotion_is_recorded_also_where_there_is_no_room_for_slots(bench):
    """Else the others elect again after a minute, though it is open."""
    promoted = Promoted(4, "pg1", 2, 1, 8, "")
    bench.local.monitor = Full()

    assert bench.run(CreateSlots(("pg2", "pg3")), Propose(promoted)) == [promoted]
    bench.run(CreateSlots(("pg2", "pg3")))
    assert len(bench.said.named("action.failed")) == 1
