"""What a primary lives on hangs, breaks or fills up: the disk under its data, that under its WAL, its postmaster."""

import os
import signal
import subprocess
import time
from contextlib import contextmanager, suppress
from pathlib import Path

import psycopg
import pytest

from appliance.postgres.util.files import RESERVE_NAME
from tests.harness.cluster import TTL_S, Cluster
from tests.harness.disk import Disk
from tests.harness.ledger import Ledger, expect_same_everywhere
from tests.harness.processes import send

HUNG_S = 2 * TTL_S
TAKE_OVER_S = HUNG_S + TTL_S + 6
"""Suspicion and election come after that; a node that leads Raft on the same host is replaced first."""
DISK_MIB = 700
FLOOR_MIB = 64
BLKIO = Path("/sys/fs/cgroup/blkio")
LITTLE_WAL = {"max_wal_size": "64MB", "min_wal_size": "32MB", "wal_keep_size": "16MB"}
"""So that it is the slots that keep it."""

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="mounts file systems: needs root")


def on_disks(what="data", settings=None):
    """A cluster whose n1 has its data, its WAL alone, or all on a disk of its own; the disk. n1 is the primary."""
    cluster = Cluster(settings=settings, on_disk=True)
    node = cluster["n1"]
    disk = Disk(node.directory if what == "all" else node.directory / "disk", DISK_MIB)
    if what == "wal":
        node.config["postgresql"]["wal_dir"] = str(disk.place / "wal")
    elif what == "data":
        node.data_dir = disk.place / "data"
        node.config["postgresql"]["data_dir"] = str(node.data_dir)
    return cluster, disk


def problems(node):
    return {p["code"] for p in node.view()["problems"]}


def said_of_storage(node):
    return "".join(p["message"] for p in node.view()["problems"] if p["code"] == "storage.stalled")


def another_primary(cluster, old):
    return next((node for node in cluster if node is not old and node.writable()), None)


@pytest.mark.timeout(240)
@pytest.mark.parametrize("what", ["data", "wal", "all"])
def test_a_primary_whose_disk_hangs_is_replaced_and_comes_back_when_it_answers_again(what):
    """With the journal and the notes on the same disk the epoch cannot be released, so its lease runs out."""
    cluster, disk = on_disks(what)
    with cluster:
        old = cluster.up().primary()
        assert old.name == "n1"
        with Ledger(cluster) as ledger:
            ledger.wait_for_writes(5)
            try:
                with disk.frozen():
                    hung_s = time.monotonic()
                    new = cluster.wait_until(lambda: another_primary(cluster, old), TAKE_OVER_S, "another is open")
                    took_s = time.monotonic() - hung_s
                    ledger.wait_for_writes(10)
                    if what != "all":
                        cluster.wait_until(lambda: "storage.stalled" in problems(new), 5, "the status says so")
                        assert took_s > HUNG_S - 1.5, "a disk that stalls for a moment costs no failover"
            finally:
                disk.thaw()
            assert cluster.wait_whole() is new
            audit = ledger.audit(new)
        audit.expect_no_loss()
        expect_same_everywhere(cluster)


@pytest.mark.timeout(180)
def test_a_primary_whose_disk_hangs_stays_while_nobody_could_take_over():
    """The members that could are down; a quorum of replicas is not."""
    cluster, disk = on_disks()
    cluster["n3"].config["role"] = "witness"
    with cluster:
        old = cluster.up().primary()
        postmaster, epoch = old.postmaster, old.view()["epoch"]
        assert cluster["n2"].end(signal.SIGINT) == 0
        alone = {"mode": "quorum", "k": 0, "members": [], "settled": True, "failsafe": False}
        alone |= {"verified": False, "exceptions": [], "commit_wait": True}
        cluster.wait_until(lambda: old.view()["sync"] == alone, 10, "nobody is waited for, and nothing is to be loaded")
        with disk.frozen():
            cluster.wait_until(lambda: "storage.stalled" in problems(old), 10, "the status says so")
            time.sleep(HUNG_S + 3)
            (found,) = (p for p in old.view()["problems"] if p["code"] == "storage.stalled")
            assert found["severity"] == "critical"
            assert "no other member can take over" in found["hint"]
        cluster.wait_until(lambda: "storage.stalled" not in problems(old), 5, "it answers again")
        old.sql("SELECT txid_current()")
        assert (old.postmaster, old.view()["epoch"]) == (postmaster, epoch)


