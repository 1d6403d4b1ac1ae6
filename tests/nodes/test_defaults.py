"""Each way into a cluster ends protected, or is refused with a command that works. So does each recovery."""

import shutil
import signal
import socket
import ssl
import struct
import subprocess
import time

import psycopg
import pytest
from psycopg.conninfo import make_conninfo

from appliance.postgres.config.modules import VARIABLE
from appliance.postgres.util.binaries import find
from tests.harness import backups, commit_wait
from tests.harness.cluster import HEAL_LIMIT_S, START_LIMIT_S, TTL_S, Cluster
from tests.harness.findings import frozen
from tests.harness.operating import do
from tests.harness.places import free_ports
from tests.harness.protections import expect_no_commit_on_one_disk, expect_protected, keep_defaults
from tests.harness.upgrades import UpgradeCluster
from tests.postgres.instance.bouncer import Bouncer, printed

pytestmark = pytest.mark.timeout(600)
LOCKED_OUT = ["host all intruder all reject", "host all all all scram-sha-256", "local all all scram-sha-256"]
INTRUDER = "CREATE ROLE intruder LOGIN PASSWORD 'secret'"


def started(cluster):
    cluster.start()
    first = cluster["n1"]
    cluster.wait_until(lambda: len(first.view()["members"]) == len(cluster.nodes), START_LIMIT_S, "all nodes are up")
    return first


def login(node, **keywords):
    place = {"host": node.place.host, "port": node.place.postgres_port, "dbname": "postgres", "connect_timeout": 3}
    return make_conninfo(**{**place, "user": "intruder", "password": "secret"} | keywords)


def admits(dsn):
    try:
        psycopg.connect(dsn).close()
    except psycopg.OperationalError:
        return False
    return True


@pytest.mark.parametrize("module", ["missing", "broken"])
def test_a_hand_written_node_yml_is_refused_until_the_modules_are_built(module):
    with keep_defaults(Cluster()) as cluster:
        (directory := cluster.directory / "modules").mkdir()
        if module == "broken":
            shutil.copytree(commit_wait.environment()[VARIABLE], directory, dirs_exist_ok=True)
            for file in directory.glob("*.so"):
                file.write_bytes(file.read_bytes()[:2000])
        for node in cluster:
            node.environment[VARIABLE] = str(directory)
        first = started(cluster)
        cluster.wait_until(
            lambda: (
                "`appliance commit-wait build --download-headers`" in first.command("bootstrap", "--dry-run").stderr
            ),
            30,
            "the bootstrap is refused",
        )
        assert first.command("commit-wait", "build", "--download-headers", limit_s=300).returncode == 0
        cluster.wait_until(lambda: first.command("bootstrap").returncode == 0, 30, "the bootstrap is accepted", 1)
        expect_protected(cluster)
        assert "there are no backups" in (checked := first.command("doctor")).stdout
        assert checked.returncode == 10


def test_two_data_members_and_a_witness_need_a_choice():
    with keep_defaults(Cluster(roles={"n3": "witness"})) as cluster:
        first = started(cluster)
        refused = first.command("bootstrap")
        assert (refused.returncode, "bootstrap.config.synchronous_mode_strict" in refused.stderr) == (4, True)
        first.end(signal.SIGTERM)
        first.config["bootstrap"]["config"]["synchronous_mode_strict"] = True
        first.start()
        cluster.wait_until(lambda: first.command("bootstrap").returncode == 0, 30, "the bootstrap is accepted", 1)
        expect_no_commit_on_one_disk(cluster)


def test_five_members_wait_only_for_their_last_standby_and_a_forced_failover_continues_alone():
    with keep_defaults(Cluster(5)) as cluster:
        expect_no_commit_on_one_disk(cluster.up())
        primary, (heir, *others) = cluster.primary(), cluster.standbys()
        with frozen(*(pid for node in others for pid in node.postgres_processes())):
            primary.sql("CREATE TABLE kept ()")
            primary.lose_host()
            forced = ("failover", "--to", heir.name, "--allow-data-loss", "--cluster", cluster.name)
            cluster.wait_until(lambda: heir.command(*forced, "--yes").returncode == 0 or heir.writable(), 60, "", 1)
            cluster.wait_until(lambda: heir.sql("INSERT INTO kept DEFAULT VALUES") == [], HEAL_LIMIT_S, "it commits")
        primary.start()
        expect_no_commit_on_one_disk(cluster)


def test_a_restore_and_a_new_cluster_from_its_backup_are_as_protected_as_the_source():
    with (
        keep_defaults(Cluster(settings={"postgresql": {"pg_hba": LOCKED_OUT}})) as old,
        keep_defaults(Cluster()) as new,
    ):
        repository = backups.with_backups(old)
        source = backups.up(old)
        source.order(INTRUDER)
        backups.run(source, "backup", "check")
        assert "accepts commits alone" in backups.run(source, "restore", "--latest", "--dry-run")
        backups.run(source, "restore", "--latest", "--yes")
        expect_no_commit_on_one_disk(old)
        backups.run(source := backups.settled(old), "backup", "now")
        stanza = backups.backups(source)["stanza"]
        for node in old:
            node.lose_host()

        backups.with_backups(new, repository)
        for node in new:
            del node.config["bootstrap"]["config"]["backup"]
        backups.run(started(new), "bootstrap", "--from-backup", stanza, "--latest")
        restored = backups.settled(new)
        with pytest.raises(psycopg.OperationalError, match=r"pg_hba\.conf rejects"):
            psycopg.connect(login(restored))
        assert restored.get("config")["document"]["backup"]["enabled"]
        expect_protected(new)


