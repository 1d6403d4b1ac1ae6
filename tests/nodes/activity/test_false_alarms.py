"""Ordinary heavy work raises no finding about the application."""

import subprocess
import time

import psycopg
import pytest

from appliance.postgres.util.binaries import find
from tests.harness.cluster import Cluster
from tests.harness.incidents import Sessions

WATCH_S = 45
STRICT = {"activity": {"old_transaction": "10s"}}


@pytest.mark.timeout(300)
def test_pgbench_a_dump_an_index_build_a_job_queue_and_rollbacks_after_reads(tmp_path):
    programs = find().directory
    with Cluster(1, settings=STRICT) as cluster:
        node = cluster.up().primary()
        dsn = f"postgresql://app:{node.password()}@127.0.0.1:{node.place.postgres_port}/app"
        subprocess.run([programs / "pgbench", "-i", "-q", dsn], check=True, capture_output=True)
        (reads := tmp_path / "reads.sql").write_text("BEGIN; SELECT count(*) FROM pgbench_tellers; ROLLBACK;")
        timed = ["-n", "-T", str(WATCH_S)]
        commands = (
            [programs / "pgbench", *timed, "-c", "20", dsn],  # one branch, so all wait for one row
            [programs / "pgbench", *timed, "-c", "2", "-f", reads, dsn],
            [programs / "pg_dump", dsn],  # its output is not read, so it keeps its snapshot
        )
        with Sessions(lambda: psycopg.connect(dsn, autocommit=True)) as sessions:
            running = [sessions.enter_context(subprocess.Popen(each, stdout=subprocess.PIPE)) for each in commands]
            for process in running:
                sessions.callback(process.kill)
            time.sleep(2)
            sessions.send("CREATE INDEX CONCURRENTLY ON pgbench_accounts (abalance)")
            sessions.open("SELECT pg_advisory_lock(7)")
            for _ in range(5):
                sessions.send("SELECT pg_advisory_lock(7)")
            found, waits = [], set()
            while running[0].poll() is None:
                found += [each for each in node.view()["problems"] if each["application"]]
                waits |= {group["wait"] for group in node.get("activity")["members"][0]["summary"]["groups"]}
                time.sleep(1)
            assert running[2].poll() is None
        assert waits >= {"Lock:advisory", "Lock:virtualxid", "Lock:transactionid"}
        assert found == []