@pytest.mark.timeout(180)
def test_a_primary_whose_disk_breaks_is_replaced():
    """Everything on it fails with an I/O error: PostgreSQL ends by itself."""
    cluster, disk = on_disks()
    with cluster:
        old = cluster.up().primary()
        with Ledger(cluster) as ledger:
            ledger.wait_for_writes(5)
            disk.break_down()
            new = cluster.wait_until(lambda: another_primary(cluster, old), 30, "another is open")
            ledger.wait_for_writes(10)
            ledger.audit(new).expect_no_loss()
        cluster.wait_until(lambda: "Input/output error" in said_of_storage(new), 10, "the status says why")
        time.sleep(1)
        assert not old.postgres_processes(), "nothing is started on it"


@pytest.mark.timeout(180)
def test_writes_are_refused_before_a_disk_is_full_and_let_in_again_when_there_is_room():
    cluster, disk = on_disks()
    with cluster:
        primary = cluster.up().primary()
        postmaster = primary.postmaster
        assert primary.sql("SHOW max_slot_wal_keep_size") == [("-1",)]
        primary.sql("CREATE TABLE ballast (t text)")
        primary.sql("ALTER TABLE ballast ALTER t SET STORAGE EXTERNAL")
        disk.fill(leave_mib=FLOOR_MIB + 150)
        cluster.wait_until(lambda: "storage.filling" in problems(primary), 5, "the status warns")
        with pytest.raises(psycopg.errors.ReadOnlySqlTransaction):
            _fill_slowly(primary)
        assert 0 < disk.free_mib < FLOOR_MIB
        assert primary.sql("SHOW max_slot_wal_keep_size") == [(f"{_size_mib(disk) // 4}MB",)]
        assert {"storage.full"} <= problems(primary)
        assert primary.health("/primary") == 200, "it is the primary, and who makes room needs to write there"
        # whoever makes room can
        primary.sql("BEGIN READ WRITE; DROP TABLE ballast; COMMIT")
        assert primary.sql("SELECT pg_is_in_recovery()") == [(False,)]
        disk.empty()
        cluster.wait_until(lambda: primary.sql("CREATE TABLE after_it (n int)") == [], 10, "writes are let in again")
        assert cluster.wait_whole() is primary
        assert primary.postmaster == postmaster


@pytest.mark.timeout(180)
def test_r15_the_slot_of_a_host_that_is_lost_makes_room_before_writes_are_refused():
    """It keeps less than the limit of slots when there is no more room: PostgreSQL alone would never let go of it."""
    cluster, disk = on_disks(settings={"postgresql": {"parameters": LITTLE_WAL}})
    with cluster:
        primary = cluster.up().primary()
        primary.sql("CREATE TABLE written (n int)")
        cluster["n3"].lose_host()
        disk.fill(leave_mib=FLOOR_MIB + 110)
        for number in range(400):
            primary.sql(f"INSERT INTO written VALUES ({number})")
            primary.sql("SELECT pg_logical_emit_message(false, 'tests', repeat('x', 1 << 20))")
            time.sleep(0.05)
        (given_up, *_) = primary.logged("action.done", action="DropSlots", rule="release_wal")
        assert "MiB of WAL retained for n3" in given_up["because"].partition("; releasing ")[2]
        assert not primary.logged("decision.changed", rule="refuse_writes")
        disk.empty()
        cluster["n3"].start()
        assert cluster.wait_whole() is primary
        assert cluster["n3"].sql("SELECT count(*) FROM written") == [(400,)], "it has cloned"


