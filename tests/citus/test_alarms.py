"""Citus's own ways raise no alarm, and an outage of a distributed table is named with its database."""

import pytest

from tests.harness.bank import connect
from tests.harness.citus import citus_groups
from tests.harness.node import APPLICATION
from tests.harness.workloads import OK, Application, naming, watch
from tests.suite.servers import citus_bin_dir

pytestmark = pytest.mark.timeout(600)
WATCH_S = 90
NOTICE_LIMIT_S = 150
TABLES = {
    "small": "smallserial",
    "events": "serial",
    "big": "bigserial",
    "counted": "bigint GENERATED ALWAYS AS IDENTITY",
}


class Distributed(Application):
    def __init__(self, groups):
        super().__init__(groups[0], APPLICATION)
        self._groups = groups

    def connect(self, _=None):
        return connect(self._groups)


@pytest.fixture(scope="module")
def groups():
    with citus_groups(citus_bin_dir(), sizes=(1, 1, 1)) as made:
        with Distributed(made.start().link()) as application:
            for table, kind in TABLES.items():
                application.sql(f"CREATE TABLE {table} (id {kind}, tenant int, note text)")
                application.sql(f"SELECT create_distributed_table('{table}', 'tenant', shard_count => 4)")
            application.sql("CREATE TABLE plans (id serial, name text); SELECT create_reference_table('plans')")
        yield made


def await_critical(groups, code):
    def is_named(view):
        return (code, "critical") in [(each["code"], each["severity"]) for each in naming(view, APPLICATION)]

    view = watch([groups.primary(0)], NOTICE_LIMIT_S, is_named)[-1]
    assert is_named(view), view["problems"]
    assert {node.view()["cluster_health"] for node in groups.nodes} == {"healthy"}


def test_serial_columns_two_phase_commits_and_caught_duplicates(groups):
    with Distributed(groups) as application:
        application.sql("CREATE TABLE tenants (id int PRIMARY KEY); SELECT create_distributed_table('tenants', 'id')")
        for table in TABLES:
            application.clients(1, f"INSERT INTO {table} (tenant) VALUES (1), (2), (3), (4)", pause_s=0.5)
        application.clients(1, "INSERT INTO plans (name) VALUES ('basic')", "SELECT count(*) FROM events")
        application.clients(2, "INSERT INTO tenants VALUES (1)")
        views = watch(groups.nodes, WATCH_S)
    assert set(application.outcomes) >= {OK, "23505"}
    problems = [each for view in views for each in view["problems"]]
    assert {each["message"] for each in problems if each["severity"] != "advice"} == set()
    assert {each["message"] for each in problems if each["code"].startswith("sequence.")} == set()
    assert all("appliance_sequence_used_ratio" in node.metrics() for node in groups.nodes)


def test_a_dropped_column(groups):
    with Distributed(groups) as application:
        application.sql("ALTER TABLE events DROP note")
        application.clients(4, "SELECT note FROM events WHERE tenant = 1")
        await_critical(groups, "transactions.failing")


def test_a_migration_behind_an_open_transaction(groups):
    with Distributed(groups) as application:
        application.open("BEGIN", "SELECT count(*) FROM big")
        application.send("ALTER TABLE big ADD added text")
        application.await_waiter()
        application.clients(4, "SELECT count(*) FROM big")
        await_critical(groups, "locks.queue")


def test_an_exhausted_key_on_the_coordinator(groups):
    with Distributed(groups) as application:
        application.sql("SELECT setval('events_id_seq', 2147483640)")
        application.clients(2, "INSERT INTO events (tenant) VALUES (1)")
        await_critical(groups, "sequence.exhausted")
