"""What the node's observer makes of a real PostgreSQL: checkpoints that fail, files that cannot be read."""

import os
import signal
import time
from dataclasses import replace
from types import SimpleNamespace

import pytest

from appliance.cluster.config import Policy
from appliance.cluster.records import Config
from appliance.cluster.state import ClusterState
from appliance.cluster.values import Appointment, LeaseStatus, Member, NodeRole, Position
from appliance.config.model import NodeConfig
from appliance.guard.client import GuardStatus, Postmaster
from appliance.ha.agent.upstream import SILENT_LIMIT_S
from appliance.ha.model.actions import Checkpoint
from appliance.ha.model.observation import Notes, PlaceSeen, StorageSeen
from appliance.node.instance.manager import LocalPostgres
from appliance.node.instance.observer import LOOK_LIMIT_S
from appliance.node.instance.pending_actions import PendingActions
from appliance.node.runtime.clock import boottime_s
from appliance.postgres.client.monitor import ORDER_LIMIT_S
from appliance.postgres.config.settings import settings_differ
from appliance.postgres.datadir.control import ControlState
from appliance.postgres.datadir.directory import inspect, processes_in
from appliance.postgres.log.errors import plain
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.wal.segments import oldest_lsn
from tests.harness.observer import observer_of
from tests.postgres.instance.commits import stopped
from tests.postgres.instance.test_rewind import remove_old_wal

TERMINATE = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE query = 'CHECKPOINT'"
UNINITIALISED = ClusterState()
INITIALISED = ClusterState(system_identifier="1")
ME = Member("pg1", NodeRole.DATA, "127.0.0.1:7400", "http://127.0.0.1:8008", "127.0.0.1:5432")


@pytest.fixture
def node(primary):
    return observed(primary)


def observed(primary, probe=None):
    """Its observer, beside a guard that says what a guard would say."""
    postmaster = Postmaster(primary.process.pid, 0.0, primary.data_dir)
    guard = GuardStatus(1, 1, True, postmaster, False, None, None, None, None)
    config = NodeConfig.read(
        {
            "name": ME.name,
            "cluster": "c",
            "members": {ME.name: "127.0.0.1:7400"},
            "state_dir": str(primary.root / "state"),
            "postgresql": {
                "listen": f"127.0.0.1:{primary.port}",
                "data_dir": str(primary.data_dir),
                "socket_dir": str(primary.root),
            },
        }
    )
    config.state_dir.mkdir(exist_ok=True)
    local = LocalPostgres(config, primary.binaries, None, primary.monitor)
    local.log_file = primary.root / "log"
    local.files.settings_differ = lambda *_: settings_differ(primary.data_dir, primary.settings)
    local.files.pending = lambda *_: {}
    pending_actions = PendingActions()
    observer = observer_of(ME, local, pending_actions, probe=probe)

    def look(state=UNINITIALISED):
        return observer.poll(state, Policy(), guard, Notes(), None, None, {})

    def checkpoint(operation):
        """As the executor begins one."""
        assert primary.monitor.checkpoint(20)
        pending_actions.checkpoint_began(Checkpoint(operation), boottime_s())

    return SimpleNamespace(poll=look, checkpoint=checkpoint, pending_actions=pending_actions)


class Probe:
    """Says what the test says."""

    def __init__(self, stalled_s):
        self.stalled_s, self.patience_s = stalled_s, 0.0

    def poll(self, patience_s):
        self.patience_s = patience_s
        return StorageSeen(PlaceSeen(stalled_s=self.stalled_s))


def test_files_on_a_disk_that_hangs_are_compared_when_it_answers_again(primary):
    """Reading them would wait with it; until then they may differ."""
    probe = Probe(1.1)
    node = observed(primary, probe)
    assert node.poll().settings_changed
    probe.stalled_s = 0.0
    assert not node.poll().settings_changed
    probe.stalled_s = 1.1
    assert not node.poll().settings_changed, "what was compared before still holds"


def test_slots_that_others_use_up_are_an_error_with_a_remedy_and_not_of_the_look(primary, node):
    for number in range(32):
        primary.monitor.create_slot(f"others_{number}")
    with pytest.raises(PostgresError) as found:
        primary.monitor.create_slot("pg2")
    assert plain(found.value.lines).startswith("all replication slots are in use")
    assert len(node.poll().instance.slots) == 32


def test_an_order_that_postgresql_does_not_answer_counts_as_time_that_the_disk_was_watched(primary):
    """Else a disk that keeps every order waiting would never count as hung."""
    probe = Probe(0.0)
    observed(primary, probe).poll()
    assert probe.patience_s > LOOK_LIMIT_S + ORDER_LIMIT_S


def test_a_stop_that_only_waits_for_a_hung_standby_shows_and_is_clean_if_it_is_cut_short(primary, member):
    """A walsender waits for wal_sender_timeout; what is written is all there by then."""
    standby = member("pg2")
    assert standby.clone(primary).ok
    standby.follow(primary)
    standby.start(standby=True)
    standby.until(lambda seen: seen.streaming)
    standby.caught_up(primary)
    node = observed(primary)
    receiver = int(standby.value("SELECT pid FROM pg_stat_wal_receiver"))
    os.kill(receiver, signal.SIGSTOP)
    try:
        assert node.poll().shut_down_s is None
        node.pending_actions.stop_s = boottime_s()
        primary.process.send_signal(signal.SIGINT)
        until(node, lambda seen: seen.shut_down_s is not None and seen.shut_down_s > 0.5)
        assert primary.process.poll() is None
        primary.crash()
    finally:
        os.kill(receiver, signal.SIGCONT)
    assert inspect(primary.data_dir, primary.binaries).control.state is ControlState.SHUT_DOWN