@pytest.mark.timeout(180)
def test_r6_a_standby_with_a_full_disk_can_vote():
    """A pledge is on the disk before the vote, and the settings that take the source away are files as well."""
    cluster, disk = on_disks("all")
    with cluster:
        full = cluster["n1"]
        cluster.up()
        assert full.command("switchover", "--to", "n2", "--yes").returncode == 0
        assert cluster.wait_whole().name == "n2"
        with Ledger(cluster) as before:
            before.wait_for_writes(5)
        time.sleep(0.5)  # both standbys have everything: one that is ahead has to win, disk or not
        disk.fill()
        cluster["n2"].lose_host()
        with Ledger(cluster) as ledger:
            disk.empty()
            cluster["n2"].start()
            new = cluster.wait_whole()
            ledger.audit(new).expect_no_loss()
        assert new.name == "n3"
        before.audit(new).expect_no_loss()


@pytest.mark.timeout(120)
def test_a_primary_whose_postmaster_is_stopped_is_replaced(cluster):
    """Its sessions go on, the node's own among them: all looks well, but nobody new gets in."""
    old = cluster.primary()
    with Ledger(cluster) as ledger:
        ledger.wait_for_writes(5)
        assert old.postmaster is not None
        send(old.postmaster, signal.SIGSTOP)
        new = cluster.wait_until(lambda: another_primary(cluster, old), TAKE_OVER_S, "another is open")
        assert cluster.wait_whole() is new
        # its sessions go on until it is given up
        ledger.audit(new).expect_no_loss()
    (fence,) = (line for line in old.logged("action.done", action="StopPostgres", rule="give_up_stalled"))
    assert "has not accepted a connection" in fence["because"]
    expect_same_everywhere(cluster)


ENDLESS = "INSERT INTO ballast SELECT repeat('x', 1000) FROM (SELECT generate_series(1, 1e9::int)) AS n"


@pytest.mark.timeout(300)
@pytest.mark.parametrize("more_mib", [0, 300], ids=["equal disks", "smaller standbys"])
def test_one_insert_is_ended_before_it_fills_every_disk(more_mib):
    cluster, disks = Cluster(on_disk=True), []
    for node in cluster:
        disks.append(Disk(node.directory / "disk", DISK_MIB + more_mib * (node.name == "n1")))
        node.data_dir = disks[-1].place / "data"
        node.config["postgresql"]["data_dir"] = str(node.data_dir)
    with cluster:
        primary = cluster.up().primary()
        postmaster = primary.postmaster
        primary.order("CREATE TABLE ballast (t text)")
        with primary.superuser() as filler, primary.superuser() as reader:
            reader.execute("BEGIN; SELECT 1")
            filler.execute("SET statement_timeout = 0")
            pid = filler.info.backend_pid
            with pytest.raises(psycopg.errors.AdminShutdown):
                filler.execute(ENDLESS)
            reader.execute("COMMIT")
            reader.execute("SET statement_timeout = 0")
            reader.execute("BEGIN READ WRITE; DROP TABLE ballast; COMMIT")
        cluster.wait_until(lambda: primary.sql("CREATE TABLE IF NOT EXISTS later ()") == [], 60, "writes resume")
        for node in cluster:
            cluster.wait_until(lambda node=node: node.sql("TABLE later") == [], 60, "every member has the write")
        assert f"pid {pid} " in primary.logged("sessions.terminated")[0]["sessions"]
        assert not any(node.logged("postgres.crashed") for node in cluster)
        assert primary.postmaster == postmaster


@pytest.mark.timeout(180)
def test_the_only_copy_recovers_from_a_full_disk_with_its_reserve():
    cluster = Cluster(1, on_disk=True)
    node = cluster["n1"]
    disk = Disk(node.directory / "disk", DISK_MIB)
    node.data_dir = disk.place / "data"
    node.config["postgresql"]["data_dir"] = str(node.data_dir)
    with cluster:
        cluster.up()
        cluster.wait_until((node.data_dir / "pg_wal" / RESERVE_NAME).exists, 30, "the reserve is set aside")
        node.sql("CREATE TABLE ballast AS SELECT 1")
        with node.superuser() as session:
            disk.fill()
            with pytest.raises(psycopg.OperationalError):
                session.execute("SELECT pg_logical_emit_message(true, 'tests', repeat('x', 64 << 20))")
        drop = "BEGIN READ WRITE; DROP TABLE IF EXISTS ballast; COMMIT"
        cluster.wait_until(lambda: node.logged("postgres.crashed"), 30, "the WAL has found no space")
        cluster.wait_until(lambda: node.sql(drop) is not None, 60, "space can be freed")


