"""The short form of `./dev chaos`: fixed schedules with all checks. Only the first minute is in the gate."""

import time
from dataclasses import replace
from functools import partial

import pytest

from tests.chaos.campaign import Campaign, Plan
from tests.chaos.clients import IMPATIENCE_S, Clients, Role, inserts
from tests.chaos.faults import FAULTS
from tests.chaos.field import Field, go_on, stop
from tests.chaos.holders import Holder
from tests.chaos.ledger import Outcome, read
from tests.chaos.session_state import PREPARE, STATES
from tests.chaos.state_checks import HolderTally, SessionTally
from tests.chaos.tables import Tables
from tests.chaos.tenants import Tenant, UnnamedTenant

ONE_MINUTE = Plan(4, nodes=3, mode="quorum", limit_s=0, min_rounds=4, machine_only=True)
"""Counted in rounds, so that a slow machine runs the same faults."""
RUNS = {
    "three nodes": Plan(4, nodes=3, mode="quorum", limit_s=150, machine_only=True),
    "five nodes, by priority": Plan(5, nodes=5, mode="on", limit_s=120, machine_only=True),
    "asynchronous": Plan(6, nodes=3, mode="off", limit_s=90, machine_only=True),
}


@pytest.mark.timeout(600)
@pytest.mark.sampled(2)
@pytest.mark.parametrize(
    "plan", [pytest.param(ONE_MINUTE, marks=pytest.mark.gate), *RUNS.values()], ids=["one minute", *RUNS]
)
def test_nothing_acknowledged_is_lost_under_random_faults(plan):
    campaign = Campaign(plan)
    broken = campaign.run()
    assert not broken, f"{broken}\nkept: {campaign.directory}"
    tally = campaign.tally
    assert tally.lost == 0 or campaign.plan.mode == "off"
    assert tally.outcomes["acknowledged"] > 100 * tally.rounds
    assert tally.history.acknowledged["direct-writer"] > 5 * tally.rounds
    assert len({kind.name for kind in FAULTS} & set(tally.struck)) >= 5, f"hardly a fault struck: {tally.struck}"


@pytest.mark.timeout(600)
@pytest.mark.parametrize("witness", [False, True], ids=["three data nodes", "witness"])
def test_a_primary_with_every_commit_follows_when_status_says_that_a_node_can_be_lost(witness):
    only = ("foreign sender with plain name", "replay paused", "pg_ctl stop in a pause")
    campaign = Campaign(Plan(7, nodes=3, mode="quorum", limit_s=0, witness=witness, only=only))
    broken = campaign.run()
    assert not broken, f"{broken}\nkept: {campaign.directory}"
    claims = campaign.tally.can_lose
    assert claims.under["foreign sender with plain name"] == 1
    assert claims.not_claimed >= 1, "a paused cluster claims no tolerance"


@pytest.mark.timeout(900)
def test_restores_to_random_moments_match_the_ledger_after_faults_during_backups():
    campaign = Campaign(Plan(4, nodes=3, mode="quorum", limit_s=0, min_rounds=5, machine_only=True, backups=True))
    broken = campaign.run()
    assert not broken, f"{broken}\nkept: {campaign.directory}"
    assert {"backup requested", "repository unreachable"} <= set(campaign.tally.struck)
    assert campaign.tally.backups.restores_verified >= 4


@pytest.mark.timeout(600)
def test_clients_behind_a_router_keep_their_settings_through_faults():
    only = ("switchover", "host cut off and lost", "postmaster killed")
    campaign = Campaign(Plan(4, nodes=3, mode="quorum", limit_s=0, only=only, router=True))
    broken = campaign.run()
    assert not broken, f"{broken}\nkept: {campaign.directory}"
    assert campaign.tally.sessions.moved >= 4, "the pooled connections follow a switchover"
    holders = campaign.tally.sessions.holders
    assert sum(each.ended for each in holders.values()) >= 4, f"the faults hit clients that held state: {holders}"


