"""Hosts on which applications could not work: what `status` says, and which member becomes primary (R28)."""

import os
import shutil
import signal

import psycopg
import pytest

from tests.harness import host_faults
from tests.harness.cluster import HEAL_LIMIT_S, Cluster
from tests.harness.disk import Disk
from tests.harness.findings import await_finding, findings
from tests.harness.ledger import Ledger
from tests.harness.operating import do

pytestmark = pytest.mark.timeout(400)
WORDS = "INSERT INTO words SELECT chr(65 + n % 58) || n FROM generate_series(1, 2000) n ON CONFLICT DO NOTHING"


@pytest.fixture
def hosts():
    """Each node has its own locales and libraries. n1 is the primary, and n2 has the highest priority."""
    with Cluster() as cluster:
        host_faults.install_locale(*(node.directory for node in cluster))
        for node in cluster:
            node.environment["LOCPATH"] = str(node.directory)
            node.config["postgresql"]["parameters"] = {"dynamic_library_path": f"$libdir:{node.directory}"}
        cluster["n2"].config["tags"] = {"failover_priority": 5}
        primary = cluster.up().primary()
        for node in cluster:
            host_faults.install_library(node.directory, primary.order)
        primary.order(host_faults.CREATE_DATABASE)
        primary.order(f"{host_faults.CREATE_FUNCTION}; CREATE TABLE words (word text PRIMARY KEY); {WORDS}", "shop")
        yield cluster


def await_primary(cluster, node):
    cluster.wait_until(node.writable, 2 * HEAL_LIMIT_S, f"{node.name} is the primary", 0.3)


def test_r28_a_standby_with_another_sort_order_passes_its_commits_on_and_opens_only_on_request(hosts):
    old, unfit, fit = hosts
    host_faults.change_sort_order(unfit.directory)
    assert await_finding(hosts, old, "collation.differs")["member"] == unfit.name
    refused = old.command("switchover", "--to", unfit.name, "--dry-run")
    assert (refused.returncode, "--allow-unfit" in refused.stdout + refused.stderr) == (4, True), refused
    hosts.wait_until(lambda: old.view()["sync"]["members"] == [fit.name], HEAL_LIMIT_S, "only the fit one confirms")

    fit.end(signal.SIGINT)
    settled = lambda sync: sync["settled"] and sync["members"] == [unfit.name]  # noqa: E731
    hosts.wait_until(lambda: settled(old.view()["sync"]), HEAL_LIMIT_S, "the unfit one confirms")
    old.order("INSERT INTO words VALUES ('only on the unfit standby')", "shop")
    old.lose_host()
    fit.start()
    opened = hosts.wait_until(lambda: [n for n in (unfit, fit) if n.writable()], 2 * HEAL_LIMIT_S, "a primary opens")
    assert opened == [fit]
    fit.order(WORDS, "shop")
    assert fit.order("SELECT count(*) FROM words", "shop") == [(2001,)]

    old.start()
    forced = ("switchover", "--to", unfit.name, "--allow-unfit")
    hosts.wait_until(lambda: fit.command(*forced, "--dry-run").returncode == 0, HEAL_LIMIT_S, "it streams", 2.0)
    do(fit, *forced)
    await_primary(hosts, unfit)
    found = await_finding(hosts, unfit, "collation.differs")
    assert (found["severity"], "words_pkey" in found["message"]) == ("critical", True)
    assert "words_pkey" in unfit.command("doctor").stdout


def test_missing_locales_and_libraries_are_counted_and_move_the_primary(hosts):
    old, preferred, other = hosts
    shutil.rmtree(preferred.directory / host_faults.LOCALE)
    (other.directory / "own_trgm.so").unlink()
    assert await_finding(hosts, old, "database.unusable")["member"] == preferred.name
    assert await_finding(hosts, old, "library.unusable")["member"] == other.name
    assert (old.view()["can_lose"], old.command("switchover", "--dry-run").returncode) == (0, 4)

    (old.directory / "own_trgm.so").rename(other.directory / "own_trgm.so")
    await_primary(hosts, other)
    assert other.order("SELECT alike('a', 'a')", "shop") == [(1,)]


def test_a_damaged_standby_loses_to_a_sound_one_until_it_is_reinitialized(hosts):
    old, damaged, sound = hosts
    old.order("CHECKPOINT")
    do(old, "restart", damaged.name)
    host_faults.damage_first_page(damaged.data_dir / old.order("SELECT pg_relation_filepath('words')", "shop")[0][0])
    with pytest.raises(psycopg.errors.DataCorrupted):
        damaged.order("TABLE words", "shop")
    await_finding(hosts, old, "data.damaged")
    old.lose_host()
    assert hosts.primary() is sound
    old.start()
    do(sound, "reinit", damaged.name)
    assert hosts.wait_whole() is sound


