"""A member's part in a restore, and the checkpoint that removes released WAL, through the whole of `decide`."""

from dataclasses import replace

import pytest

from appliance.cluster.commands import Appoint, OpenElection, Promoted, Rebuild, ReleaseWithCause
from appliance.cluster.values import ASYNCHRONOUS, Position, Vote
from appliance.ha.agent.decide import decide
from appliance.ha.agent.restore import is_given_up
from appliance.ha.agent.storage import remove_wal
from appliance.ha.model.actions import (
    Checkpoint,
    Clone,
    ForgetIncarnation,
    NoteFenced,
    NoteNeedsClone,
    Pledge,
    Propose,
    StartStandby,
    StopMode,
    StopPostgres,
)
from appliance.ha.model.activity import STALL_LIMIT_S
from appliance.ha.model.backup.archiving import Archived
from appliance.ha.model.backup.restore_actions import InstallRestored
from appliance.ha.model.observation import FailedCheckpoint, Notes, PlaceSeen, StorageSeen
from tests.unit.cluster import backups
from tests.unit.cluster.backups import STAGED, after, restored, staging, stopping
from tests.unit.cluster.building import AT, LSN, REST, state, working
from tests.unit.ha.building import POLICY, instance, job, primary, standby, stopped

STOP = (StopPostgres(StopMode.FAST),)
INSTALL = (InstallRestored(STAGED.incarnation),)
INSTALLED = stopped(
    standby(),
    incarnation=STAGED.incarnation,
    timeline=3,
    checkpoint_lsn=STAGED.end.lsn,
    was_primary=True,
    shut_down=True,
    standby_signal=False,
)
MARKED = Notes(4, 4, needs_clone=True)
ELECTING = after(restored(), OpenElection(6, 5, "restore"))
MIB = 1 << 20


def actions(present, seen):
    return decide(present, seen, POLICY).actions


def test_the_cluster_serves_while_a_restore_is_staged():
    assert actions(staging(), primary()) == actions(staging(), standby()) == actions(stopping(), standby("pg3")) == ()
    assert actions(stopping(), standby()) == (Checkpoint("r1", repeat=True),)


def test_the_primary_gets_time_to_archive_and_releases_its_lease_only_when_it_is_down():
    assert actions(stopping(), primary()) == (Checkpoint("r1", repeat=True),)
    assert actions(stopping(), primary(checkpointed_operation="r1")) == STOP
    assert actions(stopping(), primary(stopping_s=STALL_LIMIT_S)) == ()
    assert actions(stopping(), primary(stopping_s=STALL_LIMIT_S + 1)) == (StopPostgres(StopMode.KILL),)
    for clean, end in ((True, Position(2, LSN - 100)), (False, None)):
        release = ReleaseWithCause(
            4, "pg1", f"restore r1: pg1 stopped {'cleanly' if clean else 'without a shutdown checkpoint'}", end
        )
        assert actions(stopping(), stopped(primary(), shut_down=clean)) == (NoteFenced(4), Propose(release))
    assert actions(backups.stopped(), stopped(primary(), shut_down=True)) == ()


def test_a_pause_postpones_the_stop():
    assert actions(replace(stopping(), pause=REST), primary()) == ()


def test_the_restored_directory_is_installed_after_the_log_names_it_and_postgresql_is_down():
    assert INSTALL[0] not in actions(backups.stopped(), stopped(standby()))
    assert actions(restored(), standby()) == STOP
    assert actions(restored(), stopped(standby())) == actions(ELECTING, stopped(standby())) == INSTALL
    assert actions(restored(), stopped(standby(job=job("install")))) == ()


def test_the_installed_directory_starts_as_a_standby_and_votes():
    assert actions(restored(), INSTALLED) == (StartStandby(""),)
    assert actions(ELECTING, INSTALLED) == (Pledge(6),)


def test_the_mark_of_a_directory_that_was_given_up_does_not_outlive_the_installation():
    assert actions(ELECTING, replace(INSTALLED, notes=MARKED)) == (NoteNeedsClone(needed=False),)


def test_a_node_that_restarts_with_an_old_state_does_not_install_again():
    assert actions(restored(), stopped(standby(notes=Notes(epoch=6)), incarnation="inc-later")) == ()


def test_the_old_data_serve_no_reads_and_do_not_vote():
    assert actions(restored(), standby("pg3")) == STOP
    assert actions(restored(), primary()) == (StopPostgres(StopMode.IMMEDIATE),)
    assert actions(ELECTING, stopped(standby("pg3"))) == actions(ELECTING, stopped(primary(), shut_down=True)) == ()


