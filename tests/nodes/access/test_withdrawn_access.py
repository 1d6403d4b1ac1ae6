"""R33: each kind of credential before and after its withdrawal, and after a restore or a rollback."""

import json
import ssl
import threading
import urllib.request
from contextlib import contextmanager

import psycopg
import pytest
import yaml

from tests.harness import backups
from tests.harness.cluster import Cluster
from tests.harness.operating import do
from tests.harness.router import Clients, Router, current_pgbouncer
from tests.harness.upgrades import UpgradeCluster
from tests.nodes.access.clients import checks, https, logs_in, tls_of
from tests.nodes.backup.rows import now

pytestmark = pytest.mark.timeout(500)
STOLEN = "stolen-secret"


@contextmanager
def never_logs_in(cluster, logins):
    """Keep trying on every member, without a pause for the moment in which a server opens."""
    over, entered = threading.Event(), []
    cluster.expected_problems |= {"transactions.failing"}  # the refused logins are the only requests

    def attempt(node):
        while not over.wait(0.02):
            entered.extend((node.name, user) for user, password in logins if logs_in(node, user, password))

    threads = [threading.Thread(target=attempt, args=(node,)) for node in cluster]
    for thread in threads:
        thread.start()
    try:
        yield
    finally:
        over.set()
        for thread in threads:
            thread.join()
    assert entered == []


def credentials(node):
    return json.loads((node.directory / "credentials.json").read_text())


def replicates(node, password):
    return logs_in(node, "appliance_replication", password, replication="true")


def test_withdrawn_credentials_stay_withdrawn_after_a_restore_and_its_undo():
    with Cluster() as cluster:
        for node in cluster:
            node.config["http"]["tls"] = True
        backups.with_backups(cluster)
        primary = backups.up(cluster)
        primary.order("GRANT CONNECT ON DATABASE app TO public")
        for name in ("leaver", "locked", "changed", "demoted", "stays"):
            primary.order(f"CREATE ROLE {name} LOGIN PASSWORD '{STOLEN}'")
        primary.order("ALTER ROLE demoted SUPERUSER; GRANT pg_read_all_data TO demoted")
        do(primary, "config", "set", "roles.report.password=generated")
        primary.order("CREATE TABLE owned (); ALTER TABLE owned OWNER TO report")
        token = primary.command("tokens", "create", "deploy", "--scope", "admin").stdout.strip()
        old = credentials(primary)
        logins = [("app", old["application"]), ("report", old["roles"]["report"])]
        logins += [(name, STOLEN) for name in ("leaver", "locked", "changed")]
        assert all(logs_in(primary, *login) for login in logins)
        assert (replicates(primary, old["replication"]), https(primary, token=token)) == (True, 200)
        moment, timeline = now(primary), primary.view()["timeline"]

        primary.order("CREATE ROLE newcomer LOGIN PASSWORD 'new'")
        do(primary, "passwords", "rotate", "--application")
        primary.command("config", "set", "roles.report.absent=true", "--yes")  # the drop fails: it owns a table
        url = f"https://{primary.place.host}:{primary.place.http_port}/api/v1/events/stream"
        request = urllib.request.Request(url, headers={"authorization": f"Bearer {token}"})
        with urllib.request.urlopen(
            request, None, 10, context=ssl.create_default_context(cafile=tls_of(primary).ca)
        ) as stream:
            do(primary, "tokens", "revoke", "deploy")
            assert b"token.revoked" not in stream.read()
        assert not logs_in(primary, *logins[1])
        do(primary, "config", "set", "roles.report=null")
        backups.settled(cluster)
        # After the last periodic reading.
        primary.order("DROP ROLE leaver; ALTER ROLE locked NOLOGIN; ALTER ROLE changed PASSWORD 'new'")
        primary.order("ALTER ROLE demoted NOSUPERUSER; REVOKE pg_read_all_data FROM demoted")
        cluster.wait_until(lambda: not any(logs_in(n, "changed", STOLEN) for n in cluster), 10, "all have replayed it")

        with never_logs_in(cluster, logins):
            said = backups.run(primary, "restore", "--to", moment, "--yes")
            primary = cluster.wait_whole(backups.LIMIT_S)
        assert all(words in said for words in ("leaver cannot log in", "app has its latest password")), said
        assert (replicates(primary, old["replication"]), https(primary, token=token)) == (False, 401)
        assert all(logs_in(primary, *login) for login in (("stays", STOLEN), ("changed", "new")))
        psycopg.connect(primary.command("dsn").stdout.strip()).close()
        rights = (
            "SELECT rolsuper, pg_has_role(oid, 'pg_read_all_data', 'MEMBER') FROM pg_roles WHERE rolname = 'demoted'"
        )
        assert primary.order(rights) == [(False, False)]
        assert "access.application" not in checks(primary)

        with never_logs_in(cluster, logins):
            backups.run(backups.settled(cluster), "restore", "--latest", "--timeline", str(timeline), "--yes")
            primary = cluster.wait_whole(backups.LIMIT_S)
        assert logs_in(primary, "newcomer", "new")

        records = primary.get("audit", limit="1000")["records"]
        assert any(each["requester"].startswith("revoked token deploy") for each in records)
        assert {"appliance passwords rotate", "POST /api/v1/restores"} <= {each["action"] for each in records}
        written = "".join(path.read_text() for node in cluster for path in node.directory.glob("audit-*"))
        assert not any(secret in written for secret in (token.split("_", 2)[2], primary.password()))


