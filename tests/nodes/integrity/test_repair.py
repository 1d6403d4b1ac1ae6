"""`verify` and `repair` with real nodes."""

import random
import signal
import subprocess
import time

import pytest

from appliance.postgres.util.binaries import find
from tests.harness import backups
from tests.harness.backups import LIMIT_S, run
from tests.harness.cluster import Cluster
from tests.harness.findings import await_finding
from tests.harness.ledger import Ledger
from tests.harness.outsider import as_postgres
from tests.nodes.integrity.damage import PAGE, damage, digest_query, pgbench
from tests.nodes.test_pooled_clients import pooled  # noqa: F401

pytestmark = pytest.mark.timeout(600)


def new_table(cluster, name):
    """Return its path and its digest, once every member has written it."""
    primary = cluster.wait_whole(LIMIT_S)
    primary.order(f"CREATE TABLE {name} WITH (autovacuum_enabled = off) AS SELECT generate_series(1, 9000) n")
    rows = primary.order(digest_query(name))
    assert "found no damage" in run(primary, "verify", "--rate", "0")
    return primary.order(f"SELECT pg_relation_filepath('{name}')")[0][0], rows


def expect_repaired(cluster, name, rows):
    cluster.wait_whole(LIMIT_S)
    assert [node.order(digest_query(name)) for node in cluster] == [rows] * 3
    cluster.wait_until(lambda: not list(cluster.directory.glob("*/data.repair")), 20, "the staged pages are removed")


def test_r29_damage_on_all_members_is_repaired_and_no_pooled_client_fails(pooled):  # noqa: F811
    cluster, dsns = pooled
    subprocess.run([find().tool("pgbench"), "--initialize", "--quiet", dsns[0]], check=True, capture_output=True)
    (path, rows), primary, (first, second) = new_table(cluster, "orders"), cluster.primary(), cluster.standbys()
    assert "no damaged page is known" in run(primary, "repair", "--yes", code=4)
    with Ledger(cluster, dsns=dsns) as ledger, pgbench(find(), dsns[0]) as load:
        for node, kind, block in (
            (primary, "zero", 1),
            (first, "flip", 1),
            (first, "flip", 2),
            (second, "truncate", 30),
        ):
            damage(node.data_dir / path, kind, block)
        bad = (first.data_dir / path).read_bytes()[PAGE : 2 * PAGE]
        lines = [line.split() for line in run(first, "verify", code=1).splitlines()]
        assert [first.name, "postgres", "public.orders", path, "invalid", "1-2"] in lines
        assert "public.orders" in await_finding(cluster, primary, "data.damaged")["message"]
        assert second.metrics()["appliance_damaged_pages"] == 10
        assert "last sound copy" in run(primary, "reinit", second.name, "--yes", code=4)
        assert "switches over" in run(primary, "repair", "--dry-run")
        run(first, "repair", "--yes")
        ledger.wait_for_writes(20)
        assert load.poll() is None
        ledger.stop()
        audit = ledger.audit(cluster.primary())
    audit.expect_no_loss()
    assert not audit.errors
    expect_repaired(cluster, "orders", rows)
    assert bad in [file.read_bytes() for file in first.directory.glob("data.damaged-pages/*")]
    assert "CREATE EXTENSION amcheck" in run(first, "verify", "--amcheck", "--rate", "0", code=1)
    cluster.primary().order("CREATE EXTENSION amcheck")
    assert "pg_amcheck ran on" in run(first, "verify", "--amcheck", "--rate", "0")


def test_a_failed_query_leads_to_an_automatic_repair(pooled):  # noqa: F811
    cluster = pooled[0]
    (path, rows), member = new_table(cluster, "noticed"), cluster.standbys()[0]
    run(member, "restart", member.name, "--yes")
    run(member, "config", "set", "integrity.repair=auto", "--yes")
    damage(member.data_dir / path, "flip", 3)
    with pytest.raises(Exception, match="invalid page"):
        member.order(digest_query("noticed"))
    await_finding(cluster, member, "data.damaged")
    expect_repaired(cluster, "noticed", rows)
    run(member, "config", "set", "integrity.repair=manual", "--yes")


