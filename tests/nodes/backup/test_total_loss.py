"""A new cluster takes the place of one whose hosts are all lost."""

import os
import time

import psycopg
import pytest

from appliance.words import utc
from tests.harness import backups
from tests.harness.backups import CIPHER_PASS, LIMIT_S, run
from tests.harness.cluster import Cluster
from tests.harness.locked_bucket import locked_bucket
from tests.harness.s3 import S3_SECRETS
from tests.suite.debian import newest_program

pytestmark = pytest.mark.timeout(900)


def start(cluster):
    cluster.start()
    cluster.wait_until(lambda: cluster["n1"].view()["format"] >= 5, 40, "the nodes have started")
    return cluster["n1"]


def count_as(node, user, password):
    place = {"host": node.place.host, "port": node.place.postgres_port, "dbname": "app"}
    with psycopg.connect(**place, user=user, password=password) as connection:
        return connection.execute("SELECT count(*) FROM kept").fetchone()[0]


def test_the_applications_keep_their_passwords_until_a_rotation():
    with Cluster(1) as old, Cluster(2) as new:
        repository = backups.with_backups(old)
        lost = backups.up(old)
        run(lost, "config", "set", "roles.reports.password=generated", "databases.app.connect=[reports]", "--yes")
        lost.sql("CREATE TABLE kept AS SELECT generate_series(1, 1000) AS n")
        lost.sql("GRANT SELECT ON kept TO reports")
        run(lost, "backup", "now")
        reports = psycopg.conninfo.conninfo_to_dict(lost.command("dsn", "--user", "reports").stdout.strip())
        passwords = {"app": lost.password(), "reports": reports["password"]}
        restore = ("bootstrap", "--from-backup", backups.backups(lost)["stanza"], "--latest", "--with-config")
        assert "cipher_pass in" in lost.command("doctor").stdout
        lost.lose_host()

        backups.with_backups(new, repository)
        node = start(new)
        (warning,) = (line for line in run(node, *restore, "--dry-run").splitlines() if line.startswith("!"))
        assert "gets a new password" in warning
        assert "keep the passwords" in run(node, *restore, "--keep-passwords")
        new.wait_until(lambda: node.view()["declared"]["state"] == "current", LIMIT_S, "the roles are as declared")
        new.wait_until(lambda: node.view()["verdict"] == "healthy", LIMIT_S, "the cluster is healthy")
        assert [count_as(node, *login) for login in passwords.items()] == [1000, 1000]
        assert "did not generate" in run(node, "dsn")

        new.wait_until(lambda: not node.view()["backup"]["running"], LIMIT_S, "the first backup has ended")
        run(node, "passwords", "rotate", "--application", "--user", "reports", "--yes")
        assert count_as(node, "app", node.password()) == 1000
        for login in passwords.items():
            with pytest.raises(psycopg.OperationalError, match="password authentication failed"):
                count_as(node, *login)


def test_a_versioned_bucket_that_a_members_key_has_emptied_restores_as_of_an_earlier_time(monkeypatch):
    monkeypatch.setenv("PATH", f"{newest_program('pgbackrest').parent}:{os.environ['PATH']}")
    with Cluster(1) as old, Cluster(1) as new, locked_bucket(old.directory) as bucket:
        for cluster in (old, new):
            backups.with_repository(cluster, {"s3": bucket}, f'{S3_SECRETS}cipher_pass: "{CIPHER_PASS}"\n')
            cluster["n1"].config["bootstrap"]["config"]["backup"] = {"enabled": True, **backups.NO_SCHEDULE}
        lost = backups.up(old)
        lost.sql("CREATE TABLE kept AS SELECT generate_series(1, 1000) AS n")
        run(lost, "backup", "check")
        stanza = backups.backups(lost)["stanza"]
        time.sleep(1.1)  # the bucket's times count in seconds
        intact = utc(time.time())
        time.sleep(1.1)
        lost.sql("DELETE FROM kept")
        run(lost, "backup", "check")
        lost.lose_host()
        for words in (["stop"], ["stanza-delete", "--force", f"--pg1-path={lost.data_dir}"]):
            backups.pgbackrest(lost, f"--stanza={stanza}", *words)

        node = start(new)
        restore = ("bootstrap", "--from-backup", stanza, "--latest")
        assert "--repo-target-time" in run(node, *restore, code=4)
        run(node, *restore, "--repo-target-time", intact)
        assert backups.settled(new).sql("SELECT count(*) FROM kept") == [(1000,)]
        run(node, "backup", "drill")  # the new stanza is read as it is now
