"""Declared roles and databases on real nodes, through the command line."""

import json
import signal
import zipfile
from urllib.request import Request, urlopen

import psycopg
import pytest

from tests.harness.cluster import APPLICATION, Cluster
from tests.harness.operating import do
from tests.harness.places import free_ports
from tests.postgres.instance.bouncer import Bouncer, printed
from tests.suite.servers import prefix_of

LIMIT_S = 60
SHOP = ("roles.shop.password=generated", "databases.shop={owner: shop, schemas: [sales], extensions: [citext]}")


def dsn(node, *more, user="shop"):
    done = node.command("dsn", "--user", user, *more)
    assert done.returncode == 0, done
    return done.stdout.strip()


def login(conninfo):
    try:
        with psycopg.connect(conninfo, connect_timeout=20) as connection:
            return connection.execute("SELECT current_user || '@' || current_database()").fetchone()[0]
    except psycopg.OperationalError as error:
        return str(error)


def wait_for(cluster, node, state):
    cluster.wait_until(lambda: node.view()["declared"]["state"] == state, LIMIT_S, f"the declarations are {state}")


def test_a_generated_password_survives_a_failover_and_is_rotated(cluster):
    old = cluster.primary()
    assert "roles and databases match" in do(old, "config", "set", *SHOP)
    first = dsn(old)
    old.lose_host()
    new = cluster.primary()
    wait_for(cluster, new, "current")
    assert login(first) == "shop@shop"

    own = (new.directory / "pgpass").read_text()
    rotating = new.begin("passwords", "rotate", "--user", "shop", "--yes", "--timeout", "90s")
    cluster.wait_until(lambda: "password authentication failed" in login(first), LIMIT_S, "the password has changed")
    old.start()
    said = rotating.communicate(timeout=120)
    assert rotating.returncode == 0, said
    cluster.wait_whole()
    second = dsn(old)
    assert login(second) == "shop@shop"
    assert (new.directory / "pgpass").read_text() == own
    password = psycopg.conninfo.conninfo_to_dict(second)["password"]
    for node in cluster:
        assert password.encode() not in (node.directory / "raft/journal").read_bytes()
        assert password not in json.dumps([node.log(), node.view()])

    do(new, "config", "set", "roles=null", "databases=null")
    assert (login(second), new.view()["declared"]) == ("shop@shop", None)


@pytest.mark.timeout(400)
def test_failures_pauses_and_drops(tmp_path):
    application = {"user": APPLICATION, "database": APPLICATION}
    roles = {APPLICATION: {"password": "generated", "createdb": "yes"}, "readers": None}
    with Cluster(1, config={"bootstrap": {"config": {"roles": roles}, "application": application}}) as cluster:
        node = cluster.up().primary()
        wait_for(cluster, node, "current")
        assert node.sql("SELECT rolcreatedb, 'readers'::regrole FROM pg_roles WHERE rolname = user") == [
            (True, "readers")
        ]
        do(node, "passwords", "rotate", "--user", APPLICATION)
        assert login(dsn(node, user=APPLICATION)) == "app@app"
        for words in (("dsn", "--user", "shop"), ("passwords", "rotate", "--user", "readers", "--yes")):
            assert node.command(*words).returncode == 4

        node.order("CREATE ROLE shop PASSWORD 'in use'")
        failed = node.command("config", "set", *SHOP, "databases.late={owner: late, connect: [shop]}", "--yes")
        assert (failed.returncode, 'role "late" does not exist' in failed.stderr) == (1, True), failed
        assert [each["code"] for each in node.view()["problems"]].count("declared.failed") == 2
        assert node.metrics()["appliance_declared_current"] == 0
        assert node.command("dsn", "--user", "shop").returncode == 1
        do(node, "passwords", "rotate", "--user", "shop")
        node.order("CREATE ROLE late")
        wait_for(cluster, node, "current")

        first = dsn(node)
        do(node, "passwords", "rotate")
        node.end(signal.SIGKILL)
        node.start()
        cluster.wait_whole()
        assert (dsn(node), login(first), login(dsn(node, "--dbname", "late"))) == (first, "shop@shop", "shop@late")
        password = psycopg.conninfo.conninfo_to_dict(first)["password"]
        node.order(f"DO $$BEGIN RAISE LOG 'leaked {password}'; END$$")
        assert node.command("report", "--file", str(tmp_path / "report.zip")).returncode == 0
        with zipfile.ZipFile(tmp_path / "report.zip") as report:
            text = b"".join(map(report.read, report.namelist())).decode()
        assert ("leaked" in text, password in text) == (True, False)

        do(node, "pause")
        assert "paused" in do(
            node, "config", "set", "roles.shop.absent=true", "databases.shop.absent=true", "databases.late.connect=[]"
        )
        assert login(first) == "shop@shop"
        do(node, "resume")
        wait_for(cluster, node, "current")
        assert node.order("SELECT to_regrole('shop')") == [(None,)]
        do(node, "config", "set", "roles.shop.absent=false", "databases.shop.absent=false")
        assert (login(dsn(node)), "authentication failed" in login(first)) == ("shop@shop", True)

        leaked = dsn(node)
        node.order("ALTER ROLE shop PASSWORD 'by hand'")
        cluster.wait_until(lambda: login(leaked) == "shop@shop", LIMIT_S, "the declared password is restored")
        do(node, "config", "set", "roles.shop.password=null")
        node.order("ALTER ROLE shop PASSWORD 'by hand'")
        again = node.command("config", "set", "roles.shop.password=generated", "--yes")
        assert (again.returncode, "did not generate" in again.stderr) == (1, True), again
        assert "authentication failed" in login(leaked)
        assert "shop" not in (node.directory / "credentials.json").read_text()


