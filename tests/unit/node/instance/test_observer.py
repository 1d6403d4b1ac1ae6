"""From what PostgreSQL and its files say to what the rules see."""

import subprocess
from dataclasses import replace
from types import SimpleNamespace

import pytest

from appliance.cluster.apply import apply
from appliance.cluster.commands import Recovered
from appliance.cluster.config import Policy
from appliance.cluster.state import ClusterState
from appliance.cluster.values import Election
from appliance.guard.client import Postmaster
from appliance.ha.model.disk.directory_kind import DirectoryKind
from appliance.ha.model.linked.source import NO_SOURCE
from appliance.ha.model.logical_slots import NO_LOGICAL
from appliance.ha.model.observation import Notes
from appliance.ha.model.predicates import strange
from appliance.node.instance import observer as module
from appliance.node.instance import reader
from appliance.node.instance.configuration import Configuration
from appliance.node.instance.convert import directory_seen, identified, instance_seen, upstream_address
from appliance.node.instance.desired_settings import Conditions
from appliance.node.instance.pending_actions import PendingActions
from appliance.node.instance.preloaded_module import CommitWaitModule, SessionModule
from appliance.node.instance.watches import replay
from appliance.postgres.client.status_query import StatusCache, read_answer
from appliance.postgres.config.pending_restart import FixedParameter
from appliance.postgres.datadir.control import ControlData, ControlState
from appliance.postgres.datadir.directory import Directory
from appliance.postgres.datadir.incarnation import INCARNATION_FILE, NONE, Incarnation, write_incarnation
from tests.harness.observer import observer_of
from tests.unit.cluster.building import state, vacant
from tests.unit.ha.building import primary
from tests.unit.node.building import STATUS, Clock

CONTROL = ControlData(
    system_identifier="7423", state=ControlState.IN_PRODUCTION, checkpoint_lsn=100, timeline=2,
    min_recovery_lsn=0, min_recovery_timeline=0, checksums=True, wal_log_hints=False, wal_segment_bytes=1 << 24,
    max_connections=100, max_worker_processes=8, max_wal_senders=10, max_prepared_xacts=0, max_locks_per_xact=64,
)  # fmt: skip
FOUND = Directory(DirectoryKind.CLUSTER, control=CONTROL)
LOOKED = """{"in_recovery": true, "wal_file": null, "flushed_lsn": null, "received_lsn": "0/3000060",
 "replayed_lsn": "0/3000028", "replay_timestamp": null, "replay_pause": "not paused",
 "replay_waits_for": "RecoveryWalStream", "postmaster_start_time": 1700000000.5,
 "primary_conninfo": "user=x host=10.0.0.1 port=5432", "sync_version": null,
 "redo_lsn": "0/1000000", "checkpoint_timeline": 1, "recovery_timeline": 1,
 "receiver": {"status": "streaming", "received_tli": 2}, "walsenders": null, "slots": [
  {"slot_name": "appliance_pg2", "slot_type": "physical", "active": true, "wal_status": "reserved",
   "restart_lsn": "0/2000060"},
  {"slot_name": "appliance_pg3", "slot_type": "physical", "active": false, "wal_status": "lost"},
  {"slot_name": "backup", "slot_type": "physical", "active": false, "wal_status": null}],
 "conf_load_time": "now", "fixed": [
  {"name": "max_connections", "running": "100", "pending": true, "filed": "60"},
  {"name": "wal_level", "running": "replica", "pending": false, "filed": null}]}"""


INC = Incarnation("inc", 7)
LOST = apply(state(), Recovered(7, {})).state


@pytest.mark.parametrize(
    ("written", "was_primary", "shut_down"),
    [
        (ControlState.IN_PRODUCTION, True, False),
        (ControlState.SHUT_DOWN, True, True),
        (ControlState.SHUTTING_DOWN, True, False),
        (ControlState.IN_CRASH_RECOVERY, True, False),
        (ControlState.SHUT_DOWN_IN_RECOVERY, False, True),
        (ControlState.IN_ARCHIVE_RECOVERY, False, False),
        (ControlState.STARTING_UP, False, False),
    ],
)
def test_the_control_file_says_who_wrote_it_last(written, was_primary, shut_down):
    seen = directory_seen(replace(FOUND, control=replace(CONTROL, state=written)), INC, 0)

    assert (seen.was_primary, seen.shut_down) == (was_primary, shut_down)
    assert (seen.system_identifier, seen.checkpoint_lsn, seen.incarnation) == ("7423", 100, "inc")


def test_the_newest_timeline_of_the_control_file_counts():
    """Right after a promotion the last checkpoint is still on the old timeline."""
    promoted = replace(CONTROL, timeline=2, min_recovery_timeline=3)

    assert directory_seen(replace(FOUND, control=promoted), INC, 0).timeline == 3


