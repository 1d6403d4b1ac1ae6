"""Looks and orders with a limit, also at a server that is hung, starting or gone."""

import os
import signal
import time
from contextlib import ExitStack
from dataclasses import replace

import psycopg
import pytest

from appliance.postgres.client.monitor import Monitor
from appliance.postgres.config.pending_restart import awaits_restart
from appliance.postgres.util.errors import PostgresError, PostgresUnreachable
from tests.postgres.instance.commits import process_of, stopped


def test_a_primary_tells_what_it_is(primary, binaries):
    seen = primary.seen()
    assert not seen.in_recovery
    assert seen.timeline == seen.checkpoint_timeline == 1
    assert seen.flushed_lsn > 0
    assert seen.position_lsn == seen.flushed_lsn
    assert (seen.received_lsn, seen.replayed_lsn, seen.receiver) == (None, None, None)
    assert seen.server_version // 10000 == binaries.major
    assert abs(time.time() - seen.postmaster_start_time) < 60
    assert not any(fixed.filed for fixed in seen.fixed)
    assert (seen.walsenders, seen.slots) == ((), ())


def test_a_wal_receiver_that_is_still_connecting_is_reported(pair):
    primary, standby = pair
    first = standby.until(lambda seen: seen.streaming).receiver_pid
    with stopped(int((primary.data_dir / "postmaster.pid").read_text().split()[0])):
        os.kill(first, signal.SIGTERM)
        seen = standby.until(lambda seen: seen.receiver_pid not in (0, first))
        assert (seen.receiver, seen.receiver_pid) == ("connecting", process_of(standby, "walreceiver"))


def test_a_look_costs_little(primary, speed):
    primary.seen()
    backend = primary.value("SELECT pg_backend_pid()")
    began_s = time.process_time()
    for _ in range(100):
        primary.seen()
    speed("CPU time of a poll", (time.process_time() - began_s) / 100, 0.002)
    assert primary.value("SELECT pg_backend_pid()") == backend, "all polls use one connection"


def test_a_parameter_that_waits_for_a_restart_is_told_with_both_values_until_then(primary):
    """Also one that is on the command line, of which PostgreSQL itself never says so."""

    def waits():
        return awaits_restart(primary.seen().fixed, primary.settings, primary.data_dir)

    assert waits() == {}
    changed = {
        "max_connections": "60",
        "shared_buffers": "17MB",
        "wal_level": "logical",
        "track_commit_timestamp": "on",
    }
    primary.settings = replace(primary.settings, parameters={**primary.settings.parameters, **changed})
    primary.reload()
    primary.until(lambda seen: any(fixed.filed for fixed in seen.fixed))
    assert waits() == {
        "max_connections": ("100", "60"),
        "shared_buffers": (primary.value("SHOW shared_buffers"), "17MB"),
        "track_commit_timestamp": ("off", "on"),
        "wal_level": ("replica", "logical"),
    }
    primary.stop()
    primary.start()
    assert waits() == {}
    assert primary.value("SHOW max_connections") == "60"


def test_replay_that_waits_is_seen(pair):
    primary, standby = pair
    assert not standby.seen().replay_paused
    standby.sql("SELECT pg_wal_replay_pause()")
    primary.sql("CREATE TABLE public.t AS SELECT 1 AS id")
    standby.until(lambda seen: seen.replay_paused)
    seen = standby.until(lambda seen: seen.received_lsn > seen.replayed_lsn)
    assert seen.position_lsn == seen.received_lsn


@pytest.mark.parametrize("hung", ["backend", "postmaster"])
def test_a_hung_server_costs_the_limit_and_no_more(primary, hung, speed):
    primary.seen()
    if hung == "backend":
        pid = int(primary.value("SELECT pg_backend_pid()"))
    else:
        pid = primary.process.pid
        primary.monitor.close()  # a new connection needs the postmaster
    os.kill(pid, signal.SIGSTOP)
    try:
        began_s = time.monotonic()
        assert primary.monitor.poll(0.3) is None
        took_s = time.monotonic() - began_s
        assert took_s > 0.2
        speed("poll of a hung server", took_s, 0.5)
        if hung == "backend":  # the hung connection is given up: the next look has a new one
            assert primary.monitor.poll(1) is not None
        with pytest.raises(PostgresUnreachable, match="timed out waiting for a response"):
            Monitor(primary.root, primary.port).execute("SELECT pg_sleep(9)", limit_s=0.2)
    finally:
        os.kill(pid, signal.SIGCONT)
    primary.seen()


def take_all(primary, taken):
    while True:
        taken.append(psycopg.connect(host=str(primary.root), port=primary.port, user="postgres", dbname="postgres"))


def test_where_all_connections_are_taken_there_is_one_that_applications_cannot_take(primary):
    """Not the look alone: what is asked with values, a checkpoint, and what a new connection shows."""
    taken = []
    try:
        primary.monitor.close()
        with pytest.raises(psycopg.OperationalError, match="too many clients"):
            take_all(primary, taken)
        late = Monitor(primary.root, primary.port)
        for _ in range(2):
            seen = late.poll(2)
            assert seen is not None
            assert not seen.in_recovery
            assert seen.walsenders == (), "its own is nobody's standby"
        late.create_slot("appliance_pg9")
        assert {slot.name for slot in late.poll(2).slots} >= {"appliance_pg9"}
        late.drop_slot("appliance_pg9")
        assert late.execute("SELECT $1 || $2, $1 IS NULL", ["a'b\\c", "$1"]) == [["a'b\\c$1", "f"]]
        late.end_walsenders("nobody")
        assert late.mark_wal() > seen.flushed_lsn
        late.shown_sync_version()
        assert late.commits_wait() is False
        assert late.checkpoint(limit_s=20)
        while late.checkpointing:
            late.poll(2)
        assert late.checkpoint_error is None
        late.close()
    finally:
        for connection in taken:
            connection.close()