def test_pgbouncer_follows_new_roles_and_passwords():
    (port,) = free_ports(1)
    with Cluster(1, config={"pgbouncer": {"port": port}}) as cluster:
        node = cluster.up().primary()
        bouncer = Bouncer(node.directory / "pgbouncer", port, printed(node))
        try:
            do(node, "config", "set", *SHOP)
            first = dsn(node, "--via", "pgbouncer")
            cluster.wait_until(lambda: login(first) == "shop@shop", LIMIT_S, "PgBouncer knows the role")
            do(node, "passwords", "rotate", "--user", "shop")
            second = dsn(node, "--via", "pgbouncer")
            cluster.wait_until(lambda: login(second) == "shop@shop", LIMIT_S, "PgBouncer knows the new password")
            assert "authentication failed" in login(first)
        finally:
            bouncer.stop()


def test_declarations_take_effect_with_icu_and_per_grant_inheritance():
    with Cluster(1, config={"initdb": {"locale-provider": "icu", "icu-locale": "en-US"}}) as cluster:
        cluster["n1"].config["postgresql"]["bin_dir"] = str(prefix_of(17) / "bin")
        node = cluster.up().primary()
        node.order("CREATE ROLE report IN ROLE pg_monitor")
        do(node, "config", "set", "roles.report.inherit=false", "databases.north.locale=sv-SE")
        assert node.order("SELECT pg_has_role('report', 'pg_monitor', 'usage'), 'z' < 'ä'", "north") == [(False, True)]


def test_a_roles_parameters_and_an_accepted_finding_are_set_with_the_command_line(cluster):
    node = cluster.primary()
    do(node, "config", "set", "roles.batch.password=generated", "roles.batch.parameters.statement_timeout=30s")
    do(node, "config", "set", "roles.batch.parameters.app.key=0123x", "activity.exempt_roles=[batch, typo]")
    with psycopg.connect(dsn(node, "--dbname", "postgres", user="batch")) as connection:
        shown = connection.execute("SELECT current_setting('statement_timeout'), current_setting('app.key')")
        assert shown.fetchone() == ("30s", "0123x")
    token = node.command("tokens", "create", "parameters-reader", "--scope", "read").stdout.strip()
    for path in ("config", "config/history", "events", "overview"):
        url = f"http://{node.place.host}:{node.place.http_port}/api/v1/{path}"
        with urlopen(Request(url, headers={"authorization": f"Bearer {token}"})) as response:
            shown = response.read()
        assert b"batch" in shown
        assert b"0123x" not in shown

    def findings(code):
        return [each for each in json.loads(node.command("doctor", "-o", "json").stdout) if each["code"] == code]

    def names_the_typo():
        return any(each["detail"].endswith("primary: role typo") for each in findings("activity.exemptions"))

    cluster.wait_until(names_the_typo, LIMIT_S, "doctor reports the unknown role")
    do(node, "config", "set", f"accepted_findings.host.watchdog@{node.name}=a container")
    accepted = [each["member"] for each in findings("host.watchdog") if each["severity"] == "accepted"]
    assert accepted == [node.name]
    do(node, "config", "set", "accepted_findings=null", "activity.exempt_roles=null", "roles.batch=null")
