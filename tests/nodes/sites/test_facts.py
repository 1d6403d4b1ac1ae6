"""Two sites on loopback decide with each other's WAL, forks, settings and primaries (R25)."""

import json
import signal
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.harness import backups, host_faults
from tests.harness.consumers import local_slots, slots, wait_ready
from tests.harness.operating import do
from tests.harness.processes import send
from tests.harness.sites import codes, first, small_sites
from tests.harness.zones import rows_in

pytestmark = pytest.mark.timeout(400)
ASYNCHRONOUS = {"synchronous_mode": "off", "maximum_lag_on_failover": "1kB"}
INSERT = "SET synchronous_commit = local; INSERT INTO ledger SELECT generate_series(1, 100)"


def count(node):
    return node.sql("SELECT count(*) FROM ledger")[0][0]


def kept_rows(sites, west):
    sites.wait_until(lambda: count(west) == 0, 120, "west follows the new timeline")
    sites.settled({"site.lost_kept"})
    assert "site.lost_kept" in codes(west)
    (kept,) = west.view()["lost"]
    return len(rows_in(Path(kept["path"]), Path(f"/proc/{west.postmaster}/exe").resolve().parent))


@contextmanager
def only_west_has_the_rows(settings=None):
    """Lose east's primary, which is also its Raft leader. Yield the sites and that member."""
    with small_sites(3, 1, settings) as sites:
        sites.start()
        sites.east.primary().sql("CREATE TABLE ledger (id int)")
        old = sites.link()
        sites.east.lead(old)
        for (sender,) in old.order("SELECT pid FROM pg_stat_replication WHERE application_name NOT LIKE 'west/%'"):
            send(sender, signal.SIGSTOP)
        old.order(INSERT, "app")
        sites.wait_until(lambda: count(sites["n4"]) == 100, 30, "west has the rows")
        old.lose_host()
        yield sites, old


def warned(sites):
    """Wait for the dry run that names west. Return the command."""
    words = ("failover", "--to", first(sites.east).name, "--allow-data-loss")
    advice = "to keep it, run `appliance site promote --allow-data-loss` in west"
    sites.wait_until(lambda: advice in first(sites.east).command(*words, "--dry-run").stdout, 60, "west is named")
    return words


def test_an_accepted_loss_names_the_other_site_which_keeps_the_rows():
    with only_west_has_the_rows(ASYNCHRONOUS) as (sites, old):
        do(first(sites.east), *warned(sites), "--cluster", "east")
        old.start()
        assert kept_rows(sites, sites["n4"]) == 100
        sites.drop_lost()
        sites.wait_until(lambda: not list(sites["n4"].directory.glob("data.lost*")), 30, "the directory is gone")


def test_the_promotion_that_the_warning_names_saves_the_rows():
    with only_west_has_the_rows(ASYNCHRONOUS) as (sites, old):
        warned(sites)
        do(sites["n4"], "site", "promote", "--allow-data-loss")
        old.start()
        sites.drop_lost()
        sites.wait_until(lambda: [count(node) for node in sites] == [100] * 4, 30, "every member has the rows")


def test_after_a_synchronous_failover_the_other_site_is_rewound():
    with only_west_has_the_rows() as (sites, old):
        west = sites["n4"]
        sites.wait_until(lambda: count(west) == 0, 120, "west follows the new timeline")
        old.start()
        sites.settled()
        assert (west.view()["lost"], west.jobs()[-1][0]) == ([], "rewind")


def test_the_other_site_keeps_the_rows_that_a_restore_gives_up():
    with small_sites() as sites:
        east, west = sites["n1"], sites["n4"]
        backups.with_backups(sites.east)
        sites.west.start()
        backups.up(sites.east).sql("CREATE TABLE ledger (id int)")
        sites.link()
        east.order("SELECT pg_create_restore_point('empty')")
        east.order(INSERT, "app")
        sites.wait_until(lambda: count(west) == 100, 30, "west has the rows")
        backups.run(east, "backup", "check")
        backups.run(east, "restore", "--to-name", "empty", "--yes")
        assert kept_rows(sites, west) == 100