def test_a_major_upgrade_keeps_every_protection():
    with keep_defaults(UpgradeCluster(17, 18)) as cluster:
        cluster.up().upgrade("--keep-back", "none")
        expect_protected(cluster)


def test_a_members_pgbouncer_applies_pg_hba():
    with Cluster(1) as cluster:
        node, (port,) = cluster["n1"], free_ports(1)
        node.config["pgbouncer"] = {"port": port}
        cluster.up().primary().order(INTRUDER)
        bouncer = Bouncer(node.directory / "pgbouncer", port, printed(node))
        try:
            pooled = login(node, port=port)
            cluster.wait_until(lambda: admits(pooled), 30, "PgBouncer serves")
            # PostgreSQL sees only PgBouncer's address.
            rules = '["host all intruder 127.0.0.9/32 reject", "host all all all scram-sha-256"]'
            do(node, "config", "set", f"postgresql.pg_hba={rules}")
            cluster.wait_until(lambda: not logs_in_from("127.0.0.9", port), 30, "that address is rejected")
            assert logs_in_from("127.0.0.8", port)
        finally:
            bouncer.stop()


def logs_in_from(address, port):
    """Return whether the server asks for a password. libpq cannot choose its own address."""
    with socket.create_connection(("127.0.0.1", port), 5, source_address=(address, 0)) as plain:
        plain.sendall(struct.pack("!ii", 8, 80877103))
        assert plain.recv(1) == b"S"
        with ssl._create_unverified_context().wrap_socket(plain) as client:
            startup = b"user\0intruder\0database\0postgres\0\0"
            client.sendall(struct.pack("!ii", 8 + len(startup), 196608) + startup)
            return client.recv(1) == b"R"


def test_a_fenced_primary_shows_no_row_that_the_failover_discards_and_lets_clients_try_the_next_host():
    with Cluster() as cluster:
        old = cluster.up().primary()
        old.sql("CREATE TABLE seen ()")
        standbys = cluster.standbys()
        for node in standbys:
            node.lose_host()
        old.order("SET synchronous_commit = local; INSERT INTO seen DEFAULT VALUES", "app")
        cluster.wait_until(lambda: "stays stopped" in old.view()["doing"], 60, "it is fenced")
        assert old.postgres_processes() == {}
        with frozen(old.pid):
            for node in standbys:
                node.start()
            cluster.wait_until(lambda: any(node.writable() for node in standbys), 60, "another member is elected")
            hosts = [old, *standbys]
            ports = ",".join(str(node.place.postgres_port) for node in hosts)
            dsn = f"host={','.join(node.place.host for node in hosts)} port={ports} user=app password={old.password()}"
            psql = [find().tool("psql"), "-XAt", f"{dsn} target_session_attrs=read-write", "-c", "TABLE seen"]
            assert subprocess.run(psql, capture_output=True, check=True, cwd="/").stdout == b""
        cluster.wait_whole()


@pytest.mark.parametrize("has_network", [True, False])
def test_a_member_that_was_removed_while_offline_serves_nothing(has_network):
    with Cluster() as cluster:
        primary = cluster.up().primary()
        removed = cluster.standbys()[0]
        removed.lose_host()
        cluster.wait_until(
            lambda: primary.command("members", "remove", removed.name, "--yes").returncode == 0, 60, "", 1
        )
        for node in () if has_network else cluster:
            node.lose_host()
        removed.start()
        reason = "was removed" if has_network else "waiting for a quorum"
        cluster.wait_until(lambda: reason in removed.view()["doing"], 30, "it says why")
        time.sleep(2 * TTL_S + 1)  # after which release 0.6.0 started it
        assert removed.postgres_processes() == {}
        assert (removed.data_dir / "PG_VERSION").exists()


def test_a_single_member_commits_alone_and_keeps_unlogged_rows_through_a_clean_stop():
    with Cluster(1) as cluster:
        node = cluster.up().primary()
        node.sql("CREATE UNLOGGED TABLE staging AS SELECT generate_series(1, 1000)")
        node.tell(signal.SIGINT)
        node.wait(60)
        assert node.postgres_processes() == {}
        node.start()
        assert cluster.wait_whole().sql("SELECT count(*) FROM staging") == [(1000,)]


def test_a_switchover_names_the_unlogged_tables_that_it_empties(cluster):
    primary = cluster.primary()
    primary.sql("CREATE UNLOGGED TABLE staging AS SELECT 1")
    cluster.wait_until(lambda: "staging" in primary.command("switchover", "--dry-run").stdout, 90, "it is named", 1)
    primary.sql("DROP TABLE staging")
