"""However a subscriber is restored, it does not connect to its publisher, and the status says so."""

import shlex

import pytest

from appliance.features.upgrade.current import sql as upgrade
from appliance.postgres.config.credentials import REPLICATION_ROLE
from appliance.postgres.util.binaries import find
from tests.harness import backups
from tests.harness.backups import LIMIT_S, run
from tests.harness.cluster import Cluster
from tests.harness.outsider import Outsider
from tests.nodes.backup.recovering import target_before

pytestmark = pytest.mark.timeout(600)


@pytest.fixture(scope="module")
def subscribed():
    """The subscriber had 2 rows at the target, and received 3."""
    with Cluster(1) as cluster, Outsider(cluster.directory) as publisher:
        publisher.initdb()
        publisher.configure(wal_level="logical", log_connections="on")
        publisher.start()
        publisher.sql("CREATE TABLE t AS VALUES (1), (2); CREATE PUBLICATION p FOR TABLE t")
        backups.with_backups(cluster)
        node = backups.up(cluster)
        node.order(f"CREATE TABLE t (column1 int); CREATE TABLE gone (); {upgrade.PUBLISH}")
        node.order(f"CREATE SUBSCRIPTION feed CONNECTION 'host=127.0.0.1 port={publisher.port}' PUBLICATION p")
        cluster.wait_until(lambda: len(node.order("TABLE t")) == 2, LIMIT_S, "the rows are copied")
        node.order("DROP TABLE gone")
        publisher.sql("INSERT INTO t VALUES (3)")
        cluster.wait_until(lambda: len(node.order("TABLE t")) == 3, LIMIT_S, "the row is applied")
        yield cluster, publisher, target_before(node, "drop", "gone")


def connections(publisher):
    return (publisher.directory / "log").read_text().count("replication connection authorized")


def expect_disabled(cluster, rows):
    node = cluster["n1"]
    cluster.wait_until(lambda: "subscription feed in database postgres" in str(node.view()), LIMIT_S, "it is reported")
    assert node.order("SELECT subenabled, (SELECT count(*) FROM t) FROM pg_subscription") == [(False, rows)]
    assert node.order("SELECT oid FROM pg_publication UNION SELECT oid FROM pg_event_trigger") == []


@pytest.mark.parametrize("own_program", [False, True])
def test_a_new_cluster_does_not_take_the_slot_of_its_source(subscribed, own_program):
    cluster, publisher, target = subscribed
    source, before = cluster["n1"], connections(publisher)
    with Cluster(1) as new:
        backups.with_repository(new, {"path": str(cluster.directory / "repository")})
        words = ("--from-backup", backups.backups(source)["stanza"], *target)
        if own_program:
            there = f"host={source.place.host} port={source.place.postgres_port} user={REPLICATION_ROLE}"
            argv = [
                find().tool("pg_basebackup"),
                "-c",
                "fast",
                "-d",
                f"{there} passfile={source.directory}/pgpass",
                "-D",
            ]
            new["n1"].config["bootstrap"]["restore"], words = shlex.join(argv), ()
        new.start()
        new.wait_until(lambda: new["n1"].view()["format"] >= 2, LIMIT_S, "it has started")
        run(new["n1"], "bootstrap", *words)
        expect_disabled(new, 3 if own_program else 2)
    assert connections(publisher) == before


@pytest.mark.parametrize("from_open", [False, True])
def test_a_restored_subscriber_waits_for_the_operator(subscribed, from_open):
    cluster, publisher, target = subscribed
    node = backups.settled(cluster)  # a backup follows the restore of the previous case
    before = connections(publisher)
    if from_open:
        run(node, "backup", "open", *target)
        run(node, "backup", "extract", *target, "--database", "postgres", "--into", "copy")
        assert node.order("SELECT count(*), to_regnamespace('appliance_upgrade') FROM t", "copy") == [(2, None)]
    assert "start disabled: feed" in run(node, "restore", *(["--from-open"] if from_open else target), "--yes")
    expect_disabled(cluster, 2)
    assert connections(publisher) == before

    node.order("ALTER SUBSCRIPTION feed SET (slot_name = NONE); DROP SUBSCRIPTION feed; TRUNCATE t")
    place = f"host=127.0.0.1 port={publisher.port}"
    node.order(f"CREATE SUBSCRIPTION again{from_open} CONNECTION '{place}' PUBLICATION p")
    cluster.wait_until(lambda: len(node.order("TABLE t")) == 3, LIMIT_S, "the rows are copied again")
    node.order(f"DROP SUBSCRIPTION again{from_open}")
    cluster.wait_until(lambda: not node.order("TABLE pg_replication_origin"), LIMIT_S, "the mark is removed")
    cluster.wait_until(lambda: "subscription.restored" not in str(node.view()), LIMIT_S, "it is cleared")