def test_a_tenant_fails_the_run_if_its_settings_change(tmp_path):
    tables = Tables("tenant")
    with Field(3, "quorum") as field:
        primary, enter = field.cluster.primary(), field.network.enter()
        primary.sql(tables.make())
        leaking = (replace(each, statement=f"{each.statement}; SET app.tenant = 'other'") for each in inserts(tables))
        client = partial(Tenant, settings={"app.tenant": "own"}, tally=SessionTally())
        role = Role("tenant", field.cluster.dsn([primary]), leaking, 0.01, enter, client=client)
        clients = Clients([role], tmp_path / "ledger", enter)
        with pytest.raises(AssertionError, match=r"it found .*'other'"), clients:
            field.cluster.wait_until(lambda: clients.clients[0].died, 20, "the client notices")


def test_a_tenant_fails_the_run_if_it_runs_another_unnamed_statement(tmp_path):
    class Replaced(UnnamedTenant):
        def between(self, connection):
            connection.pgconn.prepare(b"", b"SELECT 0")

    with Field(3, "quorum") as field:
        primary, enter = field.cluster.primary(), field.network.enter()
        client = partial(Replaced, settings={}, tally=SessionTally())
        role = Role("tenant", field.cluster.dsn([primary]), inserts(Tables("unused")), 0.01, enter, client=client)
        clients = Clients([role], tmp_path / "ledger", enter)
        with pytest.raises(AssertionError, match=r"unnamed statement returned \[\(0,\)\]"), clients:
            field.cluster.wait_until(lambda: clients.clients[0].died, 20, "the client notices")


def test_a_holder_fails_the_run_if_its_state_changes_or_does_not_pin(tmp_path):
    tables = Tables("holder")
    session = {"states": STATES, "pooled": False}
    cases = [
        ("DISCARD TEMP", session, r"it lost \['temporary_object held_"),
        ("SELECT pg_advisory_unlock_all()", session, r"it lost \['advisory_lock held_"),
        ("UNLISTEN *", session, r"it lost \['listen held_"),
        ("CLOSE ALL", session, r"it lost \['held_cursor held_"),
        ("DEALLOCATE ALL", session, r"it lost \['prepare held_"),
        ("LISTEN other", session, r"it found \['listen other'\]"),
        ("SELECT", {"states": (PREPARE,), "pooled": True}, "reports the pin none"),  # a direct connection has none
    ]
    with Field(3, "quorum") as field:
        primary, enter = field.cluster.primary(), field.network.enter()
        primary.sql(tables.make())
        for number, (damage, kind, message) in enumerate(cases):
            requests = (replace(each, statement=f"{each.statement}; {damage}") for each in inserts(tables))
            client = partial(Holder, settings={}, tally=SessionTally(), counts=HolderTally(), **kind)
            role = Role("holder", field.cluster.dsn([primary]), requests, 0.01, enter, client=client)
            clients = Clients([role], tmp_path / f"ledger{number}", enter)
            with pytest.raises(AssertionError, match=message), clients:
                field.cluster.wait_until(lambda clients=clients: clients.clients[0].died, 20, "the client notices")


def test_a_cancelled_commit_is_acknowledged_only_after_its_wait(tmp_path):
    tables = Tables("impatient")
    with Field(3, "quorum") as field:
        primary, enter = field.cluster.primary(), field.network.enter()
        primary.sql(tables.make())
        role = Role("impatient", field.cluster.dsn([primary]), inserts(tables), 0.01, enter, impatient=True)
        stopped = [node.walreceiver() for node in field.cluster.standbys()]
        with Clients([role], tmp_path / "ledger", enter) as clients:
            field.cluster.wait_until(lambda: clients.writes() >= 20, 20, "the client writes")
            stop(stopped)
            time.sleep(4 * IMPATIENCE_S)
            go_on(stopped)
        contents = tables.contents(field.wait_whole(20))
    cancelled = [each for each in read(tmp_path / "ledger") if each.cancelled]
    assert cancelled, "nobody waited"
    assert {(each.outcome, each.why) for each in cancelled} == {(Outcome.ACKNOWLEDGED, "")}
    assert all(contents.has(each) for each in cancelled), "nothing else happened, so they are there"
    assert all(each.ended_s - each.begun_s > IMPATIENCE_S for each in cancelled)