def test_members_that_differ_at_one_lsn_stay_unchanged_until_the_source_is_named(pooled):  # noqa: F811
    cluster = pooled[0]
    (path, rows), primary, (source, _) = new_table(cluster, "balances"), cluster.primary(), cluster.standbys()
    damage(primary.data_dir / path, "changed", 3)
    before = [(node.data_dir / path).read_bytes() for node in cluster]
    assert "the members differ in public.balances" in run(source, "verify", "--rate", "0", code=1)
    assert "public.balances" in await_finding(cluster, primary, "integrity.differs")["message"]
    assert "--source MEMBER" in run(source, "repair", "--yes", code=1)
    assert [(node.data_dir / path).read_bytes() for node in cluster] == before
    assert "base/1/2" in run(source, "repair", "--source", source.name, "--file", "base/1/2", "--yes", code=4)
    assert "switches over" in run(source, "repair", "--source", source.name, "--dry-run")
    run(source, "repair", "--source", source.name, "--file", path, "--yes")
    expect_repaired(cluster, "balances", rows)


def test_both_operations_survive_killed_nodes_and_a_failover(pooled):  # noqa: F811
    cluster, draw = pooled[0], random.Random(58)
    path, rows = new_table(cluster, "killed")
    for number in range(4):
        primary, (member, other) = cluster.primary(), cluster.standbys()
        damage(member.data_dir / path, "zero", number)
        for words, code in ((("verify",), 1), (("repair", "--yes"), 0)):
            operation = run(other, *words, "--no-wait", code=5).strip()
            time.sleep(draw.uniform(0, 2))
            if (number, code) == (1, 1):
                primary.lose_host()
                cluster.primary()
                primary.start()
            else:
                (victim := (member, other)[number % 2]).end(signal.SIGKILL)
                victim.start()
            run(cluster.primary(), "operations", "wait", operation, "--timeout", "3min", code=code)
            assert list(cluster.primary().view()["integrity"]["damage"]) == [member.name] * code
        expect_repaired(cluster, "killed", rows)


def test_bad_input_is_refused_and_starts_nothing(pooled):  # noqa: F811
    node = pooled[0].primary()
    before = node.get("operations")
    for *words, bad in (
        ("verify", "n9"),
        ("repair", "--yes", "n9"),
        ("repair", "--yes", "--source", "n9"),
        ("verify", "--rate", "quick"),
        ("config", "set", "--yes", "integrity.verify=sometimes"),
        ("config", "set", "--yes", "integrity.repair=always"),
    ):
        done = node.command(*words, bad)
        assert (done.returncode in {2, 4}, bad.partition("=")[0] in done.stderr) == (True, True), done
    assert node.get("operations") == before


def test_verify_fails_until_checksums_are_enabled_with_the_steps_of_the_manual(pooled):  # noqa: F811
    cluster = pooled[0]
    (_, rows), member = new_table(cluster, "unchecked"), cluster.standbys()[0]
    for option, code in (("--disable", 1), ("--enable", 0)):
        run(member, "pause", "--for", "1h", "--yes")
        as_postgres("pg_ctl", "stop", "-D", member.data_dir)
        as_postgres("pg_checksums", option, "-D", member.data_dir)
        run(member, "resume", "--yes")
        expect_repaired(cluster, "unchecked", rows)
        output = run(member, "verify", "--rate", "0", code=code)
        assert (f"{member.name} has no data checksums" in output, "found no" in output) == (code == 1, code == 0)


def test_a_page_that_is_damaged_everywhere_comes_from_a_backup():
    with Cluster() as cluster:
        backups.with_backups(cluster)
        primary = backups.up(cluster)
        assert "wed 03:00" in run(primary, "config", "get", "integrity.verify")
        path, rows = new_table(cluster, "everywhere")
        for node in cluster:
            damage(node.data_dir / path, "flip", 5)
        run(primary, "verify", code=1)
        assert "no backup expires while" in run(primary, "backup", "expire", "--dry-run")
        run(primary, "repair", "--yes")
        expect_repaired(cluster, "everywhere", rows)
        assert not backups.backups(primary)["artifacts"]
