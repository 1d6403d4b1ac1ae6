"""The coordinator's verdict about the application includes an outage whose cause is in a worker group."""

import pytest

from tests.citus.test_alarms import NOTICE_LIMIT_S, Distributed
from tests.harness.citus import citus_groups
from tests.harness.incidents import Sessions
from tests.harness.node import APPLICATION
from tests.harness.workloads import watch
from tests.suite.servers import citus_bin_dir

pytestmark = pytest.mark.timeout(600)


def test_a_queue_on_a_shard_blocks_the_application_at_the_coordinator():
    with citus_groups(citus_bin_dir(), sizes=(1, 1)) as groups:
        groups.start().link()
        on_worker = Sessions(lambda: groups.primary(1).superuser(APPLICATION))
        with Distributed(groups) as application, on_worker:
            application.sql("CREATE TABLE orders (id int)")
            application.sql(
                "SET citus.next_shard_id = 7; SELECT create_distributed_table('orders', 'id', shard_count => 1)"
            )
            on_worker.open("SET citus.enable_manual_changes_to_shards = on", "BEGIN", "LOCK orders_7")
            application.clients(8, "SELECT count(*) FROM orders")
            view = watch([groups.primary(0)], NOTICE_LIMIT_S, lambda view: view["verdict"] == "critical")[-1]
    assert view["headline"] == "application blocked; cluster healthy"
    (problem,) = view["problems"]
    assert problem["message"].startswith("group 1 ")
    assert "public.orders_7" in problem["message"]