def test_a_forged_error_costs_no_fitness_and_a_zeroed_index_page_does(hosts):
    primary, preferred, other = hosts
    primary.order("CREATE ROLE guest")
    for node in (preferred, other):
        hosts.wait_until(lambda node=node: node.order("SELECT FROM pg_roles WHERE rolname = 'guest'"), 10, "it has it")
    with pytest.raises(psycopg.errors.RaiseException):
        preferred.order("SET ROLE guest; DO $$ BEGIN RAISE 'compressed data is corrupt'; END $$", "shop")

    def verified():
        view = primary.view()
        assert (view["problems"], [each["fit"] is False for each in view["members"]]) == ([], [False] * 3)
        return view["integrity"]["last_verify"] and not view["notices"]

    hosts.wait_whole()
    hosts.wait_until(verified, 90, "a verify has ended the suspicion")

    primary.order("CHECKPOINT")
    do(primary, "restart", other.name)
    with (other.data_dir / primary.order("SELECT pg_relation_filepath('words_pkey')", "shop")[0][0]).open(
        "r+b"
    ) as file:
        os.pwrite(file.fileno(), bytes(8192), 8192)
    with pytest.raises(psycopg.errors.IndexCorrupted):
        other.order("SET enable_seqscan = off; SELECT word FROM words ORDER BY word", "shop")
    hosts.wait_until(lambda: findings(primary, "data.damaged"), 90, "the comparison confirms it")
    assert "words_pkey" in await_finding(hosts, primary, "data.damaged")["message"]


def test_servers_that_lose_their_shared_memory_accept_logins_again(cluster):
    old, (standby, sound) = cluster.primary(), cluster.standbys()
    with Ledger(cluster) as ledger:
        for node in (standby, old):
            host_faults.remove_shared_memory(old, node)
        await_finding(cluster, sound, "logins.failing")
        new = cluster.wait_whole(2 * HEAL_LIMIT_S)
        ledger.wait_for_writes(5)
        ledger.audit(new).expect_no_loss()


@pytest.mark.skipif(os.geteuid() != 0, reason="mounts a file system: needs root")
def test_a_tablespace_that_fills_up_or_hangs():
    with Cluster(on_disk=True) as cluster:
        old = cluster.up().primary()
        disk = Disk(old.directory / "disk", 32)
        with old.superuser() as session:  # a location would be the same directory for all members
            session.execute("SET allow_in_place_tablespaces = on")
            session.execute("CREATE TABLESPACE fast LOCATION ''")
        (link,) = (old.data_dir / "pg_tblspc").iterdir()
        shutil.chown(shutil.move(link, disk.place / "fast"), link.parent.owner())
        link.symlink_to(disk.place / "fast")

        disk.fill()
        assert await_finding(cluster, old, "storage.full")["severity"] == "critical"
        disk.empty()
        assert cluster.wait_whole() is old
        with disk.frozen():
            assert str(disk.place) in await_finding(cluster, old, "storage.stalled")["message"]
            others = [node for node in cluster if node is not old]
            cluster.wait_until(lambda: any(node.writable() for node in others), HEAL_LIMIT_S, "a failover", 0.3)


@pytest.mark.skipif(os.geteuid() != 0, reason="writes to the server's memory: needs root")
def test_an_old_temporary_table_is_named_before_the_transaction_ids_run_out():
    with Cluster(1, settings={"postgresql": {"parameters": {"autovacuum_naptime": "2s"}}}) as cluster:
        node = cluster.up().primary()
        epoch = node.view()["epoch"]
        with node.superuser() as session:
            session.execute("CREATE TEMPORARY TABLE forgotten AS SELECT 1")
            host_faults.skip_transaction_ids(session, 2040 << 20)
            assert await_finding(cluster, node, "wraparound.near")["severity"] == "critical"
            named = lambda: ".forgotten" in findings(node, "wraparound.near")[0]["message"]  # noqa: E731
            cluster.wait_until(named, HEAL_LIMIT_S, "the finding names the table", 0.5)
        node.order("VACUUM")
        assert cluster.wait_whole().view()["epoch"] == epoch


def test_an_empty_lock_file_of_the_socket_keeps_no_member_down():
    with Cluster(1) as cluster:
        node = cluster.up().primary()
        node.lose_host()
        (node.directory / f"run/.s.PGSQL.{node.place.postgres_port}.lock").write_bytes(b"")
        node.start()
        assert cluster.wait_whole(30) is node