def test_a_server_that_is_gone_is_unknown_at_once(primary, speed):
    primary.seen()
    primary.crash()
    began_s = time.monotonic()
    assert primary.monitor.poll(600) is None  # waiting for this limit would exceed the timeout of the test
    speed("poll of a stopped server", time.monotonic() - began_s, 0.2)
    with pytest.raises(PostgresUnreachable, match=r"refused|No such file"):
        primary.sql("SELECT 1")
    primary.start()
    primary.seen()


def test_a_statement_that_is_refused_leaves_the_connection_usable(primary):
    pid = primary.value("SELECT pg_backend_pid()")
    with pytest.raises(PostgresError, match="does not exist"):
        primary.sql("SELECT nonsense")
    assert primary.value("SELECT pg_backend_pid()") == pid


def test_a_checkpoint_runs_beside_the_looks(primary):
    assert primary.monitor.checkpoint(limit_s=20)
    while primary.monitor.checkpointing:
        primary.seen()
    assert primary.monitor.checkpoint_error is None


def test_one_checkpoint_at_a_time_and_a_hung_one_is_given_up(primary, speed):
    checkpointer = int(primary.value("SELECT pid FROM pg_stat_activity WHERE backend_type = 'checkpointer'"))
    os.kill(checkpointer, signal.SIGSTOP)
    try:
        began_s = time.monotonic()
        assert primary.monitor.checkpoint(limit_s=0.5)
        assert not primary.monitor.checkpoint(limit_s=0.5)
        primary.seen()
        speed("two requests and a poll", time.monotonic() - began_s, 0.4)
        time.sleep(0.5)
        assert not primary.monitor.checkpointing
        assert "checkpoint: timed out" in primary.monitor.checkpoint_error
    finally:
        os.kill(checkpointer, signal.SIGCONT)


def test_a_slot_is_made_once_and_keeps_wal_from_then_on(primary):
    primary.monitor.create_slot("pg2")
    primary.monitor.create_slot("pg2")
    assert [slot.name for slot in primary.seen().slots] == ["pg2"]
    assert primary.value("SELECT restart_lsn IS NOT NULL FROM pg_replication_slots") == "t"


def test_slots_of_a_standby_move_on_as_far_as_it_has_replayed(pair):
    primary, standby = pair
    for name in ("pg1", "pg3"):
        standby.monitor.create_slot(name)
    began = {slot.name: slot.restart_lsn for slot in standby.seen().slots}
    for _ in range(3):
        primary.sql("SELECT pg_logical_emit_message(false, 'tests', 'something')")
        primary.sql("SELECT pg_switch_wal()")
    end_lsn = primary.seen().flushed_lsn
    standby.until(lambda seen: seen.replayed_lsn >= end_lsn)

    standby.monitor.advance_slots([("pg1", end_lsn), ("pg3", began["pg3"] - 8), ("nobody", end_lsn)])
    assert {slot.name: slot.restart_lsn for slot in standby.seen().slots} == began | {"pg1": end_lsn}
    standby.monitor.advance_slots([("pg1", end_lsn + (1 << 30))])
    assert standby.seen().slots[0].restart_lsn < end_lsn + (1 << 30)


def test_a_primary_cannot_be_promoted(primary):
    with pytest.raises(PostgresError, match="recovery is not in progress"):
        primary.monitor.promote()


def test_looks_go_on_when_every_connection_is_taken(primary, member):
    primary.sql("CREATE ROLE app LOGIN PASSWORD 'secret'")
    primary.settings = replace(primary.settings, parameters={**primary.settings.parameters, "max_connections": "14"})
    primary.stop()
    primary.start()
    primary.monitor.close()
    with ExitStack() as taken:
        while connection := connected(primary):
            taken.enter_context(connection)
        assert primary.seen()


def connected(primary):
    try:
        return psycopg.connect(host="127.0.0.1", port=primary.port, user="app", password="secret", dbname="postgres")
    except psycopg.OperationalError as error:
        assert "remaining connection slots" in str(error)  # noqa: PT017
        return None


def test_a_checkpoint_before_a_switchover_leaves_only_a_well_used_segment(primary):
    primary.sql("SELECT pg_switch_wal()")
    for size, switches in ((100, False), (6 << 20, True)):
        before = primary.value(f"SELECT pg_walfile_name(pg_logical_emit_message(true, 'x', repeat('x', {size})))")
        assert primary.monitor.checkpoint(20, switch_wal=True)
        primary.until(lambda _: not primary.monitor.checkpointing)
        assert primary.monitor.checkpoint_error is None
        assert (primary.value("SELECT redo_wal_file FROM pg_control_checkpoint()") > before) == switches


def test_a_new_session_with_the_same_answer_reads_pg_settings_only_once(primary):
    primary.monitor.close()
    first = primary.seen()
    primary.monitor.close()

    assert primary.seen().conf_load_time == first.conf_load_time
    assert primary.monitor._known.conf_load_time == first.conf_load_time


def test_a_server_whose_logins_outlast_the_limit_is_still_observed(primary):
    monitor = primary.monitor
    monitor.execute("ALTER SYSTEM SET pre_auth_delay = 1")
    monitor.execute("SELECT pg_reload_conf()")
    until_s = time.monotonic() + 20
    while monitor.execute("SHOW pre_auth_delay") != [["1s"]]:
        assert time.monotonic() < until_s
    monitor.close()

    assert monitor.poll(0.5) is None
    while monitor.poll(0.5) is None:
        assert time.monotonic() < until_s

    monitor.execute("ALTER SYSTEM RESET pre_auth_delay")
    monitor.execute("SELECT pg_reload_conf()")
