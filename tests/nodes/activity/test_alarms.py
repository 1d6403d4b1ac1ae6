"""No healthy workload is critical or changes the cluster's verdict, and each outage is named with its database.

All healthy workloads keep running during the outages, so that they could hide them.
"""

from contextlib import ExitStack, contextmanager
from functools import cache

import pytest

from tests.harness.cluster import Cluster
from tests.harness.operating import configured, do
from tests.harness.workloads import Application, naming, watch
from tests.nodes.activity.healthy import HEALTHY
from tests.nodes.activity.outages import OUTAGES, REJECTED

pytestmark = pytest.mark.timeout(900)
WATCH_S = 90
NOTICE_LIMIT_S = 150
AT_ONCE = 5
PARAMETERS = {"max_connections": 200, "max_prepared_transactions": 5}
POSTGRESQL_PREFIX = {"postgresql.parameters.log_line_prefix": "%m [%p] "}


def name_of(workload):
    return workload.database


@contextmanager
def running(cluster, workloads):
    with ExitStack() as stack:
        applications = {}
        for workload in workloads:
            application = stack.enter_context(Application(cluster, workload.database)).create()
            workload.run(application)
            applications[workload.database] = application
        yield applications


def is_named(view, outage):
    if outage.code == REJECTED:
        return REJECTED in [each["code"] for each in naming(view, outage.database, "notices")]
    return outage.code in [each["code"] for each in naming(view, outage.database) if each["severity"] != "advice"]


def watch_outages(cluster, outages):
    return watch([cluster.primary()], NOTICE_LIMIT_S, lambda view: all(is_named(view, each) for each in outages))


@pytest.fixture(scope="module")
def cluster():
    with Cluster(settings={"postgresql": {"parameters": PARAMETERS}}) as made:
        yield made.up()


@pytest.fixture(scope="module")
def healthy(cluster):
    """The healthy applications, and the status views from before any outage."""
    with running(cluster, HEALTHY) as applications:
        yield applications, watch([cluster.primary()], WATCH_S)


@pytest.fixture(scope="module")
def group_of_outages(cluster, healthy):
    @cache
    def run(number):
        outages = OUTAGES[number * AT_ONCE : (number + 1) * AT_ONCE]
        with running(cluster, outages) as applications:
            return applications, watch_outages(cluster, outages)

    return run


@pytest.mark.parametrize("workload", HEALTHY, ids=name_of)
def test_a_healthy_workload_is_not_critical(healthy, workload):
    applications, views = healthy
    assert set(applications[workload.database].outcomes) >= workload.outcomes
    found = [each for view in views for each in naming(view, workload.database) if each["severity"] != "advice"]
    assert {(each["severity"], each["code"]) for each in found} <= {("degraded", workload.code)}, found[-1]


def test_the_healthy_workloads_leave_the_cluster_healthy(healthy):
    _, views = healthy
    assert {view["cluster_health"] for view in views} == {"healthy"}
    assert {view["application_health"] for view in views} <= {"healthy", "degraded"}


@pytest.mark.usefixtures("healthy")
def test_exemptions_end_the_remaining_warnings(cluster):
    exemptions = {
        "activity.exempt_databases": [
            "nothing_but_typos_of_an_operator",
            "migration_that_retries_with_a_lock_timeout",
            "probe_before_each_read",
            "count_with_a_time_budget",
        ],
        "activity.exempt_sequences": [
            "tickets_that_are_sold_out.public.tickets",
            "retired_and_cycling_sequences.public.retired",
        ],
    }
    with configured(cluster, exemptions):
        view = watch([cluster.primary()], NOTICE_LIMIT_S, lambda view: view["verdict"] == "healthy")[-1]
    assert (view["verdict"], view["application_health"]) == ("healthy", "healthy"), view["problems"]


@pytest.mark.parametrize("outage", OUTAGES, ids=name_of)
def test_an_outage_is_named_with_its_database(group_of_outages, outage):
    applications, views = group_of_outages(OUTAGES.index(outage) // AT_ONCE)
    assert set(applications[outage.database].outcomes) >= outage.outcomes
    assert is_named(views[-1], outage), views[-1]["problems"]
    assert views[-1]["cluster_health"] == "healthy", views[-1]["problems"]
    assert all(each["application"] for each in naming(views[-1], outage.database) if each["code"] == outage.code)
    blamed = [each for view in views for workload in HEALTHY for each in naming(view, workload.database)]
    assert [each for each in blamed if each["severity"] == "critical"] == []


def restarted(cluster, *names):
    """Return the outages of these names, after removing what an earlier run of them left."""
    primary = cluster.primary()
    for name in names:
        primary.order(f"DROP DATABASE IF EXISTS {name} WITH (FORCE)")
        primary.order(f"DROP ROLE IF EXISTS {name}")
    cluster.wait_until(
        lambda: not any(naming(primary.view(), name) for name in names), NOTICE_LIMIT_S, "the old findings have ended"
    )
    return [each for each in OUTAGES if each.database in names]


@pytest.mark.usefixtures("healthy")
def test_outages_are_named_although_the_log_has_no_database(cluster):
    outages = restarted(cluster, "dropped_column", "timeouts")
    with configured(cluster, POSTGRESQL_PREFIX), running(cluster, outages):
        view = watch_outages(cluster, outages)[-1]
    assert [each.database for each in outages if not is_named(view, each)] == []


@pytest.mark.usefixtures("healthy")
def test_findings_outlive_a_switchover(cluster):
    outages = restarted(cluster, "dropped_column", "key_behind_composite_foreign_key", "exhausted_key")
    with running(cluster, outages):
        watch_outages(cluster, outages)
        do(cluster.primary(), "switchover")
        views = watch([cluster.primary()], 45)
    assert {each.database for view in views for each in outages if not is_named(view, each)} == set()