def test_r13_an_unfinished_rewind_takes_the_incarnation_away():
    seen = directory_seen(replace(FOUND, rewind_unfinished=True), INC, 0)
    assert (seen.incarnation, seen.recovery) == ("", 7), "after which recovery it was written stays (R13a)"
    assert seen.half_rewound


def test_r13a_an_incarnation_that_cannot_be_read_just_now_is_a_problem_and_not_another_history(tmp_path):
    """Else a primary without a file descriptor to spare would be stopped for it."""
    assert identified(FOUND, tmp_path) == (FOUND, NONE)
    write_incarnation(tmp_path, INC)
    assert identified(FOUND, tmp_path) == (FOUND, INC)
    (tmp_path / INCARNATION_FILE).unlink()
    (tmp_path / INCARNATION_FILE).mkdir()
    seen = directory_seen(*identified(FOUND, tmp_path), 0)
    assert seen.problem == f"{tmp_path / INCARNATION_FILE} cannot be read: Is a directory"
    assert strange(LOST, replace(primary(), directory=seen)) is None


def test_a_directory_that_cannot_be_read_is_a_problem_and_no_member():
    seen = directory_seen(replace(FOUND, control=None, problem="of PostgreSQL 14"), INC, 99)

    assert (seen.problem, seen.incarnation, seen.system_identifier, seen.stray_pid) == ("of PostgreSQL 14", "", "", 99)


def test_an_answer_of_a_standby():
    answer, _ = read_answer(LOOKED, StatusCache(), 150014)
    seen = instance_seen(answer, state())

    assert (seen.in_recovery, seen.timeline, seen.checkpoint_timeline) == (True, 2, 1)
    assert (seen.lsn, seen.received_lsn, seen.replayed_lsn) == (0x3000060, 0x3000060, 0x3000028)
    assert (seen.receiver_running, seen.streaming, seen.upstream) == (True, True, "10.0.0.1:5432")
    assert seen.slots == {"appliance_pg2", "appliance_pg3", "backup"}
    assert seen.slot_wal == {"appliance_pg2": 0x1000000}
    assert (seen.idle_slots, seen.lost_slots) == ({"appliance_pg3", "backup"}, {"appliance_pg3"})
    assert answer.fixed == (
        FixedParameter("max_connections", "100", "60"),
        FixedParameter("wal_level", "replica", None),
    )


def test_a_standby_that_never_received_anything_has_what_it_replayed():
    nothing_received = LOOKED.replace('"received_lsn": "0/3000060"', '"received_lsn": null')
    answer, _ = read_answer(
        nothing_received.replace('"receiver": {', '"receiver": null, "x": {'), StatusCache(), 150014
    )
    seen = instance_seen(answer, state())

    assert (seen.lsn, seen.received_lsn, seen.receiver_running, seen.streaming) == (0x3000028, 0, False, False)
    assert seen.timeline == 1


@pytest.mark.parametrize(
    ("conninfo", "address"),
    [
        ("user=replicator host=10.0.0.1 port=5432 passfile=/x", "10.0.0.1:5432"),
        ("host=fd00::1 port=5433", "[fd00::1]:5433"),
        ("", ""),
        ("host=10.0.0.1", ""),
        ("host=10.0.0.1 port=abc", ""),
        ("nonsense", ""),
    ],
)
def test_the_upstream_is_read_from_our_own_connection_string(conninfo, address):
    assert upstream_address(conninfo) == address


def nothing_there(directory):
    """`LocalPostgres` of a node without data."""
    return SimpleNamespace(
        config=SimpleNamespace(
            name="pg1",
            adopt=None,
            pgbouncer=None,
            state_dir=directory,
            postgresql=SimpleNamespace(data_dir=directory / "data", socket_dir=directory, port=5432),
        ),
        data_dir=directory / "data",
        binaries=SimpleNamespace(major=0),
        log_file=directory / "log",
        commit_wait=CommitWaitModule(directory),
        session_module=SessionModule(directory),
        monitor=SimpleNamespace(
            checkpointing=False,
            checkpoint_error=None,
            refusal="",
            aim=lambda *_: None,
            go_home=lambda: True,
            wrong_line=lambda: "",
            execute=lambda *_, **__: [],
            ask_with_defaults=lambda _: [],
        ),
        installation=SimpleNamespace(
            logical=SimpleNamespace(observe=lambda *_: NO_LOGICAL, inputs=()),
            source=SimpleNamespace(observe=lambda *_: NO_SOURCE, alerts=()),
            configuration=Configuration(None, directory / "data", directory),
        ),
        passwords=SimpleNamespace(credentials=None),
        desired=SimpleNamespace(
            conditions=Conditions(),
            parameters={},
            certificate=lambda: None,
            configuration_alerts=lambda *_, **__: (),
        ),
        files=SimpleNamespace(told=None, started_detached=False),
        server=SimpleNamespace(log_begin=0, confirm_start=lambda **_: None),
        jobs=SimpleNamespace(current=None),
        builder=SimpleNamespace(lost=lambda: None, replaced_kept_s=lambda: None),
    )


