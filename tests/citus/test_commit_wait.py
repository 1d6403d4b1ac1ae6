"""With the commit wait module, a cancel acknowledges nothing while a group lacks its standbys."""

import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import psycopg
import pytest

from tests.harness.bank import account_in, connect

WAITING = "SELECT FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND usename = 'app'"


@pytest.mark.timeout(600)
@pytest.mark.parametrize(("cut_off", "written"), [(0, (1, 2)), (1, (1,)), (1, (1, 2))])
def test_a_cancelled_transaction_is_neither_lost_nor_split(groups, cut_off, written):
    old, transfer = groups.primary(cut_off), -time.monotonic_ns()
    assert [groups.primary(group).view()["sync"]["commit_wait"] for group in range(3)] == [True] * 3
    rows = ", ".join(f"({account_in(groups, group)}, {transfer}, 0)" for group in written)
    with connect(groups) as connection, ThreadPoolExecutor() as pool:
        connection.execute(f"BEGIN; INSERT INTO entries VALUES {rows}")
        groups.network.part(old.name, [node.name for node in groups.standbys(cut_off)])
        commit = pool.submit(connection.execute, "COMMIT")
        groups.wait_until(lambda: old.order(WAITING), "the commit waits", 10)
        with suppress(psycopg.OperationalError):
            connection.cancel_safe()
        error = commit.exception(120)
    groups.primary(cut_off, but=old)
    groups.network.heal()
    groups.settled()
    assert isinstance(error, psycopg.Error)
    assert groups.primary(0).sql("SELECT FROM entries WHERE transfer = %s", transfer) == []
