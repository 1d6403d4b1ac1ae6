"""The write stop of an upgrade of linked clusters, against one cluster with the same schema."""

from contextlib import ExitStack
from functools import partial

from tests.bench.result import alternate, ratio
from tests.harness.bank import create_tables
from tests.harness.citus import citus_groups
from tests.harness.ledger import Ledger
from tests.harness.sites import small_sites
from tests.harness.upgrades import UpgradeCluster
from tests.suite.servers import citus_bin_dir

LIMIT = 1.5
_TABLES = ";".join(f"CREATE TABLE t{number} (id int PRIMARY KEY, filler text)" for number in range(200))


def stop_s(cluster, change, **options):
    with Ledger(cluster, **options) as ledger:
        change()
        ledger.wait_for_writes(60)
        audit = ledger.audit(next(node for node in cluster if node.health("/primary") == 200))
    assert not audit.lost
    return audit.longest_gap_s()


def with_tables(cluster):
    cluster.primary().sql(_TABLES)
    return cluster


def sites_upgrade(runs):
    def measure(*, linked):
        with small_sites(2, make=partial(UpgradeCluster, 16, 17)) as sites:
            (sites.start(), sites.link()) if linked else sites.east.up()
            return stop_s(with_tables(sites.east), sites.east.upgrade)

    sides = alternate((partial(measure, linked=True), partial(measure, linked=False)), runs)
    yield ratio("sites-upgrade", "write stop of two sites, against one", *sides, LIMIT)


def citus_upgrade(runs):
    """Real groups have their own hosts. Here they share the cores, so three separate clusters are measured too."""
    ours, one, three = alternate([partial(_citus_stop_s, *each) for each in ((3, 1), (1, 1), (1, 3))], runs)
    yield ratio("citus-upgrade", "write stop of three groups, against one cluster", ours, one, LIMIT)
    yield ratio("citus-upgrade-shared", "  against three separate clusters at once", ours, three, LIMIT)


def _citus_stop_s(groups, copies):
    old = citus_bin_dir("APPLIANCE_TEST_CITUS_OLD")
    with ExitStack() as stack:
        make = partial(citus_groups, old, (1,) * groups, make=partial(UpgradeCluster, old, citus_bin_dir(), holds=True))
        clusters = [_with_shards(stack.enter_context(make()).start().link()) for _ in range(copies)]

        def at_once():
            with ExitStack() as holds:
                operations = [holds.enter_context(cluster.held("prepare")) for cluster in clusters]
            assert {each.ended(name)["phase"] for each, name in zip(clusters, operations, strict=True)} == {"done"}

        return stop_s(clusters[0], at_once, dsns=[socket_dsn(clusters[0]["n1"])])


def _with_shards(groups):
    if len(groups.clusters) == 1:
        groups.primary(0).order(
            "SELECT citus_set_node_property(nodename, nodeport, 'shouldhaveshards', true) FROM pg_dist_node", "app"
        )
    return create_tables(groups)[0]


def socket_dsn(node):
    """A Citus database accepts no passwords by TCP from a member's host."""
    return f"host={node.directory / 'run'} port={node.place.postgres_port} user=app password={node.password()}"
