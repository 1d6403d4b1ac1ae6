"""Real clusters give strictly serializable histories, and the checker rejects those of clusters that do not."""

import shutil
from functools import partial
from random import Random

import pytest
from psycopg.conninfo import make_conninfo

from tests.chaos import failovers
from tests.chaos.campaign import Campaign, Plan
from tests.chaos.clients import Clients, Role
from tests.chaos.field import Field
from tests.chaos.history_checks import Anomaly, anomalies
from tests.chaos.history_clients import HistoryClient, Workload
from tests.chaos.tables import Tables
from tests.compatibility.releases import RELEASES, NoHistoryError, install
from tests.harness.network import CLIENT

pytestmark = pytest.mark.timeout(600)

PARTITION = "primary partitioned"


@pytest.mark.parametrize("fault", failovers.NAMES)
def test_the_history_is_strictly_serializable_by_every_route(fault, tmp_path):
    file = tmp_path / "history.edn"
    campaign = Campaign(Plan(1, nodes=3, mode="quorum", limit_s=0, only=(fault, fault), router=True, history=file))
    broken = campaign.run()
    assert not broken, f"{broken}\nkept: {campaign.directory}"
    history = campaign.tally.history
    for route in ("direct", "pooled", "session"):
        assert min(history.acknowledged[f"{route}-reader"], history.acknowledged[f"{route}-writer"]) >= 10, history
    assert history.partitions_beside_old_primary == (2 if fault == PARTITION else 0)
    assert file.read_text().count(":type :invoke") == history.transactions


def test_an_asynchronous_cluster_that_loses_commits_is_rejected():
    campaign = Campaign(Plan(1, nodes=3, mode="off", limit_s=0, only=(PARTITION,)))
    broken = campaign.run()
    assert not broken, f"mode off only counts anomalies: {broken}\nkept: {campaign.directory}"
    assert campaign.tally.history.anomalies[Anomaly.LOST] > 0


def test_the_stale_reads_of_release_0_6_0_are_rejected():
    try:
        old = install(next(release for release in RELEASES if release.version == "0.6.0"))
    except NoHistoryError as error:
        pytest.skip(str(error))
    # On a busy machine, a single failover can take longer than the old primary runs.
    campaign = Campaign(Plan(1, nodes=3, mode="quorum", limit_s=0, only=(PARTITION,) * 4, installation=old))
    broken = campaign.run()
    assert f"{Anomaly.STALE}: " in broken, f"{broken}\nkept: {campaign.directory}"
    assert campaign.tally.lost == 0
    shutil.rmtree(campaign.directory)


def test_the_stale_answers_of_a_standby_are_recorded_although_it_refuses_serializable(tmp_path):
    tables = Tables("misrouted")
    workload, client = Workload(tables, Random(1)), partial(HistoryClient, tables=tables, host=CLIENT)
    with Field(3, "quorum") as field:
        primary, standby, enter = field.cluster.primary(), field.cluster.standbys()[0], field.network.enter()
        primary.sql(tables.make())
        field.wait_until(lambda: tables.exist(standby), 20, "the standby has the table")
        standby.order("SELECT pg_wal_replay_pause()")
        misrouted = make_conninfo(field.cluster.dsn([standby]), target_session_attrs="any")
        roles = [
            Role(
                "writer", field.cluster.dsn([primary]), workload.transactions(writes=True), 0.05, enter, client=client
            ),
            Role("reader", misrouted, workload.transactions(writes=False), 0.05, enter, client=client),
        ]
        with Clients(roles, tmp_path / "history", enter) as clients:
            writer, reader = clients.clients
            field.wait_until(lambda: min(len(writer.history), len(reader.history)) >= 20, 20, "both clients work")
        history = [*writer.history, *reader.history, workload.final_read(primary)]
    assert anomalies(history).keys() == {Anomaly.STALE}
