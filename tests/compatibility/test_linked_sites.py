"""A site of this version is linked to one of 0.2.0, which is then upgraded."""

import pytest

from tests.compatibility.releases import RELEASES, NoHistoryError, install
from tests.harness.installation import THIS
from tests.harness.operating import do
from tests.harness.sites import small_sites


@pytest.mark.slow
@pytest.mark.timeout(400)
def test_the_sites_switch_over_in_both_directions_and_share_settings_after_the_upgrade():
    try:
        old = install(next(release for release in RELEASES if release.version == "0.2.0"))
    except NoHistoryError as error:
        pytest.skip(str(error))
    with small_sites() as sites:
        east, west = sites["n1"], sites["n4"]
        west.installation = old
        sites.start()
        do(east, "config", "set", "roles.report.connection_limit=5")
        sites.link()
        done = east.command("upgrade", "postgres", "--to", "99", "--dry-run")
        assert (done.returncode, "upgrade pg-appliance in west first" in done.stderr) == (4, True), done
        done = east.command("site", "switchover", "--to", "west", "--yes")
        assert (done.returncode, "west has no copy" in done.stderr) == (0, True), done
        west.sql("CREATE TABLE notes AS SELECT 1 AS n")
        sites.settled()
        do(east, "site", "switchover", "--to", "east")
        assert east.sql("SELECT n FROM notes") == [(1,)]
        assert ["roles" in node.get("config")["document"] for node in (east, west)] == [True, False]

        west.lose_host()
        west.installation = THIS
        west.start()
        sites.settled()
        dry_run = ("site", "switchover", "--to", "west", "--dry-run")
        sites.wait_until(lambda: "has no copy" not in east.command(*dry_run).stdout, 30, "west uses format 3")
        do(west, "site", "switchover", "--to", "west")
        assert west.get("config")["document"]["roles"] == {"report": {"connection_limit": 5}}