@pytest.mark.parametrize("old", [primary(), standby("pg3")], ids=["primary", "standby"])
def test_the_old_data_are_cloned_and_never_rewound(old):
    ballot, name = Vote(6, "pg2", STAGED.incarnation, STAGED.end), old.me.name
    opened = after(ELECTING, Appoint(6, "pg2", (ballot,), 4, ASYNCHRONOUS, "", AT), Promoted(6, "pg2", 4, 3, LSN))
    assert actions(opened, stopped(old, shut_down=True)) == (ForgetIncarnation(), Propose(Rebuild(name)))
    assert actions(after(opened, Rebuild(name)), stopped(old, shut_down=True, incarnation="")) == (Clone("pg2"),)


def test_delta_gives_up_the_directory_by_the_steps_of_a_clone_and_then_leaves_it_alone():
    present, marked = staging(delta=True), standby(notes=MARKED)
    assert (actions(present, standby()), actions(present, standby("pg3"))) == ((NoteNeedsClone(),), ())
    assert actions(present, marked) == (ForgetIncarnation(), Propose(Rebuild("pg2")))
    rebuilding, down = after(present, Rebuild("pg2")), stopped(marked, incarnation="")
    running = replace(marked, directory=down.directory)
    assert (actions(rebuilding, running), actions(rebuilding, down)) == (STOP, ())
    assert is_given_up(rebuilding, down)
    for seen in (running, stopped(marked), stopped(down, stray_pid=7), replace(down, job=job())):
        assert not is_given_up(rebuilding, seen)
    assert not is_given_up(present, down)


def test_delta_never_gives_up_the_primarys_directory():
    assert actions(staging(member="pg1", delta=True), primary()) == ()


def nearly_full(archived_mib=0, slot_mib=0, **changes):
    """The primary refuses writes at 1 GiB of WAL. `archived_mib` and `slot_mib` of that are still needed."""
    server = instance(primary=True, lsn=1024 * MIB, slot_wal={"cdc": slot_mib * MIB}, refuses_writes=True)
    base = {
        "storage": StorageSeen(PlaceSeen(free_bytes=512 * MIB, total_bytes=1 << 41)),
        "instance": server,
        "archived": Archived(2, (1024 - archived_mib) * MIB),
    }
    return primary(**base | changes)


@pytest.mark.parametrize("holder", ["archived_mib", "slot_mib"])
def test_one_checkpoint_runs_for_each_64_mib_of_released_wal(holder):
    (first,) = remove_wal(state(), nearly_full(**{holder: 512}), POLICY).actions
    assert isinstance(first, Checkpoint)
    assert remove_wal(state(), nearly_full(**{holder: 449}, checkpointed_operation=first.operation), POLICY) is None
    assert remove_wal(state(), nearly_full(**{holder: 448}, checkpointed_operation=first.operation), POLICY).actions


@pytest.mark.parametrize(
    "changes",
    [
        {"storage": StorageSeen(PlaceSeen(free_bytes=1 << 40, total_bytes=1 << 41))},
        {"storage": None},
        {"instance": None},
        {"instance": instance()},
        {"checkpointing": True},
        {"failed_checkpoint": FailedCheckpoint(0.5, "no space left")},
    ],
    ids=["enough space", "space unknown", "no answer", "standby", "checkpointing", "just failed"],
)
def test_no_checkpoint_runs(changes):
    assert remove_wal(state(), nearly_full(**changes), POLICY) is None


@pytest.mark.parametrize(
    ("oldest_mib", "keep", "runs"),
    [(832, None, True), (833, None, False), (0, None, False), (832, "256", False), (704, "256MB", True)],
)
def test_a_writable_primary_runs_it_only_for_wal_that_its_last_checkpoint_had_to_keep(oldest_mib, keep, runs):
    server = instance(primary=True, lsn=1024 * MIB, redo_lsn=1024 * MIB, oldest_lsn=oldest_mib * MIB)
    policy = replace(POLICY, parameters={"wal_keep_size": keep} if keep else {})
    assert (remove_wal(state(), nearly_full(instance=server), policy) is not None) is runs


def test_the_checkpoint_waits_for_a_restart_but_not_for_a_backup():
    assert remove_wal(working(), nearly_full(), POLICY) is None
    assert remove_wal(after(backups.enabled(), backups.backup()), nearly_full(), POLICY).actions
