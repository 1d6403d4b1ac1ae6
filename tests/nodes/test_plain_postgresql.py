"""Follow docs/how-to/plain-postgresql.md on a cluster with backups, a logical slot and a switchover behind it."""

import re
import shlex
import signal
import time

import psycopg
import pytest

from appliance.postgres.util.binaries import find
from tests.harness import backups
from tests.harness.cluster import Cluster
from tests.harness.outsider import as_postgres
from tests.harness.sweeper import REPOSITORY

PAGE = REPOSITORY / "docs/how-to/plain-postgresql.md"


def on_every_host(cluster, script):
    """Run a block with PostgreSQL's programs, and without the appliance's."""
    for node in cluster:
        place = (f"PGDATA={node.data_dir}", f"PGHOST={node.directory}/run", f"PGPORT={node.place.postgres_port}")
        path = f'PATH="$(dirname {find().tool("pg_ctl")}):/usr/bin:/bin"'
        as_postgres("env", *place, "PGUSER=postgres", "sh", "-ec", f"{path}\n{script}")


def slots(node):
    return {name for (name,) in node.order("SELECT slot_name FROM pg_replication_slots")}


@pytest.mark.timeout(600)
def test_the_servers_keep_their_data_settings_replication_and_archive():
    pause, save, stop, start, drop_slots, _uninstall = re.findall(r"```sh\n(.*?)```", PAGE.read_text(), re.DOTALL)
    with Cluster(settings={"postgresql": {"parameters": {"work_mem": "7MB", "wal_level": "logical"}}}) as cluster:
        repository = backups.with_backups(cluster)
        backups.run(backups.up(cluster), "switchover", "--yes")
        primary, standbys = backups.settled(cluster), cluster.standbys()
        primary.order("SELECT pg_create_logical_replication_slot('mine', 'pgoutput')")

        def slot_is_copied():
            primary.order("SELECT pg_replication_slot_advance('mine', pg_current_wal_lsn())")
            return all("mine" in slots(node) for node in standbys)

        cluster.wait_until(slot_is_copied, 180, "the standbys have the slot")
        dsn = cluster.dsn([backups.settled(cluster)])

        for command in pause.split("&&"):
            backups.run(primary, *shlex.split(command)[1:])
        on_every_host(cluster, save)
        primary.sql("CREATE TABLE kept AS SELECT generate_series(1, 1000) AS n")
        assert stop.strip() == "systemctl disable --now appliance"
        for node in (primary, *standbys):
            assert node.end(signal.SIGINT) == 0  # the unit's KillSignal
            assert re.search("state: +shut down", as_postgres("pg_controldata", node.data_dir).stdout)
            if node is primary:
                time.sleep(10)  # longer than a lease: an operator takes time to reach the next host
                assert [standby.writable() for standby in standbys] == [False, False]
        on_every_host(cluster, start)
        senders = "SELECT state, sync_state FROM pg_stat_replication"
        cluster.wait_until(lambda: primary.order(senders) == [("streaming", "quorum")] * 2, 60, "both standbys stream")
        on_every_host(cluster, drop_slots)

        with psycopg.connect(dsn) as connection:
            assert connection.pgconn.ssl_in_use
            connection.execute("INSERT INTO kept VALUES (1001)")
        state = "SELECT count(*), current_setting('work_mem'), current_setting('restart_after_crash') FROM kept"
        cluster.wait_until(lambda: all(n.sql(state) == [(1001, "7MB", "on")] for n in cluster), 60, "the same rows")
        assert slots(primary) == {"mine", *(f"appliance_{node.name}" for node in standbys)}
        assert [slots(node) for node in standbys] == [set(), set()]
        segment = backups.switch_wal(primary)
        cluster.wait_until(lambda: backups.stored(repository, segment), 60, "new WAL is archived")
        assert not [line for node in cluster for line in node.everything().values() if re.search("guard|python", line)]
