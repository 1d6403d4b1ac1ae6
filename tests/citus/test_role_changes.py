"""Switchovers fail no statement, and failovers lose and split no transaction (R27)."""

import os
import random
import signal
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import psycopg
import pytest

from tests.harness.bank import ACCOUNTS, Bank, account_in, connect
from tests.harness.citus import refusal
from tests.harness.operating import do
from tests.harness.processes import send

pytestmark = pytest.mark.timeout(900)
FAILOVERS = int(os.environ.get("APPLIANCE_TEST_FAILOVERS", "10"))


def expect_right_rows(groups):
    """Compare every group's copy of pg_dist_node with the roles that the servers have."""
    groups.settled()
    for database in ("app", "Second one"):
        rows = groups.rows(0, database)
        assert [groups.rows(worker, database) for worker in (1, 2)] == [rows, rows]
        recovers = {node.name: node.order("SELECT pg_is_in_recovery()")[0][0] for node in groups.nodes}
        assert len(rows) == 6
        for (group, role), name in rows.items():
            assert (name in groups[group].nodes, recovers[name]) == (True, role == "secondary")


@pytest.fixture
def patient_holds(groups):
    """The clients' transactions are slow on a busy machine, and a hold that runs out of time lets reads fail."""
    for worker in (1, 2):
        do(groups.primary(worker), "config", "set", "citus.cooldown=8s")
    yield
    for worker in (1, 2):
        do(groups.primary(worker), "config", "set", "citus.cooldown=null")


@pytest.mark.usefixtures("patient_holds")
def test_ten_worker_switchovers_fail_neither_reads_nor_writes(groups):
    with Bank(groups) as bank:
        for number in range(10):
            group = 1 + number % 2
            do(groups.primary(group), "switchover", "--to", groups.standbys(group)[number // 2 % 2].name)
            bank.wait_for_all()
            expect_right_rows(groups)
            assert bank.errors == []
    bank.audit()
    assert [hold["outcome"] for hold in groups.primary(0).logged("citus.hold_ended")] == ["switched over"] * 10


def test_a_standby_of_the_coordinator_reads_from_the_secondaries(groups):
    standby = groups.standbys(0)[0]
    groups.primary(0).order("GRANT SET ON PARAMETER citus.use_secondary_nodes TO app")
    groups.wait_until(lambda: standby.order("SELECT 1 FROM pg_parameter_acl"), "the standby has the privilege")
    target = {"host": str(standby.directory / "run"), "user": "app", "password": standby.password()}
    with psycopg.connect(**target, options="-c citus.use_secondary_nodes=always") as connection:
        query = "SELECT count(*) FROM accounts WHERE pg_is_in_recovery()"
        assert connection.execute(query).fetchone() == (ACCOUNTS,)


@pytest.mark.usefixtures("patient_holds")
def test_two_groups_that_switch_over_at_once_get_the_hold_in_turn(groups):
    old = [groups.primary(group) for group in (1, 2)]
    with Bank(groups) as bank, ThreadPoolExecutor() as pool:
        ended = list(pool.map(lambda node: node.post("switchovers", wait="30").body, old))
        bank.wait_for_all()
    assert all(each["phase"] == "done" or "citus.hold" in each["message"] for each in ended), ended
    holds = [line["event"] for line in groups.primary(0).log() if line["event"].startswith("citus.hold")]
    assert (holds, bank.errors) in [(["citus.hold_started", "citus.hold_ended"] * count, []) for count in (1, 2)]
    expect_right_rows(groups)


def test_an_open_transaction_is_terminated_after_the_cooldown(groups):
    with connect(groups) as connection:
        connection.execute(f"BEGIN; UPDATE accounts SET balance = balance WHERE id = {account_in(groups, 1)}")
        assert "holds writes only" in refusal(groups.primary(1), "switchover", "--yes", code=0)
        with pytest.raises(psycopg.errors.AdminShutdown):
            connection.execute("COMMIT")
    expect_right_rows(groups)


@pytest.mark.parametrize("fault", [signal.SIGKILL, signal.SIGSTOP])
def test_a_hold_does_not_outlast_its_holder(groups, fault):
    """The pause keeps the coordinator's PostgreSQL running, and the stopped WAL writer keeps the hold open."""
    holder, worker, account = groups.primary(0), groups.primary(1), account_in(groups, 2)
    do(holder, "pause")
    send(worker.order("SELECT pid FROM pg_stat_activity WHERE backend_type = 'walwriter'")[0][0], signal.SIGSTOP)
    assert worker.post("switchovers").status == 202
    groups.wait_until(lambda: holder.logged("citus.hold_started"), "the hold has started")
    holder.tell(fault)
    try:
        assert holder.sql("SELECT id FROM accounts WHERE id = %s", account) == [(account,)]
        assert holder.logged("citus.hold_ended") == []
    finally:
        if fault == signal.SIGKILL:
            holder.wait(10)
            holder.start()
        holder.tell(signal.SIGCONT)
        groups.wait_until(lambda: holder.command("resume", "--yes").returncode == 0, "the pause has ended")
    expect_right_rows(groups)


def test_a_row_moves_although_a_session_still_waits_for_the_lost_host(groups):
    with closing(connect(groups)) as connection:
        connection.execute("BEGIN; UPDATE rates SET changes = changes")
        send(pid := connection.info.backend_pid, signal.SIGSTOP)  # it handles no signal, as in a cancel request
        try:
            new = groups.primary(1, but=(old := groups.fail(1)))
            groups.wait_until(lambda: groups.rows()[1, "primary"] == new.name, "the row has moved")
            assert groups.primary(0).sql("SELECT count(*) FROM accounts") == [(ACCOUNTS,)]
        finally:
            send(pid, signal.SIGCONT)
        with pytest.raises(psycopg.Error, match=old.place.host):
            connection.execute("COMMIT")


def test_a_lost_coordinator_keeps_no_locks_on_the_workers(groups):
    """The unacknowledged reply keeps the worker's kernel from sending keepalives."""
    update = f"UPDATE accounts SET balance = balance WHERE id = {account_in(groups, 1)}"
    with closing(connect(groups)) as connection:
        connection.execute(f"BEGIN; {update}")
        connection.pgconn.send_query(f"SELECT pg_sleep(3) FROM accounts WHERE id = {account_in(groups, 1)}".encode())
        sleeping = "SELECT 1 FROM pg_stat_activity WHERE wait_event = 'PgSleep'"
        groups.wait_until(lambda: groups.primary(1).order(sleeping), "the worker has the statement")
        new = groups.primary(0, but=groups.fail(0))
    assert new.sql(f"{update} RETURNING true") == [(True,)]


@pytest.mark.timeout(300 + 90 * FAILOVERS)
def test_transfers_survive_failovers_of_any_group(groups, record_property):
    rng, count = random.Random(1), 0
    with Bank(groups) as bank:
        while count < FAILOVERS:
            struck = rng.sample(range(3), rng.choice((1, 1, 2)))
            old = {group: groups.fail(group, rng.choice(("host", "partition", "crash"))) for group in struck}
            for group, node in old.items():
                groups.primary(group, but=node)
            bank.wait_for_all()
            groups.repair(*old.values())
            count += len(struck)
    bank.audit()
    expect_right_rows(groups)
    groups.wait_until(lambda: not groups.primary(0).sql("SELECT 1 FROM pg_dist_transaction"), "no record stays")
    recovered = sum(line["transactions"] for node in groups.nodes for line in node.logged("citus.recovered"))
    record_property("figure", f"{count} failovers, {len(bank.acknowledged)} transfers, {recovered} parts recovered")
