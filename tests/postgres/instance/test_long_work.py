"""Statements and temporary servers run while they progress, and a rehearsal leaves the lock table to applications."""

import os
import re
import signal

import pytest

from appliance.features.upgrade.jobs import rehearsal
from appliance.features.upgrade.jobs.server import Server
from appliance.postgres.client.database import Database
from appliance.postgres.config.settings import server_argv, write_settings
from appliance.postgres.config.trial_start import run_once
from appliance.postgres.datadir.directory import postmaster_pid, processes_in
from appliance.postgres.util import stall
from appliance.postgres.util.errors import PostgresError, PostgresUnreachable
from tests.harness.slow_postgres import HANG, Delay, SlowPostgres
from tests.postgres.instance.commits import wait_for

pytestmark = pytest.mark.slow
TABLES = """DO $$BEGIN FOR n IN {} .. {} LOOP
  EXECUTE format('CREATE TABLE public.t%s (id int) PARTITION BY LIST (id);'
    ' CREATE VIEW public.v%1$s AS TABLE public.t%1$s', n);
  COMMIT; END LOOP; END$$"""


@pytest.fixture
def slow(tmp_path, monkeypatch):
    slow = SlowPostgres(tmp_path)
    for name, value in slow.environment.items():
        monkeypatch.setenv(name, value)
    monkeypatch.setattr(stall, "LIMIT_S", 2.0)
    return slow


def test_a_checkpoint_is_given_up_only_if_it_hangs(slow, primary):
    database = Database(str(primary.root), primary.port, primary.binaries.major)
    slow.set(Delay.CHECKPOINT, 5)
    assert database.ask("CHECKPOINT") == []
    slow.set(Delay.CHECKPOINT, HANG)
    with pytest.raises(PostgresUnreachable, match="no progress"):
        database.ask("CHECKPOINT")


def test_a_temporary_server_is_killed_only_if_its_shutdown_hangs(slow, member, template):
    one = member("pg1", like=template)
    write_settings(one.data_dir, one.settings)
    argv = server_argv(one.binaries, one.data_dir, one.settings)
    slow.set(Delay.SHUTDOWN, 5)
    run_once(argv, one.data_dir)

    def hang():
        os.kill(*stall.server_processes(postmaster_pid(one.data_dir), "checkpointer"), signal.SIGSTOP)

    with pytest.raises(PostgresError, match="shutdown has made no progress"):
        run_once(argv, one.data_dir, hang)
    wait_for(lambda: not processes_in(one.data_dir))


def test_a_schema_that_exceeds_the_lock_table_is_dumped(copies, monkeypatch):
    small = {"max_locks_per_transaction": "10", "max_connections": "8", "max_wal_senders": "1"}
    one = copies("pg1", parameters=small)
    one.start()
    server = Server(one.root, one.port, one.binaries.major)

    def dump(*, locking):
        with monkeypatch.context() as patch:
            if locking:
                patch.setattr(rehearsal, "needed_slots", lambda _: 0)
            file = rehearsal._dump(one.binaries, server, one.root / "dump", "--binary-upgrade")
        return re.sub(r"\\(un)?restrict .*", "", file.read_text())

    server.ask(TABLES.format(1, 20))
    assert dump(locking=False) == dump(locking=True)
    server.ask(TABLES.format(21, 1500))
    assert dump(locking=False).count("CREATE VIEW") == 1500
    with pytest.raises(PostgresError, match="out of shared memory"):
        dump(locking=True)
