"""A pooled client does not go on after a restore has undone its commit."""

import psycopg
import pytest

from tests.harness import backups
from tests.harness.cluster import Cluster
from tests.harness.router import WRITE, Router

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]


def test_a_restore_ends_the_pooled_clients():
    with Cluster(1) as cluster:
        backups.with_backups(cluster)
        primary = backups.up(cluster)
        with Router(cluster) as router, router.connect() as client:
            primary.order("SELECT pg_create_restore_point('before')")
            client.execute(WRITE)
            done = primary.command("restore", "--to-name", "before", "--yes", limit_s=200)
            assert done.returncode == 0, done
            cluster.wait_until(router.server, 60, "new clients are served")
            with pytest.raises(psycopg.errors.CrashShutdown, match="may have undone commits"):
                client.execute("SELECT count(*) FROM written")
