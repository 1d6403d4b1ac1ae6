"""An upgrade with --keep-current that release 0.3.0 began is rolled back or finished by this version."""

import signal

import pytest

from tests.compatibility.releases import RELEASES, NoHistoryError, install
from tests.harness.findings import await_finding
from tests.harness.node import UNDER_TEST
from tests.harness.upgrades import LIMIT_S, PATIENT, UpgradeCluster

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]
SCHEMA = """
CREATE TABLE amounts AS SELECT unnest('{1.0, 1.00}'::numeric[]) n; ALTER TABLE amounts REPLICA IDENTITY FULL;
CREATE MATERIALIZED VIEW dice AS SELECT random()
"""
STATE = "SELECT n::text, random FROM amounts, dice"
LEFT = "SELECT FROM pg_publication UNION SELECT FROM pg_event_trigger UNION SELECT FROM pg_largeobject_metadata"


@pytest.mark.parametrize(("action", "major"), [("--rollback", 14), ("--finish", 15)])
def test_this_version_ends_the_upgrade(action, major):
    try:
        old = install(next(release for release in RELEASES if release.version == "0.3.0"))
    except NoHistoryError as error:
        pytest.skip(str(error))
    with UpgradeCluster(14, 15, settings=PATIENT) as cluster:
        for node in cluster:
            node.installation = old
        (primary := cluster.up().primary()).sql(SCHEMA)
        cluster.upgrade("--keep-current")
        primary.sql("DELETE FROM amounts WHERE n::text = '1.00'; REFRESH MATERIALIZED VIEW dice")
        expected = primary.sql(STATE)
        for node in cluster:
            node.end(signal.SIGKILL)
        for node in cluster:
            node.installation = UNDER_TEST
            node.start()
        cluster.wait_until(lambda: any(node.writable() for node in cluster), LIMIT_S, "a primary serves")
        primary = cluster.primary()
        if action == "--finish":
            primary.sql("CREATE INDEX ON amounts (n)")
            assert "CREATE INDEX" in await_finding(cluster, primary, "upgrade.not_current")["message"]
        cluster.wait_until(lambda: cluster.run(action, "--dry-run"), LIMIT_S, "the checks pass")
        cluster.run(action)
        primary = cluster.wait_clean(major)
        assert (primary.sql(STATE), primary.sql(LEFT)) == (expected, [])
