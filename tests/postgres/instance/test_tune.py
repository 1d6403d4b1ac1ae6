"""Tuned settings on each version of PostgreSQL."""

import re
import subprocess
import time
from dataclasses import replace

import pytest

from appliance.cluster.lsn import parse_lsn
from appliance.features.backup.jobs.space import replay_bytes
from appliance.features.backup.recovery.names import RELATIONS, Names
from appliance.features.tune.rules.formulas import Host, derive
from appliance.features.tune.server import survey
from appliance.features.tune.service import has_lz4
from appliance.postgres.client.database import Database
from appliance.postgres.config.check_values import refused_values

SMALL = Host(256, 1, 500, 100)


def parameters(host, server):
    return {n: v.text for n, v in derive([replace(host, major=server.major, has_lz4=has_lz4(server))]).items()}


def surveyed(one):
    return survey(Database(str(one.root), one.port, one.binaries.major), SMALL, (one.root / "log", "stderr"), ())


def test_a_tuned_server_starts_and_its_wal_names_dropped_tables(copies, server):
    for extreme in (Host(1, 1, 1, 0), Host(12 << 20, 2000, 1 << 30, 1 << 30)):
        assert refused_values(server, parameters(extreme, server)) == {}
    one = copies("pg1", parameters=parameters(SMALL, server))
    one.start()
    read_only = {"vacuum_cost_limit": "200", "client_connection_check_interval": "0"}
    assert {n: s.text for n, s in surveyed(one).settings.items() if not s.file} == one.parameters | read_only
    assert replay_bytes(one.data_dir) == 96 << 20

    one.sql("CREATE TABLE public.orders (id int)")
    oid = int(one.value("SELECT 'public.orders'::regclass::oid"))
    one.sql("CHECKPOINT")
    ((start, file),) = one.sql("SELECT lsn, pg_walfile_name(lsn) FROM pg_current_wal_insert_lsn() AS lsn")
    one.sql("DROP TABLE public.orders")
    path, names = one.data_dir / "pg_wal" / file, Names(server.major)
    dump = subprocess.run([server.tool("pg_waldump"), "-s", start, path], capture_output=True, text=True, check=False)
    wal = path.read_bytes()
    for length, lsn in re.findall(r"/ *(\d+), tx:.*? lsn: (\S+),.*/1259 blk", dump.stdout):
        at = parse_lsn(lsn) % len(wal)
        without_page_headers = bytes(wal[i] for i in range(at, at + 2 * int(length)) if i % 8192 >= 24)
        names.learn(1, RELATIONS, without_page_headers[: int(length)])
    assert names.by_oid((1, oid)).name == "orders"


@pytest.mark.slow
def test_only_checkpoints_that_wal_has_forced_count(copies):
    one = copies("pg1", parameters={"max_wal_size": "32MB", "log_checkpoints": "on"})
    one.start()
    one.sql("CHECKPOINT")
    assert (surveyed(one).checkpoints, surveyed(one).forced_checkpoints) == (1, 0)
    until_s = time.monotonic() + 60
    while surveyed(one).forced_checkpoints < 2:
        assert time.monotonic() < until_s
        one.sql("SELECT pg_logical_emit_message(true, 'a', 'b'), pg_switch_wal()")


@pytest.mark.slow
def test_the_lock_table_of_a_16_gb_host_holds_100_000_locks(copies, server):
    one = copies("pg1", parameters={**parameters(replace(SMALL, memory_mb=15_900), server), "shared_buffers": "16MB"})
    one.start()
    assert one.value("SELECT count(pg_advisory_xact_lock(n)) FROM generate_series(1, 100000) AS n") == "100000"
