"""R25: a forced promotion, the return of the old site, and a cold start."""

import json
import time
from pathlib import Path

import pytest

from tests.harness.cluster import TTL_S
from tests.harness.ledger import expect_same_everywhere
from tests.harness.operating import do
from tests.harness.sites import codes, first, linked, stays
from tests.harness.zones import rows_in

pytestmark = pytest.mark.timeout(600)
PROMOTE = ("site", "promote", "--allow-data-loss", "--yes")


def stated(sites, node, *words):
    """Repeat a statement until the silence is long enough. Return the refusals, and the successful run."""
    refusals = []

    def accepted():
        done = node.command(*words, limit_s=120)
        refusals.append(done.stderr)
        assert done.returncode in {0, 4}, done
        return done if done.returncode == 0 else None

    return refusals, sites.wait_until(lambda: accepted() or time.sleep(2), 10 * TTL_S, "the statement is accepted")


def test_the_old_site_stays_read_only_and_then_returns_with_its_lost_rows_kept():
    with linked() as sites:
        east, west, old = sites.east, sites.west, sites.east.primary()
        programs = Path(f"/proc/{old.postmaster}/exe").resolve().parent
        with sites.ledger() as ledger:
            sites.wait_until(lambda: west["n4"].sql("SELECT 1 FROM ledger"), 10, "west has the table")
            assert "it still answers" in first(west).command(*PROMOTE, "--stopped", "east").stderr
            sites.cut("east", "west")
            ledger.wait_for_writes(10, more=100)
            sites.power_off(east)
            refusals, done = stated(sites, first(west), *PROMOTE, "--stopped", "east")
            assert any("site.silence" in refusal for refusal in refusals)
            assert "east was at" in done.stderr
            ledger.wait_for_writes(30, west.data())
            assert "unknown (promotion)" in first(west).command("history").stdout
            assert "site east could not be asked" in first(west).command("lost").stdout

            sites.power_on(east)
            sites.wait_until(lambda: all("site.unconfirmed" in codes(node) for node in east), 60, "east waits")
            sites.wait_until(lambda: any(node.writable() is False for node in east), 60, "east serves reads")
            stays(lambda: not any(node.writable() for node in east), TTL_S)
            sites.network.heal()
            audit = ledger.audit(sites.settled({"site.lost_kept"}))
        audit.expect_one_at_a_time()
        assert len(audit.lost) >= 50
        kept = {each["member"]: each["path"] for each in json.loads(old.command("lost", "show", "-o", "json").stdout)}
        assert {row.id for row in audit.lost} <= rows_in(Path(kept[old.name]), programs)
        sites.wait_until(lambda: kept[old.name] in first(west).command("lost").stdout, 30, "west lists it too")
        assert first(west).get("history")["history"][-1]["loss"]["extent"] == "known"
        sites.drop_lost()
        east.wait_until(lambda: not list(east.directory.glob("n?/data.lost*")), 30, "the directories are gone")
        do(old, "site", "switchover", "--to", "east")
        sites.settled()
        expect_same_everywhere(east)


def test_after_a_false_statement_the_old_site_stops_at_the_first_contact():
    with linked() as sites, sites.ledger() as ledger:
        sites.wait_until(lambda: sites["n4"].sql("SELECT 1 FROM ledger"), 10, "west has the table")
        sites.cut("east", "west")
        old = sites.east.primary()
        old.lose_host()  # a local failover needs no other site
        second = sites[ledger.wait_for_writes(30, [node for node in sites.east if node is not old]).node]
        old.start()
        stated(sites, first(sites.west), *PROMOTE, "--stopped", "east")
        assert second.writable()
        second.mark_log()
        sites.network.heal()
        sites.wait_until(lambda: second.logged("action.done", rule="fence_superseded"), 20, "the old primary stops")
        primary = sites.drop_lost()
        assert primary.name in sites.west.nodes
        assert all(row.node in sites.east.nodes for row in ledger.audit(primary).lost)


def test_a_site_that_answers_stops_before_the_promotion():
    with linked() as sites, sites.ledger() as ledger:
        assert first(sites.west).command("site", "promote", "--yes").returncode == 4
        assert first(sites.east).command(*PROMOTE).returncode == 4
        assert first(sites.west).command(*PROMOTE, limit_s=120).returncode == 0
        ledger.wait_for_writes(30, sites.west.data())
        ledger.audit(sites.drop_lost()).expect_one_at_a_time()


def test_a_cold_start_needs_the_other_site_or_a_statement():
    with linked() as sites, sites.ledger() as ledger:
        sites.power_off(sites.east)
        sites.power_on(sites.east)
        ledger.wait_for_writes(60)
        sites.settled()
        sites.power_off(sites)
        sites.power_on(sites.east)
        sites.wait_until(lambda: "site.unconfirmed" in codes(sites["n1"]), 60, "east waits")
        assert not any(node.writable() for node in sites.east)
        stated(sites, sites["n1"], "site", "resume", "--stopped", "west", "--yes")
        ledger.wait_for_writes(30)
        sites.power_on(sites.west)
        primary = sites.settled()
        assert (primary.view()["site"]["term"], primary.view()["lost"]) == (3, [])
        ledger.audit(primary).expect_no_loss()
