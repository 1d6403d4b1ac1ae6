"""The commit wait module on each PostgreSQL version, its build, and the node's choice to load it (R5b)."""

import itertools
import os
import shutil
import signal
import time

import psycopg
import pytest

from appliance.features.commit_wait import build as building
from appliance.ha.model.commit_wait import CommitWait
from appliance.ha.model.observation import FailedStart, Pending
from appliance.node.health.checker import interrupts_wait
from appliance.node.instance.preloaded_module import CommitWaitModule
from appliance.node.instance.watches.activity import ActivityWatch
from appliance.postgres.config import modules
from appliance.postgres.config.settings import NOBODY
from appliance.postgres.log.follower import LogReader, ServerLog
from appliance.postgres.util.errors import PostgresError
from tests.harness import commit_wait as built
from tests.harness.processes import alive
from tests.postgres.instance.commits import INSERT, Commit, checkpointed, load, process_of, stopped, table, wait_for
from tests.postgres.instance.test_synchronous_waits import Client, waiting_client
from tests.unit.ha.building import primary

ROWS = "SELECT count(*) FROM public.t"


@pytest.fixture(scope="session")
def module(server):
    """Compiled with warnings as errors."""
    built.build_all([server.directory])
    return modules.module_path(modules.COMMIT_WAIT, server.major, built.DIRECTORY)


@pytest.fixture
def alone(copies, module):
    one = copies("pg1", parameters={"max_prepared_transactions": "5"})
    one.start(environment=modules.preloaded({}, module))
    table(one)
    load(one, 1, NOBODY)
    checkpointed(one)
    return one


@pytest.mark.gate("R5b")
def test_interrupted_commits_stay_invisible_at_every_log_level(alone):
    clients = {}
    for level in ("warning", "log", "panic"):
        Client(alone, "-c synchronous_commit=local", f"BEGIN; {INSERT}; PREPARE TRANSACTION '{level}'").ended()
        for statement, number in (
            (INSERT, signal.SIGINT),
            (INSERT, signal.SIGTERM),
            (f"COMMIT PREPARED '{level}'", signal.SIGINT),
        ):
            clients[waiting_client(alone, f"-c log_min_messages={level}", statement)] = number
    for _ in range(2):
        for client, number in clients.items():
            os.kill(int(client.pid), number)
        Commit(alone).waits()
    assert (alone.value(ROWS), {client.is_alive() for client in clients}) == ("0", {True})
    load(alone, 2, "")
    for client, number in clients.items():
        assert (client.ended().told, client.error is None) == ([], number == signal.SIGINT)
    wait_for(lambda: alone.value(ROWS) == "11")


def test_other_cancels_logging_and_child_programs_are_unchanged(alone):
    client = Client(alone, "-c statement_timeout=50ms", "SELECT pg_sleep(60)").ended()
    assert isinstance(client.error, psycopg.errors.QueryCanceled)
    warn = f"DO $$ BEGIN {INSERT}; COMMIT; RAISE WARNING 'at %', current_setting('log_min_messages'); END $$"
    for level in ("warning", "error"):
        client = Client(alone, f"-c synchronous_commit=local -c log_min_messages={level}", warn).ended()
        assert client.told == [("WARNING", f"at {level}")]
        assert (f"WARNING:  at {level}" in alone.log()) == (level == "warning")
    alone.sql("""COPY (SELECT) TO PROGRAM 'cat; test -z "$LD_PRELOAD"'""")
    with pytest.raises(PostgresError, match="invalid value"):
        alone.sql(f"ALTER SYSTEM SET {modules.COMMIT_WAIT_PARAMETER} = on")
    wait_for(alone.monitor.commits_wait)
    wait_for(lambda: not alone.sql("SELECT FROM pg_stat_activity WHERE wait_event = 'SyncRep'"))


@pytest.mark.parametrize("number", [signal.SIGQUIT, signal.SIGKILL])
def test_waiting_commits_end_with_the_postmaster_and_no_reader_succeeds(alone, number):
    cancelled, plain = waiting_client(alone), waiting_client(alone)
    os.kill(int(cancelled.pid), signal.SIGINT)
    reader = Client(alone, "", "DO $$ BEGIN WHILE NOT EXISTS (SELECT FROM public.t) LOOP END LOOP; END $$")
    Commit(alone).waits()
    alone.stop(number)
    for client in (cancelled, plain, reader):
        assert isinstance(client.ended().error, psycopg.OperationalError)
        wait_for(lambda client=client: not alive(int(client.pid)))
    assert "recalcitrant" not in alone.log()


def test_the_postmasters_death_triggers_no_work_that_follows_a_commit(alone):
    """Such as Citus's commit on the workers, or here the removal of a file."""
    Client(alone, "-c synchronous_commit=local", "CREATE TABLE public.dropped AS SELECT 1").ended()
    file = alone.data_dir / alone.value("SELECT pg_relation_filepath('public.dropped')")
    client = waiting_client(alone, "", "DROP TABLE public.dropped")
    os.kill(alone.process.pid, signal.SIGKILL)
    wait_for(lambda: not alive(int(client.pid)))
    assert file.stat().st_size


