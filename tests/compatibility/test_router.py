"""A router of the last release serves a cluster in each step of its upgrade."""

import shutil
import subprocess

import pytest

from appliance.postgres.config.modules import SESSIONS_REVISION, VARIABLE
from tests.compatibility.releases import RELEASES, NoHistoryError, install
from tests.compatibility.test_rolling_upgrade import upgrade
from tests.harness import commit_wait
from tests.harness.cluster import Cluster
from tests.harness.operating import do
from tests.harness.outcomes import Outcomes
from tests.harness.protections import TENANTS, tenants_outcome
from tests.harness.router import Router, current_pgbouncer

pytestmark = [pytest.mark.slow, pytest.mark.timeout(500)]


def listed(cluster):
    (found,) = cluster.primary().get("routers")["routers"]
    return found


def test_tenants_stay_apart_in_each_step_of_an_upgrade_from_0_6_0():
    try:
        old = install(next(release for release in RELEASES if release.version == "0.6.0"))
    except NoHistoryError as error:
        pytest.skip(str(error))
    with Cluster(settings={"drain_timeout": "5s"}) as cluster:
        directory = cluster.directory / "modules"
        build = [*old.command, "commit-wait", "build", "--download-headers"]
        subprocess.run(build, cwd="/", env={**old.environment, VARIABLE: str(directory)}, check=True, timeout=300)
        for node in cluster:
            node.installation = old
            node.environment[VARIABLE] = str(directory)
        cluster.up().primary().sql(TENANTS)

        def revisions():
            asked = "SELECT current_setting('appliance.session_module_revision', true)"
            return {node.order(asked)[0][0] for node in cluster}

        def expect_own_rows():
            assert [tenants_outcome(router.dsn(port)) for port in ("writes", "reads", "sessions")] == ["own rows"] * 3

        with Router(cluster, pgbouncer=current_pgbouncer()) as router:
            (loaded,) = revisions()
            with Outcomes(router.dsn()) as pooled:
                for node in (*cluster.standbys(), cluster.primary()):
                    upgrade(cluster, node)
                    expect_own_rows()
                do(cluster.wait_whole(), "switchover")
                expect_own_rows()
                assert revisions() == {loaded}

                shutil.copytree(commit_wait.environment()[VARIABLE], directory, dirs_exist_ok=True)
                do(cluster.wait_whole(), "restart", "--all", "--rolling")
                assert revisions() == {str(SESSIONS_REVISION)}
                expect_own_rows()
            pooled.expect_safe_retries(cluster.wait_whole())
            assert pooled.closed == []
            assert listed(cluster)["version"] == "0.6.0"
            with router.connect() as pinned, router.connect() as other:
                pinned.execute("CREATE TEMPORARY TABLE own ()")
                assert other.execute("SELECT to_regclass('own')").fetchone() == (None,)
                assert pinned.execute("SELECT count(*) FROM own").fetchone() == (0,)