@pytest.mark.timeout(180)
def test_a_standby_with_a_full_disk_uses_its_reserve_and_then_waits_for_space():
    cluster = Cluster(on_disk=True)
    node = cluster["n3"]
    disk = Disk(node.directory / "disk", DISK_MIB)
    node.data_dir = disk.place / "data"
    node.config["postgresql"]["data_dir"] = str(node.data_dir)
    reserve = node.data_dir / "pg_wal" / RESERVE_NAME
    with cluster:
        primary = cluster.up().primary()
        cluster.wait_until(reserve.exists, 30, "the reserve is set aside")
        disk.fill()
        primary.order("CREATE TABLE ballast (t text) WITH (fillfactor = 10)")
        primary.order("INSERT INTO ballast SELECT repeat('x', 500) FROM generate_series(1, 12000)")

        def waits():
            return (
                not reserve.exists()
                and disk.free_mib < 16
                and "PostgreSQL then starts" in str(primary.view()["problems"])
            )

        cluster.wait_until(waits, 60, "status says what to do")
        time.sleep(3)
        log = (node.directory / "postgres.log").read_text()
        time.sleep(7)  # longer than any pause between two starts
        assert (waits(), (node.directory / "postgres.log").read_text()) == (True, log)
        (disk.place / "filling").unlink()
        cluster.wait_until(lambda: node.order("SELECT count(*) FROM ballast") == [(12000,)], 60, "it catches up")


@contextmanager
def _throttled(cluster, disk, pids, bytes_per_s):
    group, device = BLKIO / cluster.directory.name, disk.place.stat().st_dev

    def limit(rate):
        (group / "blkio.throttle.write_bps_device").write_text(f"{os.major(device)}:{os.minor(device)} {rate}")

    def move(some, target):
        for pid in some:
            with suppress(ProcessLookupError):
                (target / "cgroup.procs").write_text(str(pid))

    group.mkdir()
    try:
        limit(bytes_per_s)
        move(pids, group)
        yield limit
    finally:
        limit(0)
        while left := (group / "cgroup.procs").read_text().split():
            move(left, BLKIO)
        group.rmdir()


@pytest.mark.timeout(300)
@pytest.mark.skipif(not BLKIO.is_dir(), reason="needs the blkio controller of cgroup v1")
def test_a_disk_that_a_checkpoint_saturates_costs_no_failover_until_it_stops():
    cluster, disk = on_disks(settings={"postgresql": {"parameters": {"checkpoint_flush_after": "0"}}})
    with cluster:
        old = cluster.up().primary()
        postmaster = old.postmaster
        with old.superuser() as session:
            session.execute("SET statement_timeout = 0")
            session.execute("CREATE TABLE ballast AS SELECT repeat('x', 1000) FROM generate_series(1, 100000)")
            probes = subprocess.check_output(["pgrep", "-f", f"probe.py {old.data_dir}"], text=True).split()
            with _throttled(cluster, disk, [*old.postgres_processes(), *probes], 2 << 20) as limit:
                session.pgconn.send_query(b"CHECKPOINT")
                cluster.wait_until(lambda: "storage.saturated" in problems(old), 45, "the probe waits for long", 0.5)
                time.sleep(3)
                assert (old.postmaster, old.logged("action.done", rule="give_up_stalled")) == (postmaster, [])
                limit(1024)
                cluster.wait_until(lambda: another_primary(cluster, old), TAKE_OVER_S, "another is open")
            session.close()


def _fill_slowly(node):
    """Half a MiB at a time, and its WAL."""
    for _ in range(300):
        node.sql("INSERT INTO ballast VALUES (repeat(md5(random()::text), 16384))")
        time.sleep(0.05)


def _size_mib(disk):
    seen = os.statvfs(disk.place)
    return seen.f_blocks * seen.f_frsize // (1 << 20)
