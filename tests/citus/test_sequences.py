"""The findings about sequences, which Citus sets to their maximum on a worker."""

import pytest

from tests.harness.citus import citus_groups
from tests.harness.findings import await_finding, findings
from tests.suite.servers import citus_bin_dir

pytestmark = pytest.mark.timeout(600)
TABLES = """
CREATE TABLE events (id serial, small smallserial, big bigserial, own int8 GENERATED ALWAYS AS IDENTITY, tenant int);
SELECT create_distributed_table('events', 'tenant', shard_count := 2);
CREATE SEQUENCE shared;
CREATE TABLE kinds (id int DEFAULT nextval('shared'));
SELECT create_reference_table('kinds');
INSERT INTO events (tenant) VALUES (1)
"""


def test_a_worker_reports_only_its_own_sequences_and_the_coordinator_the_distributed_ones():
    with citus_groups(citus_bin_dir(), (1, 1)) as groups:
        groups.start().link()
        coordinator, worker = groups.primary(0), groups.primary(1)
        for statement in TABLES.split(";"):
            coordinator.sql(statement)
        assert worker.order("SELECT last_value FROM events_id_seq", "app") == [(2**31 - 1,)]
        worker.order("SELECT nextval('events_big_seq')", "app")
        own = "SET citus.enable_ddl_propagation = off; CREATE SEQUENCE own AS int2; SELECT setval('own', 32000)"
        worker.order(own, "app")
        coordinator.sql("SELECT setval('events_id_seq', 2147483647)")
        assert "public.own " in await_finding(groups.clusters[1], worker, "sequence.near_limit")["message"]
        assert (len(findings(worker, "sequence.near_limit")), findings(worker, "sequence.exhausted")) == (1, [])
        assert "events_id_seq" in await_finding(groups.clusters[0], coordinator, "sequence.exhausted")["message"]
