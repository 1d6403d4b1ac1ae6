"""The slowest queries, PostgreSQL's log and the result of a change, each by following what the commands print."""

import json
import re
import shlex
import signal

import psycopg
import pytest

from tests.harness.cluster import Cluster
from tests.harness.router import WRITE, Router, current_pgbouncer
from tests.lab.host import wait_until

pytestmark = [pytest.mark.timeout(600), pytest.mark.ordered]
SLOW = 'SELECT pg_sleep(3) AS "planted\x1b[2Jtext"'


@pytest.fixture(scope="module")
def cluster():
    with Cluster() as made:
        yield made.up()


def run(cluster, *arguments):
    done = cluster.primary().command(*arguments)
    assert done.returncode == 0, done.stdout + done.stderr
    print(arguments, done.stdout, done.stderr, sep="\n")
    return done.stdout


def follow(cluster, text):
    commands = re.findall(r"`appliance ((?:config set|restart) [^`]+)`", text)
    return [run(cluster, *shlex.split(command), "--yes") for command in commands]


def as_application(node, statement):
    dsn = f"postgresql://app:{node.password()}@127.0.0.1:{node.place.postgres_port}/app"
    with psycopg.connect(dsn, autocommit=True) as session:
        session.execute(statement)


def slowest(cluster):
    found = json.loads(run(cluster, "activity", "--since", "1h", "--user", "app", "-o", "json"))
    return next(iter(found["queries"]), None)


def test_the_printed_commands_lead_to_the_text(cluster):
    while slowest(cluster) is None:  # an idle member is sampled only every 5 s
        as_application(cluster.primary(), SLOW)
    before = run(cluster, "activity", "--since", "1h")
    assert ("Timeout:PgSleep" in before, "planted" in before) == (True, False)
    results = follow(cluster, before)
    assert ("needs a restart" in results[0], "is in effect" in results[0]) == (True, False)
    as_application(cluster.primary(), SLOW)
    after = run(cluster, "activity", "--since", "1h")
    assert ("planted\\x1b[2Jtext" in after, "\x1b" in after, "note:" in after) == (True, False, False)
    assert "planted" not in run(cluster, "logs", "--level", "debug")


def test_the_time_of_a_lost_primary_counts_once(cluster):
    old = cluster.primary()
    run(cluster, "switchover", "--yes")
    counted = slowest(cluster)
    run(cluster, "maintenance", "on", old.name, "--yes")  # otherwise a change is refused just after its stop
    old.end(signal.SIGTERM)
    assert slowest(cluster)["seconds"] == pytest.approx(counted["seconds"], abs=3.5)
    assert f"{old.name} has not confirmed it" in run(cluster, "config", "set", "postgresql.parameters.jit=off", "--yes")
    old.start()
    run(cluster, "maintenance", "off", old.name, "--yes")
    cluster.wait_whole(60)


def test_a_change_says_what_overrides_it_and_who_made_it(cluster):
    primary = cluster.primary()
    primary.order("ALTER SYSTEM SET max_standby_archive_delay = '5s'")  # the node reverts it for most other parameters
    result = run(cluster, "config", "set", "postgresql.parameters.max_standby_archive_delay=7s", "--yes")
    assert (f"ALTER SYSTEM overrides it with 5s on {primary.name}" in result, "in effect" in result) == (True, False)
    primary.config["postgresql"].setdefault("parameters", {})["work_mem"] = "5MB"
    primary.config_file.write_text(json.dumps(primary.config))
    run(cluster, "reload", primary.name, "--yes")
    primary.order("ALTER ROLE app SET work_mem = '6MB'")
    result = run(cluster, "config", "set", "postgresql.parameters.work_mem=7MB", "--yes")
    assert f"node.yml overrides it with 5MB on {primary.name}" in result
    assert ("ALTER ROLE app SET overrides it with 6MB" in result, "is in effect" in result) == (True, False)
    change = "postgresql.parameters.work_mem: (default) -> 7MB"
    assert change in run(cluster, "config", "history")
    record = json.loads(run(cluster, "audit", "--kind", "changes", "-o", "json"))[-1]
    assert record["details"] == {"settings": "postgresql.parameters.work_mem", "changes": change}


def test_a_declared_extension_names_its_library_until_it_is_loaded(cluster):
    run(cluster, "config", "set", "postgresql.parameters.shared_preload_libraries=auto_explain", "--yes")
    run(cluster, "config", "set", "postgresql.parameters.logging_collector=on", "--yes")
    run(cluster, "restart", "--pending", "--yes")
    result = run(cluster, "config", "set", "databases.app.extensions.pg_stat_statements={}", "--yes")
    assert "shared_preload_libraries=auto_explain,pg_stat_statements" in result
    assert "needs preloading" in run(cluster, "status", "-o", "json")
    follow(cluster, result)
    wait_until(lambda: "needs preloading" not in run(cluster, "status", "-o", "json"), 60, "the advice to end")


@pytest.mark.parametrize("destination", ["stderr", "csvlog", "jsonlog"])
def test_the_log_shows_an_error_with_its_statement(cluster, destination):
    settings = (f"log_destination={destination}", "log_timezone=Asia/Kolkata")
    run(cluster, "config", "set", *(f"postgresql.parameters.{each}" for each in settings), "--yes")
    primary = cluster.primary()

    def is_logged():
        with pytest.raises(psycopg.errors.UndefinedTable):
            as_application(primary, f"SELECT 1\nFROM missing_{destination}")
        errors = run(cluster, "logs", "--postgres", "--member", primary.name, "--level", "error", "--since", "1min")
        return f'relation "missing_{destination}" does not exist' in errors and f"FROM missing_{destination}" in errors

    wait_until(is_logged, 30, "the error in the log")


@pytest.mark.parametrize("pgbouncer", ["pgbouncer", "current"])
def test_a_healthy_start_switchover_and_stop_log_no_problem(pgbouncer):
    with Cluster() as cluster:
        cluster.up()
        with Router(cluster, pgbouncer=current_pgbouncer() if pgbouncer == "current" else pgbouncer) as router:
            run(cluster, "switchover", "--yes")
            cluster.wait_whole(60)
            with router.connect() as session:
                session.execute(WRITE)
            assert router.end() == 0
        postgres = run(cluster, "logs", "--postgres", "--level", "warning")
        cluster.standbys()[0].end(signal.SIGTERM)
        of_nodes = [line for node in cluster for line in node.log() if line["level"] in {"warning", "error"}]
        of_router = re.findall(r"(?im)^.*\b(?:error|warning)\b.*", router.log())
        assert (of_nodes, of_router, re.findall(".*  (?:ERROR|WARNING|FATAL.*postgres@postgres)  .*", postgres)) == (
            [],
            [],
            [],
        )
