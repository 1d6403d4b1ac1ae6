"""R26: with an arbiter, only the loss of the primary site moves it, and writes never overlap."""

import pytest

from tests.harness.operating import do
from tests.harness.sites import AFTER_S, codes, first, linked, stays

pytestmark = pytest.mark.timeout(900)
LONGER_S = AFTER_S + 6


def test_a_site_that_is_powered_off_or_cut_off_is_replaced_and_returns():
    with linked(automatic=True) as sites, sites.ledger() as ledger:
        sites.wait_until(lambda: sites["n4"].sql("SELECT 1 FROM ledger"), 10, "west has the table")
        sites.power_off(sites.east)
        ledger.wait_for_writes(AFTER_S + 30, sites.west.data())
        assert first(sites.west).view()["site"]["cause"] == "failover"
        sites.power_on(sites.east)
        primary = sites.drop_lost()

        primary.mark_log()
        for other in ("east", "third"):  # its client stays connected
            sites.cut("west", other)
        ledger.wait_for_writes(AFTER_S + 30, sites.east.data())
        assert primary.logged("action.done", rule="fence_without_lease")
        sites.network.heal()
        audit = ledger.audit(sites.drop_lost())
        audit.expect_one_at_a_time()
        assert [sites.site_of(node).name for node, _ in audit.epochs()] == ["east", "west", "east"]


def test_no_single_link_and_no_fault_of_the_arbiter_interrupts_writes():
    with linked(automatic=True) as sites, sites.ledger() as ledger:

        def unmoved():
            return all(first(site).view()["site"]["term"] == 1 for site in (sites.east, sites.west))

        for one, other in (("east", "west"), ("east", "third"), ("west", "third")):
            sites.cut(one, other)
            stays(unmoved, LONGER_S)
            assert "site.failover_not_ready" in sites.problems()
            sites.network.heal()
            sites.settled()
        sites.arbiter.kill()
        stays(unmoved, LONGER_S)
        sites.arbiter.start()
        sites.settled()
        sites.arbiter.kill()
        (sites.arbiter.state_dir / "state.json").unlink()
        sites.arbiter.start()
        sites.wait_until(lambda: "without a record" in sites["n1"].view()["site"]["failover"]["detail"], 30, "it waits")
        audit = ledger.audit(sites.settled())
        audit.expect_no_loss()
        assert (len(audit.epochs()), unmoved()) == (1, True)


def test_wal_that_only_the_arbiter_has_heard_of_counts_as_loss():
    with linked(automatic=True) as sites:
        primary, west = sites.east.primary(), first(sites.west)
        sites.cut("east", "west")
        sites.wait_until(lambda: "link.down" in codes(west), 30, "the link is down")
        primary.sql("CREATE TABLE large AS SELECT generate_series(1, 500000)")
        sites.wait_until(lambda: "maximum_loss" in west.view()["site"]["failover"]["detail"], 30, "west knows the loss")
        sites.power_off(sites.east)
        stays(lambda: west.view()["site"]["term"] == 1, LONGER_S)
        do(west, "site", "promote", "--allow-data-loss", "--stopped", "east")
        sites.network.heal()
        sites.power_on(sites.east)
        assert sites.drop_lost().name in sites.west.nodes


def test_a_pause_or_a_removed_setting_needs_the_other_sites_consent():
    with linked(automatic=True) as sites:
        primary = sites.east.primary()

        def is_bound():
            return primary.view()["site"]["failover"]["lease_left_s"] is not None

        assert "site.bound" in primary.command("link", "remove", "west", "--yes").stderr
        sites.cut("east", "west")
        do(primary, "pause")
        stays(is_bound, 5)
        assert not primary.logged("action.done", action="Disarm")
        sites.network.heal()
        sites.wait_until(
            lambda: primary.logged("action.done", action="Disarm") and not is_bound(), 30, "it is released"
        )
        do(primary, "resume")
        sites.settled()
        assert is_bound()

        do(primary, "config", "set", "site_failover=null")
        sites.wait_until(lambda: not is_bound(), 30, "west has consented")
        with sites.ledger() as ledger:
            for other in ("west", "third"):
                sites.cut("east", other)
            stays(lambda: sites["n4"].view()["site"]["term"] == 1, LONGER_S)
            ledger.wait_for_writes(5, [primary])
            assert len(ledger.audit(primary).epochs()) == 1
