"""A member with the tag nostream takes its WAL from the archive, whoever is primary."""

import shutil

from tests.harness.cluster import Cluster
from tests.harness.operating import do, shown, tagged


def test_r14_it_follows_the_agreed_history_through_the_archive_and_streams_again_without_the_tag():
    parameters = {"archive_mode": "always", "wal_retrieve_retry_interval": "200ms"}
    with Cluster(settings={"postgresql": {"parameters": parameters}}).up() as cluster:
        old, (heir, far) = cluster.primary(), cluster.standbys()
        archive = old.directory / "archive"
        archive.mkdir()
        shutil.chown(archive, old.directory.owner())
        store = f"postgresql.parameters.archive_command=cp %p {archive}/%f.$$ && mv {archive}/%f.$$ {archive}/%f"
        old.sql("CREATE TABLE sent (n int)")

        def arrives(primary, number):
            primary.sql("INSERT INTO sent VALUES (%s)", number)
            primary.order("SELECT pg_switch_wal()")
            cluster.wait_until(lambda: far.sql("SELECT max(n) FROM sent") == [(number,)], 20, f"{number} has arrived")
            assert far.order("SELECT pid FROM pg_stat_wal_receiver") == []

        with tagged(cluster, far, nostream=True):
            cluster.wait_until(lambda: "member.no_archive" in old.command("status").stdout, 5, "it says what lacks")
            do(old, "config", "set", store, f"postgresql.recovery_conf.restore_command=cp {archive}/%f %p")
            cluster.wait_until(lambda: shown(far)["state"] == "in archive recovery", 10, "it restores")
            arrives(old, 1)
            assert far.metrics()["patroni_postgres_in_archive_recovery"] == 1
            # Until its next report the standby that streams seems to lack the segment that was switched.
            cluster.wait_until(lambda: old.view()["problems"] == [], 5, "nothing is wrong")
            assert old.command("switchover", "--to", far.name, "--yes").returncode == 4

            far.mark_log()
            (archive / "00000003.history").write_text("1\t0/F000000\tof a backup that somebody has tried out\n")
            old.lose_host()
            cluster.wait_until(lambda: heir.health("/primary") == 200, 20, "the other one has taken over")
            old.start()
            arrives(heir, 2)
            do(heir, "restart", far.name)
            arrives(heir, 3)
            assert 1 < heir.metrics()["appliance_writes_blocked_seconds_total"] < 20
        assert cluster.wait_whole() is heir
        assert far.jobs() == []