def until(node, claim, limit_s=10.0, state=UNINITIALISED):
    until_s = time.monotonic() + limit_s
    while not claim(seen := node.poll(state)):
        assert time.monotonic() < until_s, seen
        time.sleep(0.02)
    return seen


def test_a_checkpoint_that_failed_was_not_made_and_another_one_may_be(primary, node):
    with stopped(int(primary.value("SELECT pid FROM pg_stat_activity WHERE backend_type = 'checkpointer'"))):
        node.checkpoint("op1")
        assert node.poll().checkpointing
        until(node, lambda seen: primary.sql(TERMINATE) != [])
        seen = until(node, lambda seen: not seen.checkpointing)
    assert seen.checkpointed_operation == ""
    assert "terminating connection" in seen.failed_checkpoint.error
    assert seen.failed_checkpoint.seconds < 1.0

    node.checkpoint("op1")
    seen = until(node, lambda seen: not seen.checkpointing)
    assert (seen.checkpointed_operation, seen.failed_checkpoint) == ("op1", None)


def test_t2_a_detached_standby_votes_on_the_timeline_of_its_wal(pair, member):
    """Its receiver went over to the new timeline; until the next restartpoint the control file names the old one."""
    primary, standby = pair
    third = member("pg3")
    assert third.clone(primary).ok
    third.follow(primary)
    third.start(standby=True)
    primary.sql("CREATE TABLE public.t AS SELECT 1 AS id")
    for one in (standby, third):
        one.caught_up(primary)
    primary.crash()
    standby.promote(4)
    third.follow(standby)
    third.reload()
    third.until(lambda seen: seen.streaming and seen.timeline == 4)
    standby.sql("INSERT INTO public.t VALUES (2)")
    end = third.caught_up(standby).position_lsn
    third.follow(None)
    third.reload()
    node = observed(third)
    # Between the receiver's end and its next wait recovery looks through archive and pg_wal: no vote in that moment.
    seen = until(node, lambda seen: not seen.instance.receiver_running and seen.instance.replay_waits)

    assert seen.instance.checkpoint_timeline == 1
    assert (seen.instance.timeline, seen.instance.lsn) == (4, end)


def test_r6_wal_that_cannot_be_read_is_no_vote_and_no_end_of_the_looking(pair):
    """A file that somebody copied there with another owner, or a bad sector."""
    _, standby = pair
    standby.follow(None)
    standby.reload()
    node = observed(standby)
    until(node, lambda seen: not seen.instance.receiver_running and seen.instance.replay_waits)
    wal_dir = standby.data_dir / "pg_wal"
    present = max(path.name for path in wal_dir.glob("0" * 7 + "1" + "?" * 16))
    unreadable = wal_dir / f"00000002{present[8:]}"
    unreadable.mkdir()
    assert node.poll().instance is None
    unreadable.rename(wal_dir / f"{int(present, 16) + 1:024X}")
    assert node.poll().instance is not None

    standby.stop()  # the guard of this test says that it runs
    seen = until(node, lambda seen: seen.answer_age_s > SILENT_LIMIT_S, state=INITIALISED)
    assert (seen.instance, seen.directory.wal_end_lsn) == (None, None)


def test_r15_a_standby_that_hangs_lacks_no_wal_though_that_of_its_start_is_long_gone(pair):
    """Or it would be cloned for having hung a few seconds."""
    primary, standby = pair
    standby.settings = replace(standby.settings, parameters={**standby.settings.parameters, "wal_keep_size": "0"})
    standby.reload()
    node = observed(standby)
    first = node.poll(INITIALISED).directory
    for _ in range(3):
        remove_old_wal(primary)
        standby.caught_up(primary)
        standby.sql("CHECKPOINT")
    replayed_lsn, control = standby.seen().replayed_lsn, inspect(standby.data_dir, standby.binaries).control
    assert oldest_lsn(standby.data_dir / "pg_wal", replayed_lsn, control.wal_segment_bytes) > first.checkpoint_lsn

    with stopped(*processes_in(standby.data_dir)):
        seen = until(node, lambda seen: seen.directory.wal_end_lsn is not None, state=INITIALISED).directory
    assert seen.wal_end_lsn >= replayed_lsn >= seen.min_recovery_lsn


def test_t2_recovery_waits_for_more_only_when_all_local_wal_is_replayed(pair):
    primary, standby = pair
    standby.sql("SELECT pg_wal_replay_pause()")
    standby.until(lambda seen: seen.replay_paused)
    primary.sql("CREATE TABLE public.t AS SELECT generate_series(1, 1000) AS id")
    end = primary.seen().flushed_lsn
    standby.until(lambda seen: seen.received_lsn >= end)
    node = observed(standby)
    seen = node.poll().instance
    assert seen.replayed_lsn < end <= seen.received_lsn == seen.lsn
    assert not seen.replay_waits
    standby.sql("SELECT pg_wal_replay_resume()")
    seen = until(node, lambda seen: seen.instance.replay_waits).instance

    assert seen.replayed_lsn == seen.lsn >= end


def test_settings_that_cannot_be_rendered_are_to_be_applied_which_says_why(primary, node):
    assert not node.poll().settings_changed
    primary.settings = replace(primary.settings, parameters={"work mem": "1MB"})

    assert node.poll(replace(UNINITIALISED, config=Config(1))).settings_changed


@pytest.mark.parametrize("content", ["garbage\n", "1\t0/"])
def test_a_history_that_cannot_be_read_is_not_known(primary, node, content):
    (primary.data_dir / "pg_wal" / "00000002.history").write_text(content)
    mine = Appointment(2, "pg1", "", 2, Position(1, 0))

    assert node.poll(replace(UNINITIALISED, appointment=mine, lease=LeaseStatus.HELD)).switch == {}
