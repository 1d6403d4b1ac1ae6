"""Standbys load the primary's cached blocks, in the databases that have the extension pg_prewarm."""

from tests.harness.cluster import Cluster

ODD = 'it\'s "odd"=x'
_CACHED = "SELECT count(*) FROM pg_buffercache WHERE relfilenode = pg_relation_filenode('hot') AND relforknumber = 0"
_FILL = """
CREATE EXTENSION pg_buffercache; CREATE SCHEMA "my tools"; CREATE UNLOGGED TABLE scratch AS SELECT 1;
CREATE TABLE hot WITH (fillfactor = 10, autovacuum_enabled = off) AS SELECT generate_series(1, 60000)
"""


def test_a_restarted_standby_gets_the_blocks_of_databases_with_the_extension_only():
    with Cluster(2) as cluster:
        for node in cluster:
            node.config["postgresql"]["prewarm_interval"] = "1s"
        primary = cluster.up().primary()
        (standby,) = cluster.standbys()
        primary.order('CREATE DATABASE "it\'s ""odd""=x"')
        for database in (ODD, "postgres"):
            primary.order(_FILL, database=database)
        blocks = primary.order("SELECT pg_relation_size('hot') / 8192", database=ODD)[0][0]
        primary.order("CHECKPOINT")
        lsn = primary.order("SELECT pg_current_wal_flush_lsn()::text")[0][0]
        cluster.wait_until(lambda: standby.order(f"SELECT pg_last_wal_replay_lsn() >= '{lsn}'")[0][0], 30, "replay")
        assert primary.command("restart", standby.name, "--yes").returncode == 0
        cluster.wait_whole()
        standby.mark_log()  # the restart may have interrupted a round
        assert standby.order(_CACHED, database=ODD) == [(0,)]

        primary.order('CREATE EXTENSION pg_prewarm SCHEMA "my tools"', database=ODD)
        primary.order("SELECT \"my tools\".pg_prewarm('hot')", database=ODD)
        cluster.wait_until(lambda: standby.order(_CACHED, database=ODD) == [(blocks,)], 30, "the standby is warm")
        cluster.wait_until(lambda: any(e["blocks"] >= blocks for e in standby.logged("prewarm.loaded")), 30, "logged")
        assert blocks > 2000, "the list must be longer than one piece"
        assert standby.order(_CACHED, database="postgres") == [(0,)]
        assert not [line for node in cluster for line in node.logged("prewarm.failed")]
        primary.order('DROP DATABASE "it\'s ""odd""=x"')