def test_a_statement_is_refused_while_only_the_link_is_down():
    def leave_postgres_alone(node):
        do(node, "pause")
        sites.wait_until(lambda: node.view()["pause"] and node.writable(), 30, "the cluster is paused")
        node.end(signal.SIGTERM)

    def expect_refusal(node, *words):
        sites.wait_until(lambda: "reaches its primary" in node.command(*words, "--dry-run").stderr, 60, "it is seen")
        assert node.command(*words).returncode == 4

    with small_sites() as sites:
        east, west = sites["n1"], sites["n4"]
        promote = ("site", "promote", "--allow-data-loss", "--stopped", "east", "--yes")
        sites.start()
        sites.link()
        leave_postgres_alone(east)
        expect_refusal(west, *promote)
        assert (east.writable(), west.writable()) == (True, False)
        east.lose_host()
        sites.wait_until(lambda: west.command(*promote).returncode == 0, 90, "the true statement is accepted")
        leave_postgres_alone(west)
        east.start()
        expect_refusal(east, "site", "resume", "--stopped", "west", "--yes")


def test_a_declared_slot_without_a_copy_is_lost_after_a_site_promotion_until_it_is_reset():
    slot = {
        "type": "logical",
        "database": "postgres",
        "plugin": "pgoutput",
        "two_phase": True,
    }  # a copy needs a restart
    with small_sites() as sites:
        east, west = sites["n1"], sites["n4"]
        for node in sites:
            node.config["bootstrap"]["config"] |= {
                "logical_slots": {"restart_standbys": False},
                "postgresql": {"parameters": {"wal_level": "logical"}},
            }
        sites.start()
        sites.link()
        do(east, "config", "set", f"slots.cdc={json.dumps(slot)}")
        wait_ready(sites.east, "cdc")
        sites.wait_until(lambda: slots(west)["cdc"], 30, "west knows the slot")
        east.lose_host()
        promote = ("site", "promote", "--allow-data-loss", "--stopped", "east", "--yes")
        sites.wait_until(lambda: west.command(*promote).returncode == 0, 90, "west is promoted")
        sites.wait_until(lambda: set(slots(west)["cdc"].values()) == {"lost"}, 30, "the slot is lost")
        assert not local_slots(west)
        do(west, "slots", "reset", "cdc")
        sites.wait_until(lambda: slots(west)["cdc"] == {"n4": "ready"}, 60, "the slot is created")


def test_declarations_follow_the_primary_site_there_and_back():
    def notices(node):
        return [each["message"] for each in node.view()["notices"] if each["code"] == "site.settings"]

    def role(node):
        return node.order("SELECT rolconnlimit, rolpassword FROM pg_authid WHERE rolname = 'report'")[0]

    with small_sites() as sites:
        east, west = sites["n1"], sites["n4"]
        sites.start()
        sites.link()
        do(east, "config", "set", "roles.report.connection_limit=5", "roles.report.password=generated")
        do(west, "config", "set", "roles.report.connection_limit=1")
        sites.wait_until(lambda: notices(east) and notices(west), 30, "both sites report the difference")
        sites.wait_until(
            lambda: west.order("SELECT 1 FROM pg_shadow WHERE usename = 'report' AND passwd > ''"), 60, "role"
        )
        _, password = role(west)
        do(east, "config", "set", "backup.keep=30d")
        done = east.command("site", "switchover", "--to", "west", "--yes")
        assert (done.returncode, "roles.report: set differently in west" in done.stderr) == (0, True), done
        for key in ("roles", "backup"):
            assert west.get("config")["document"][key] == east.get("config")["document"][key]
        sites.settled()
        do(west, "config", "set", "roles.report.connection_limit=7")
        sites.wait_until(lambda: role(east) == (7, password), 60, "west applies its change, and keeps the password")
        assert notices(east) == notices(west) == []
        do(east, "site", "switchover", "--to", "east")
        assert east.get("config")["document"]["roles"]["report"]["connection_limit"] == 7


def test_a_switchover_to_a_site_without_a_fit_member_needs_the_option():
    with small_sites() as sites:
        east, west = sites["n1"], sites["n4"]
        for node in (east, west):
            node.config["postgresql"]["parameters"] = {"dynamic_library_path": f"$libdir:{node.directory}"}
        sites.start()
        sites.link()
        host_faults.install_library(east.directory, east.order)
        east.order(host_faults.CREATE_FUNCTION)
        switchover = ("site", "switchover", "--to", "west")
        sites.wait_until(lambda: "site.unfit" in west.command(*switchover, "--dry-run").stderr, 60, "a refusal")
        do(west, *switchover, "--allow-unfit")
        assert west.writable()
