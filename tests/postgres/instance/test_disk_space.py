"""Writes that are refused for want of disk space, and a server whose connections are all taken: the appliance's own
orders and looks go on.
"""

import time
from contextlib import ExitStack, closing
from dataclasses import replace
from functools import partial

import psycopg
import pytest

from appliance.node.probe import try_door
from appliance.postgres.client.fillers import end_fillers
from appliance.postgres.client.monitor import Monitor
from appliance.postgres.util import disk_space

WRITE = "CREATE TABLE public.written AS SELECT 1 AS id"


def refuse(primary, *, refuses):
    primary.settings = replace(primary.settings, refuses_writes=refuses)
    primary.reload()
    return primary.until(lambda seen: seen.refuses_writes is refuses)


def connect(primary, **more):
    return psycopg.connect(
        host=str(primary.root), port=primary.port, user="postgres", dbname="postgres", autocommit=True, **more
    )


def _take_all(primary, sessions):
    """More than once, as a session that was refused, or has just ended, still has its place for a moment."""
    refused = 0
    while refused < 5:
        try:
            sessions.enter_context(connect(primary))
        except psycopg.OperationalError as error:
            if "too many clients" not in str(error):
                raise
            refused += 1
            time.sleep(0.05)


def test_new_transactions_are_read_only_unless_they_ask_for_more(primary):
    assert not primary.seen().refuses_writes
    with connect(primary) as before:
        refuse(primary, refuses=True)
        with connect(primary) as after:
            for session in (before, after):
                with pytest.raises(psycopg.errors.ReadOnlySqlTransaction):
                    session.execute(WRITE)
            after.execute("BEGIN READ WRITE")
            after.execute(WRITE)
            after.execute("DROP TABLE public.written")
            after.execute("COMMIT")
        with pytest.raises(psycopg.OperationalError, match="read-only"):
            connect(primary, target_session_attrs="read-write")
        refuse(primary, refuses=False)
        before.execute(WRITE)


def test_the_appliances_own_orders_are_not_refused(primary):
    refuse(primary, refuses=True)
    primary.monitor.create_slot("one")
    primary.monitor.mark_wal()
    primary.monitor.execute(WRITE)
    primary.monitor.drop_slot("one")
    assert primary.monitor.checkpoint(limit_s=20)
    while primary.monitor.checkpointing:
        primary.seen()
    assert primary.monitor.checkpoint_error is None


def test_with_all_connections_taken_looks_go_on_and_the_postmaster_still_answers(primary):
    """Also those that are reserved for superusers."""
    primary.settings = replace(primary.settings, parameters={**primary.settings.parameters, "max_connections": "8"})
    primary.stop()
    primary.start()
    primary.seen()
    with ExitStack() as sessions:
        _take_all(primary, sessions)
        for _ in range(3):
            primary.seen()
        assert try_door(str(primary.data_dir), str(primary.root / f".s.PGSQL.{primary.port}")) == {}
        seen = Monitor(primary.root, primary.port).poll(1)
    assert seen is not None, "a new node process comes in as a walsender"
    assert not seen.in_recovery


def test_a_small_writer_and_an_idle_transaction_outlive_the_largest_writer(primary):
    end = partial(end_fillers, primary.monitor, pool=disk_space.pool(primary.data_dir))
    with closing(connect(primary)) as small, closing(connect(primary)) as large:
        for session in (small, large):
            session.execute("BEGIN; SELECT pg_current_xact_id()")
        written = {small.info.backend_pid: 16, large.info.backend_pid: 100}
        time.sleep(1.1)
        assert end(written, least_temporary_bytes=1) == []
        assert [int(line.split()[1]) for line in end(written, all_writers=True)] == [large.info.backend_pid]


def test_a_reader_is_a_filler_only_with_temporary_files(primary):
    spill = "SET work_mem = 64; DECLARE c CURSOR FOR SELECT * FROM generate_series(1, 50000); FETCH c"
    with connect(primary) as reader, connect(primary) as writer, connect(primary) as spiller:
        sessions = {reader: "SELECT 1", writer: WRITE, spiller: spill}
        for session, statement in sessions.items():
            session.execute(f"BEGIN; {statement}")
        pids = [session.info.backend_pid for session in sessions]
        ended = end_fillers(
            primary.monitor, dict.fromkeys(pids, 1), pool=disk_space.pool(primary.data_dir), all_writers=True
        )
        writer.close()
        spiller.close()
        assert {int(line.split()[1]) for line in ended} == {*pids[1:]}
