"""R25: a site switchover loses nothing and leaves one owner, whatever fails during it."""

import pytest

from tests.harness.ledger import expect_same_everywhere
from tests.harness.operating import do
from tests.harness.sites import first, linked


@pytest.mark.timeout(900)
def test_twenty_switchovers_under_load_lose_nothing_and_rewind_nothing():
    with linked() as sites, sites.ledger() as ledger:
        sites.mark_logs()
        for number in range(20):
            old, new = sites.roles()
            said = do(first(new if number % 3 else old), "site", "switchover", "--to", new.name)
            assert f"{new.name} is the primary site" in said
            ledger.wait_for_writes(10, new.data())
            primary = sites.settled()
        audit = ledger.audit(primary)
        audit.expect_no_loss()
        print(f"longest gap: {audit.longest_gap_s():.2f} s")
        assert [timeline for _, timeline in audit.epochs()] == list(range(1, 22))
        assert sites.jobs() == []
        expect_same_everywhere(sites.west)