def test_withdrawn_logins_stay_withdrawn_after_the_rollback_of_an_upgrade():
    with UpgradeCluster(15, 17) as cluster:
        primary = cluster.up().primary()
        primary.order(f"CREATE ROLE leaver LOGIN PASSWORD '{STOLEN}'")
        logins = [("app", primary.password()), ("leaver", STOLEN)]
        cluster.upgrade()
        primary = cluster.primary()
        done = primary.command("passwords", "rotate", "--application", "--yes")
        assert done.returncode == 0, done.stderr
        primary.order("DROP ROLE leaver")
        cluster.wait_until(lambda: not any(logs_in(n, *logins[1]) for n in cluster), 10, "all have replayed it")
        with never_logs_in(cluster, logins):
            cluster.run("--rollback", "--allow-data-loss")
            primary = cluster.wait_clean(15)
        assert primary.sql("SELECT 1") == [(1,)]


def test_the_password_rotation_of_the_manual_causes_no_error(tmp_path):
    with Cluster() as cluster:
        primary = cluster.up().primary()
        declared = {"password": "generated", "default_role": "app"}
        (file := tmp_path / "logins.yml").write_text(
            yaml.safe_dump({"roles": {"app_a": declared, "app_b": {**declared}}})
        )
        do(primary, "config", "apply", str(file))
        token = primary.command("router", "invite", "--user", "app_a", "--user", "app_b").stdout.strip()
        with Router(cluster, token=token, pgbouncer=current_pgbouncer()) as router:

            def deploy(user):
                listen = ("--router", f"127.0.0.1:{router.port}")
                routed = primary.command("dsn", "--user", user, "--via", "router", *listen).stdout.strip()
                return routed, primary.command("dsn", "--user", user).stdout.strip()

            def migrate(dsns, user):
                for number, dsn in enumerate(dsns):
                    with psycopg.connect(dsn, autocommit=True) as connection:
                        connection.execute(f"CREATE TABLE {user}_{number} (id serial)")
                        for (table,) in primary.sql("SELECT tablename FROM pg_tables WHERE tablename ~ '^app_'"):
                            connection.execute(
                                f"INSERT INTO {table} DEFAULT VALUES; ALTER TABLE {table} ADD {user}_{number} int"
                            )

            running = deploy("app_a")
            migrate(running, "app_a")
            with Clients(running[0]) as old_release:
                do(primary, "passwords", "rotate", "--user", "app_b")
                following = deploy("app_b")
                migrate(following, "app_b")
                old_release.await_progress()
            with Clients(following[0]) as new_release:
                do(primary, "passwords", "rotate", "--user", "app_a")
                for dsn in running:
                    with pytest.raises(psycopg.OperationalError, match="authentication failed"):
                        psycopg.connect(dsn)
                do(primary, "switchover")
                new_release.await_progress()
            old_release.expect_no_error()
            new_release.expect_no_error()
