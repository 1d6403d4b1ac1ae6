"""A site of this version is linked to one of the last release, which is then upgraded."""

import pytest

from tests.compatibility.releases import PREVIOUS, NoHistoryError, install
from tests.harness.installation import THIS
from tests.harness.operating import do
from tests.harness.sites import small_sites


@pytest.mark.slow
@pytest.mark.timeout(400)
def test_the_sites_switch_over_in_both_directions_and_share_settings_before_and_after_the_upgrade():
    try:
        old = install(PREVIOUS)
    except NoHistoryError as error:
        pytest.skip(str(error))
    with small_sites() as sites:
        east, west = sites["n1"], sites["n4"]
        west.installation = old
        sites.start()
        do(east, "config", "set", "roles.report.connection_limit=5")
        sites.link()
        do(east, "site", "switchover", "--to", "west")
        west.sql("CREATE TABLE notes AS SELECT 1 AS n")
        sites.settled()
        do(east, "site", "switchover", "--to", "east")
        assert east.sql("SELECT n FROM notes") == [(1,)]
        assert ["roles" in node.get("config")["document"] for node in (east, west)] == [True, True]

        west.lose_host()
        west.installation = THIS
        west.start()
        sites.settled()
        do(west, "site", "switchover", "--to", "west")
        assert west.get("config")["document"]["roles"] == {"report": {"connection_limit": 5}}
