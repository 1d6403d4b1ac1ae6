"""Two sites that reach one repository keep one backup history."""

import pytest

from tests.harness import backups
from tests.harness.backups import LIMIT_S, run
from tests.harness.operating import do
from tests.harness.sites import small_sites
from tests.nodes.backup.rows import insert, now, rows

pytestmark = pytest.mark.timeout(900)


def _switch(sites, to):
    words = ("site", "switchover", "--to", to, "--yes")
    sites.wait_until(lambda: sites["n1"].command(*words).returncode == 0, LIMIT_S, "no backup is running")
    return sites.settled()


def _listed(node):
    return {key: backups.backups(node)[key] for key in ("stanza", "backups", "windows", "gaps")}


def test_r25_every_moment_is_restored_after_two_switchovers_and_a_forced_promotion():
    with small_sites() as sites:
        east, west, moments = sites["n1"], sites["n4"], {}
        repository = backups.with_backups(sites.east)
        backups.with_backups(sites.west, repository)
        sites.west.start()
        backups.up(sites.east).order("CREATE TABLE kept (n int)")
        sites.link()
        sites.wait_until(lambda: _listed(east) == _listed(west), LIMIT_S, "both list the same")

        def remember(primary):
            insert(primary)
            moments[now(primary)] = rows(primary)
            insert(primary)

        remember(east)
        remember(_switch(sites, "west"))
        remember(_switch(sites, "east"))
        (archive,) = repository.glob("archive/*")
        archive.chmod(0)
        for _ in range(3):  # only the standby site will have these segments
            remember(east)
            backups.switch_wal(east)
            east.order("CHECKPOINT")
        sites.wait_until(lambda: rows(west) == rows(east), LIMIT_S, "west has all commits")
        assert west.order("SELECT 1 FROM pg_replication_slots WHERE slot_name = 'archive_appliance'")
        east.lose_host()
        archive.chmod(0o750)
        promote = ("site", "promote", "--allow-data-loss", "--stopped", "east", "--yes")
        sites.wait_until(lambda: west.command(*promote).returncode == 0, LIMIT_S, "west is promoted")
        remember(west)
        east.start()
        sites.drop_lost()
        run(west, "backup", "check")
        assert [len(_listed(west)[key]) for key in ("backups", "windows", "gaps")] == [1, 1, 0]
        sites.wait_until(lambda: _listed(east) == _listed(west), LIMIT_S, "both list the same")
        for number, (moment, expected) in enumerate(moments.items()):
            run(west, "backup", "extract", "--to", moment, "--database", "postgres", "--into", f"d{number}")
            assert [n for (n,) in west.order("SELECT n FROM kept ORDER BY n", f"d{number}")] == expected

        run(west, "restore", "--to", first := next(iter(moments)), "--yes")
        sites.wait_until(lambda: rows(east) == rows(west) == moments[first], LIMIT_S, "both sites have that moment")
        sites.drop_lost()

        history = max(archive.glob("*/*.history"))
        (later := history.with_name("000000FF.history")).hardlink_to(history)
        assert "another site has taken over" in run(west, "backup", "expire", "--yes", code=1)
        later.unlink()
        do(east, "config", "set", "backup.enabled=false")
        do(east, "link", "remove", "west")
        west.lose_host()
        promote = ("promote-cluster", "--allow-data-loss", "--yes")
        sites.wait_until(lambda: east.command(*promote).returncode == 0, LIMIT_S, "east is promoted")
        do(east, "config", "set", "backup.enabled=true")
        sites.wait_until(lambda: (backups.backups(east) or {}).get("backups"), LIMIT_S, "east has a backup")
        assert _listed(east)["stanza"] != archive.name


def test_with_separate_repositories_a_refusal_names_the_site_that_has_the_moment():
    with small_sites() as sites:
        for site in (sites.east, sites.west):
            backups.with_backups(site)
        sites.west.start()
        moment = now(east := backups.up(sites.east))
        run(east, "backup", "check")
        sites.link()
        west = _switch(sites, "west")
        assert "site switchover --to east" in run(west, "restore", "--to", moment, "--dry-run", code=4)