def test_r6_positions_hold_when_the_look_before_showed_that_no_more_wal_comes(tmp_path):
    """A look takes time: its positions may be older than the end of a receiver that it does not show any more."""
    local = nothing_there(tmp_path)
    local.files.pending = lambda *_: {}
    for question in ("check_loaded", "settings_differ", "refuses_reload"):
        setattr(local.files, question, lambda *_: None)
    observer = observer_of(primary().me, local)
    runs = replace(STATUS, postmaster=Postmaster(99, 0.0, tmp_path))

    def moving(*changes):
        said = LOOKED
        for change in changes:
            said = said.replace(*change)
        local.monitor.poll = lambda _: read_answer(said, StatusCache(), 150014)[0]
        return observer.poll(state(), Policy(), runs, Notes(), None, None, {}).instance.moving

    detached = ('"user=x host=10.0.0.1 port=5432"', '""'), ('"receiver": {', '"receiver": null, "x": {')
    assert [moving(), moving(*detached), moving(*detached)] == [True, True, False]
    moving(detached[1])
    assert [moving(*detached), moving(*detached)] == [True, False], "without a receiver it had a source still"
    local.monitor.poll = lambda _: None
    assert observer.poll(state(), Policy(), runs, Notes(), None, None, {}).instance is None
    assert moving(*detached), "another PostgreSQL may run since"


def test_an_election_is_as_old_as_this_process_has_seen_one_open_without_a_pause(tmp_path, monkeypatch):
    clock = Clock.of(monkeypatch, module, reader)
    observer = observer_of(primary().me, nothing_there(tmp_path))

    def electing_s(present, later_s):
        clock.now_s += later_s
        return observer.poll(present, Policy(), STATUS, Notes(), None, None, {}).electing_s

    assert electing_s(state(), 9.0) == 0.0
    assert electing_s(vacant(), 2.0) == 2.0
    assert electing_s(vacant(epoch=6, election=Election(6, "another")), 3.0) == 5.0
    assert electing_s(state(), 1.0) == 0.0


def test_r12_a_replaced_directory_is_no_older_than_it_was_seen_whatever_the_wall_clock_says(tmp_path, monkeypatch):
    clock = Clock.of(monkeypatch, module, reader)
    local = nothing_there(tmp_path)
    observer = observer_of(primary().me, local)

    def kept_s(by_the_wall_clock_s):
        local.builder.replaced_kept_s = lambda: by_the_wall_clock_s
        return observer.poll(ClusterState(), Policy(), STATUS, Notes(), None, None, {}).replaced_kept_s

    clock.now_s += 9000.0
    assert kept_s(None) is None
    clock.now_s += 5.0
    assert kept_s(7200.0) == 5.0
    clock.now_s += 3600.0
    assert kept_s(10800.0) == 3605.0
    assert kept_s(3.0) == 3.0, "another one"


def test_idle_replay_is_measured_for_one_startup_process_at_a_time(tmp_path, monkeypatch):
    clock, used = Clock.of(monkeypatch, module, reader), [(7, 1, 1)]
    monkeypatch.setattr(replay, "_used_by_startup", lambda _: used[0])
    monkeypatch.setattr(reader, "inspect", lambda *_, **__: replace(FOUND, standby_signal=True))
    local, pending_actions = nothing_there(tmp_path), PendingActions()
    local.monitor.poll = lambda _: None
    observer = observer_of(primary().me, local, pending_actions)
    runs = replace(STATUS, postmaster=Postmaster(99, 0.0, tmp_path))

    def still_s(guard, later_s=1.0):
        clock.now_s += later_s
        return observer.poll(state(), Policy(), guard, Notes(), None, None, {}).replay_still_s

    assert max(still_s(runs) for _ in range(12)) > 5.0
    pending_actions.stop_s, used[0] = clock.now_s, None
    assert still_s(runs) > 5.0
    assert still_s(STATUS) == 0.0
    pending_actions.stop_s = None
    used[0] = (8, 0, 0)
    assert still_s(runs) == 0.0, "another one replays"


@pytest.mark.parametrize("fault", ["damaged", "foreign", "unreadable", "absent"])
def test_r11_a_bad_pid_file_is_no_crash_while_the_guard_is_silent(tmp_path, fault):
    local = nothing_there(tmp_path)
    local.data_dir.mkdir()
    local.monitor.poll = lambda _: None
    observer, file = observer_of(primary().me, local), local.data_dir / "postmaster.pid"

    def runs():
        return observer.poll(ClusterState(), Policy(), None, Notes(), None, None, {}).postmaster is not None

    with subprocess.Popen(["cat"], stdin=subprocess.PIPE, cwd=local.data_dir) as postmaster:
        file.write_text(f"{postmaster.pid}\n")
        assert runs()
        file.unlink()
        if fault == "unreadable":
            file.mkdir()
        elif fault != "absent":
            file.write_text("1\n" if fault == "foreign" else "\0\0")
        assert runs()
    assert not runs()