@pytest.mark.slow
def test_a_shutdown_with_waiting_commits_progresses_with_its_walsenders(alone, copies):
    standby, watch = copies("pg2"), ActivityWatch(alone.data_dir)
    standby.follow(alone)
    standby.start(standby=True)
    standby.until(lambda seen: seen.streaming)
    times = itertools.count()

    def activity():
        return watch.observe(primary(stopping_s=1.0), alone.process.pid, next(times), None, 0)

    with stopped(process_of(alone, "walsender")):
        waiting_client(alone, "", "SELECT pg_logical_emit_message(true, '', repeat('x', 2000000))")
        end = alone.value("SELECT pg_current_wal_flush_lsn()")
        alone.process.send_signal(signal.SIGINT)
        wait_for(lambda: activity().stalled_s > 50)
    wait_for(lambda: standby.sql(f"SELECT WHERE pg_last_wal_receive_lsn() >= '{end}'"))
    assert (activity().stalled_s, activity().lacks_standby) == (0, False)
    standby.stop()
    wait_for(lambda: activity().lacks_standby)
    alone.stop(signal.SIGQUIT)


def test_interrupted_waits_are_counted_without_the_module(copies):
    one = copies("pg1")
    one.start()
    table(one)
    load(one, 1, NOBODY)
    checkpointed(one)
    log = LogReader(ServerLog(one.data_dir, one.root / "log"), interrupts_wait)

    def interrupted_waits():
        return sum(len(batch.entries) for batch in log.news(None))

    assert interrupted_waits() == 0
    one.sql("DO $$ BEGIN RAISE WARNING 'canceling wait for synchronous replication'; END $$")
    wait_for(one.monitor.commits_wait)
    for number in (signal.SIGINT, signal.SIGTERM):
        os.kill(int((client := waiting_client(one)).pid), number)
        client.ended()
    Client(one, "", "SELECT 'WARNING:  canceling wait for synchronous replication'::int").ended()
    assert (interrupted_waits(), interrupted_waits(), one.value(ROWS)) == (2, 0, "2")


@pytest.mark.parametrize(
    "state", ["tested", "missing", "truncated", pytest.param("untested", marks=pytest.mark.slow), "start fails"]
)
def test_postgresql_starts_whatever_the_module_is_like(copies, module, server, tmp_path, monkeypatch, state):
    monkeypatch.setenv(modules.VARIABLE, str(tmp_path))
    if state != "missing":
        (tmp_path / module.name).write_bytes(module.read_bytes()[: 2000 if state == "truncated" else None])
    if state != "untested":
        shutil.copy(module.with_suffix(".tested"), tmp_path)
    chooser, one = CommitWaitModule(tmp_path), copies("pg1", parameters={modules.COMMIT_WAIT_PARAMETER: "off"})
    chooser.wanted = True
    failed = FailedStart(0.0, 3, "") if state == "start fails" else None
    one.start(environment=chooser.environment({}, server, failed))

    def observed():
        time.sleep(0.05)
        chooser.observe(one.seen(), server, 7)
        return chooser.seen

    if state == "truncated":
        wait_for(lambda: "has failed its trial" in observed().problem, 60)
    wait_for(lambda: observed().in_force is not None, 60)
    works = state in {"tested", "untested"}
    problem = {"missing": "the commit wait module is not installed", "truncated": chooser.seen.problem}.get(state, "")
    assert chooser.seen == CommitWait(works, 7 * works, problem)
    # No guard has started this server, as after an upgrade of the node process alone.
    running = "without the read lease" if works else "off" if failed is not None else None
    assert chooser.pending == ({"commit_wait": Pending(running, "on")} if running else {})
    chooser.wanted = False
    assert (observed().in_force, bool(chooser.pending)) == (works, works)


@pytest.mark.parametrize("state_name", ["state", "with space"])
def test_overwriting_the_installed_module_does_not_crash_the_server(
    copies, module, server, tmp_path, monkeypatch, state_name
):
    """A state directory that LD_PRELOAD cannot name must not cost the module."""
    monkeypatch.setenv(modules.VARIABLE, str(tmp_path))
    for file in (module, module.with_suffix(".tested")):
        shutil.copy(file, tmp_path)
    (tmp_path / state_name).mkdir()
    chooser = CommitWaitModule(tmp_path / state_name)
    chooser.wanted = True
    one = copies("pg1")
    one.start(environment=chooser.environment({}, server, None))
    if state_name == "state":
        shutil.copy(module, tmp_path)  # truncates the file, as cp does
        (tmp_path / module.name).write_bytes(b"another build")
        modules.private_copy(tmp_path / module.name, tmp_path / state_name / "loaded")
    table(one)
    assert one.value(f"SELECT count(*) FROM pg_settings WHERE name = '{modules.COMMIT_WAIT_PARAMETER}'") == "1"
    assert "terminated by signal" not in one.log()


def test_a_build_names_the_missing_packages(binaries, tmp_path, monkeypatch):
    with pytest.raises(PostgresError, match=f"install postgresql-server-dev-{binaries.major}"):
        building.build(modules.COMMIT_WAIT, binaries, tmp_path, headers=tmp_path)
    monkeypatch.setenv("CC", "no-such-compiler")
    with pytest.raises(PostgresError, match="install gcc and libc6-dev"):
        building.build(modules.COMMIT_WAIT, binaries, tmp_path)
    assert list(tmp_path.iterdir()) == []


@pytest.mark.slow
def test_a_module_without_effect_is_not_installed(binaries, tmp_path, monkeypatch):
    (original,) = building.SOURCES[modules.COMMIT_WAIT]
    (source := tmp_path / "other.c").write_text(original.read_text().replace('"SyncRepWaitForLSN"', '"other"'))
    monkeypatch.setitem(building.SOURCES, modules.COMMIT_WAIT, (source,))
    with pytest.raises(PostgresError, match="SIGINT still ends"):
        building.build(modules.COMMIT_WAIT, binaries, tmp_path, download=True)
    assert list(tmp_path.iterdir()) == [source]
