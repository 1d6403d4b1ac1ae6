"""The status page of a cluster that takes real backups, loses a WAL segment and is restored."""

import re

import pytest
from playwright.sync_api import expect

from appliance.cli.demo.machine import backup_obstacle
from tests.harness.backups import LIMIT_S, backups, run, settled, stored, switch_wal, up, with_backups
from tests.harness.cluster import Cluster
from tests.ui.browser import PHONE, held, looked_at, says

MARKUP = "<img src=x onerror=alert(1)> & <b>"


def lose_a_segment(cluster, primary, repository):
    primary.order("CREATE TABLE filler AS SELECT generate_series(1, 1000) AS id")
    segment = switch_wal(primary)
    (file,) = cluster.wait_until(lambda: stored(repository, segment), LIMIT_S, "the segment is archived")
    run(primary, "backup", "check")  # the archiver has moved on to a later segment
    ((lsn,),) = primary.order("SELECT pg_current_wal_flush_lsn()")
    replayed = f"SELECT pg_last_wal_replay_lsn() >= '{lsn}'"
    cluster.wait_until(lambda: all(n.order(replayed)[0][0] for n in cluster.standbys()), LIMIT_S, "it is replayed")
    for node in cluster:  # a member that still has it would archive it again
        (node.data_dir / "pg_wal" / segment).unlink(missing_ok=True)
    file.unlink()


@pytest.mark.timeout(600)
def test_the_timeline_shows_backups_a_gap_a_drill_and_a_restore(visit):
    if reason := backup_obstacle():
        pytest.skip(reason)
    with Cluster(3) as cluster:
        repository = with_backups(cluster)
        primary = up(cluster)
        page = visit(primary)
        says(page, "#facts", "Last drillnone yet")
        says(page, "#facts", "backup not scheduled, drill not scheduled")
        expect(page.locator("#timeline .window, #timeline .full")).to_have_count(2)

        with held(primary, "checkpointer"):  # a backup starts with a checkpoint
            run(primary, "backup", "now", "--no-wait", "--reason", MARKUP, code=5)
            says(page, "#operations", f"backup on {primary.name} by ")
            says(page, "#operations", MARKUP)
            says(page, "#operations", "backup running for ")
            expect(page.locator("#operations img")).to_have_count(0)
            looked_at(page, None)
        expect(page.locator("#timeline .incremental")).to_have_count(1, timeout=1000 * LIMIT_S)
        settled(cluster)

        lose_a_segment(cluster, primary, repository)
        run(primary, "backup", "check", code=4)
        cluster.wait_until(lambda: len(backups(primary)["windows"]) == 2, LIMIT_S, "a new backup closes the gap")
        settled(cluster)
        run(primary, "backup", "drill")
        expect(page.locator("#facts")).to_contain_text(re.compile(r"restored \d+ MB in [\d.]+ s"))

        ((target,),) = primary.order("SELECT now()::text")
        primary.order("DROP TABLE filler")
        run(primary, "backup", "now")
        run(primary, "restore", "--to", target, "--yes")
        says(page, "#changes", f"↺ restore {primary.name} → ")
        cluster.wait_until(
            lambda: [b["abandoned"] for b in backups(cluster.primary())["backups"][-2:]] == [True, False],
            LIMIT_S,
            "the new timeline has a backup",
        )
        run(settled(cluster), "config", "set", "backup.incremental=daily 01:00", "backup.drill=sat 03:00", "--yes")
        expect(page.locator("#facts")).to_contain_text(re.compile(r"backup \S+ 01:00:00\+00, drill \S+ 03:00:00\+00"))

        for kind, count in {"window": 2, "gap": 1, "full": 2, "incremental": 2, "abandoned": 1}.items():
            expect(page.locator(f"#timeline .{kind}")).to_have_count(count)
        expect(page.locator("#periods li")).to_have_count(8)
        says(page, "#periods", "on the abandoned timeline 1")
        says(page, "#verdict", "healthy")
        looked_at(page, "backups")
        page.emulate_media(color_scheme="dark")
        page.set_viewport_size(PHONE)
        looked_at(page, None)

        run(cluster.primary(), "config", "set", "backup.enabled=false", "--yes")
        expect(page.locator("#backups")).to_be_hidden()
