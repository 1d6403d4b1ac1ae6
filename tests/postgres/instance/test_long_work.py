"""Statements and temporary servers run while they progress, and a rehearsal leaves the lock table to applications."""

import errno
import os
import re
import shutil
import signal
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from types import SimpleNamespace

import pytest

from appliance.features.citus.runtime.session import Session
from appliance.features.integrity import member as integrity
from appliance.features.integrity.messages import RunPageJob
from appliance.features.upgrade.jobs import rehearsal
from appliance.features.upgrade.jobs.server import Server
from appliance.node.health.logins import Logins
from appliance.postgres.client import long_statement
from appliance.postgres.client.database import Database
from appliance.postgres.config.trial_start import try_start
from appliance.postgres.datadir import swap
from appliance.postgres.datadir.directory import postmaster_pid, processes_in
from appliance.postgres.jobs import basebackup
from appliance.postgres.jobs.initdb import initialise
from appliance.postgres.jobs.progress import Progress
from appliance.postgres.jobs.specs import Initialise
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
    slow.set(Delay.SHUTDOWN, 5)
    try_start(one.binaries, one.data_dir, one.settings)

    def hang():
        os.kill(*stall.server_processes(postmaster_pid(one.data_dir), "checkpointer"), signal.SIGSTOP)

    with pytest.raises(PostgresError, match="shutdown has made no progress"):
        try_start(one.binaries, one.data_dir, one.settings, hang)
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


def test_a_citus_step_lasts_while_it_reports_remote_commands(primary):
    session = Session(
        SimpleNamespace(postgresql=SimpleNamespace(socket_dir=primary.root, port=primary.port)), "postgres"
    )
    session.ask_long(
        "DO $$BEGIN FOR n IN 1..10 LOOP RAISE NOTICE 'issuing'; PERFORM pg_sleep(0.2); END LOOP; END$$", stall_s=1
    )
    assert "issuing" not in primary.log()
    with pytest.raises(PostgresUnreachable, match="no progress"):
        session.ask_long("SELECT pg_sleep(60)", stall_s=1)


def test_a_slow_health_query_ends_only_if_it_stands_still_or_blocks_a_drop(primary, monkeypatch):
    monkeypatch.setattr(long_statement, "_QUERY_STALL_S", 2.0)
    primary.sql("CREATE DATABASE shop")
    reading = "SELECT count((pg_sleep(0.1), pg_read_binary_file('base/1/1255'))) FROM generate_series(1, $1::int)"
    with ThreadPoolExecutor() as pool, Logins(primary.monitor, time.monotonic).session("shop") as ask:
        assert ask(reading, "40") == 40
        with pytest.raises(PostgresError, match="canceling"):
            ask("SELECT pg_sleep(60)")
        drop = pool.submit(primary.sql, "DROP DATABASE shop")
        with pytest.raises(PostgresError, match="canceling"):
            ask(reading, "600")
    assert drop.result() == []


def test_a_comparison_lasts_while_it_reads_keys(primary, monkeypatch):
    monkeypatch.setattr(integrity, "_STALL_S", 2.0)
    database = Database(str(primary.root), primary.port, primary.binaries.major)
    member = integrity.Member(primary.data_dir, primary.root, primary.binaries, lambda _: database, None)
    job = RunPageJob("a", "compare", horizons={"pg1": 1})
    os.mkfifo(member.directory / "keys.pg1")
    member.answer(job)
    with (member.directory / "keys.pg1").open("wb", 0) as keys:
        member._stall.reset()  # nothing has polled during the start
        for number in range(40):
            keys.write(b"base/1/2 %d 12000 1\n" % (1000 * number) + bytes(12000))
            time.sleep(0.1)
            assert member.answer(job).running
        wait_for(lambda: "no progress" in member.answer(job).problem)
    member.stop()


def test_a_finished_clone_is_reused_after_a_local_error(primary, member):
    one = member("pg2", wal_dir=primary.root / "wal")
    assert one.clone(primary).ok
    (key := one.data_dir / "server.key").write_text("own")

    def denied(*_, **__):
        raise PermissionError(errno.EACCES, "denied")

    for module, step in ((basebackup, "write_incarnation"), (swap, "keep_once")):
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(module, step, denied)
            with pytest.raises(PermissionError):
                basebackup.clone(one.clone_of(primary), Progress(one.root / "told"))
        primary.sql(f"CREATE TABLE public.{step} ()")
    job = one.clone(primary)
    assert (job.ok, "reused" in job.note, key.read_text()) == (True, True, "own")
    assert not (one.data_dir / primary.value("SELECT pg_relation_filepath('public.write_incarnation')")).exists()
    one.follow(primary)
    one.start(standby=True)
    one.caught_up(primary)
    assert one.sql("TABLE public.keep_once") == []
    one.stop()
    assert "reused" not in one.clone(primary).note


def test_a_bootstrap_restores_again_only_for_another_target_or_after_its_program(member, template):
    one, restored = member("pg1"), []
    sound = Initialise(one.binaries, one.data_dir, one.credentials, settings=one.settings, restore=("backup",))
    wrong = replace(sound, settings=replace(one.settings, parameters={"shared_preload_libraries": "absent"}))

    def bootstrap(spec, target):
        def fill(data_dir):
            shutil.copytree(template.data_dir, swap.begin_copy(data_dir))
            restored.append(target)
            return target

        initialise(spec, Progress(one.root / "told"), fill, target)

    for spec, target in ((wrong, "a"), (replace(sound, post_bootstrap=("/absent",)), "b"), (wrong, "b")):
        with pytest.raises(PostgresError, match="absent"):
            bootstrap(spec, target)
    bootstrap(sound, "b")
    assert restored == ["a", "b", "b"]
    one.start()
