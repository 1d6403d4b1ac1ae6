"""Once pooled clients were protected, a server without the module gets none. Other clusters are never closed."""

import pytest

from appliance.cluster.apply import apply
from appliance.cluster.config import Policy
from appliance.cluster.records import RouterToken
from appliance.features.router.hub import Peer
from appliance.features.router.messages import Hello, Status
from appliance.features.router.rules.offers import for_server, offer_in
from appliance.features.router.service import _describe, _protects
from appliance.features.router.view import primary_refuses_pooled, view_of
from appliance.frozen import replace
from appliance.ha.election.eligibility import switchover_checks
from appliance.ha.leader.session_protection import note_session_protection
from appliance.ha.model.checks import refusal
from appliance.ha.model.health import Health
from appliance.ha.model.reports import RoutersSeen
from appliance.ha.model.session_module import SessionModuleSeen
from appliance.ha.model.session_protection import (
    inherits_requirement,
    members_need_module,
    requires_module,
    with_missing_module,
)
from appliance.node.routing import sessions
from appliance.node.routing.pooler_sessions import PoolerSessions
from appliance.node.routing.sessions import Sessions
from appliance.status.current import CurrentStatus
from tests.unit.api.building import published
from tests.unit.cluster import sites
from tests.unit.cluster.building import state
from tests.unit.ha.building import ALL, POLICY, heard, report, situation

LOADED, MISSING = SessionModuleSeen(loaded=True), SessionModuleSeen()
OFF = Policy(pooled_sessions="off")
REQUIRED = state(format=6, requires_session_module=True)
VERSION = (1, 24, 1)
TRACKED = sessions.tracked_parameters(VERSION, has_module=True)
PROTECTED = Sessions("report", has_module=True, was_protected=True)


@pytest.mark.parametrize(
    ("primary", "standby", "required"),
    [
        ({"session_module": LOADED, "routers": RoutersSeen(1, protected=1)}, {}, True),
        ({"session_module": LOADED}, {"has_pooler": True, "pooler_protects": True}, True),
        ({"session_module": LOADED}, {}, False),
        ({"session_module": LOADED, "routers": RoutersSeen(1, unprotected=1)}, {"has_pooler": True}, False),
        ({"session_module": MISSING, "routers": RoutersSeen(1, protected=1)}, {"session_module": LOADED}, False),
    ],
)
def test_the_requirement_begins_when_the_primary_protects_a_pooler(primary, standby, required):
    reports = heard(report("pg1", **primary), report("pg2", **standby))
    assert (note_session_protection(situation(state(format=6), reports)) is not None) == required
    assert requires_module(state(format=5), POLICY, reports) == required
    assert note_session_protection(situation(state(format=5), reports)) is None


def test_only_the_operator_ends_it():
    assert note_session_protection(situation(REQUIRED, {})) is None
    assert requires_module(REQUIRED, POLICY, {})
    (command,) = note_session_protection(situation(REQUIRED, policy=OFF)).commands
    assert not requires_module(apply(REQUIRED, command).state, POLICY, ALL)


def test_only_a_standby_site_inherits_it():
    assert inherits_requirement(replace(sites.following(), format=6))
    assert not inherits_requirement(replace(sites.following(), format=5))
    assert not inherits_requirement(state(format=6))


def test_no_member_is_unfit_without_a_pooler_or_before_its_server_has_answered():
    assert not members_need_module(REQUIRED, POLICY, ALL)
    assert members_need_module(replace(REQUIRED, router_tokens=(RouterToken("id", "web", "", ()),)), POLICY, ALL)
    for module in (None, LOADED, replace(LOADED, problem="it has failed its trial")):
        assert not with_missing_module(Health(), "pg2", module, is_needed=True).faults


def test_no_switchover_chooses_a_member_without_the_module():
    def refused(target, *lacking):
        unfit = with_missing_module(Health(), "", MISSING, is_needed=True)
        reports = ALL | heard(*(replace(ALL[name].report, health=unfit) for name in lacking))
        check = refusal(switchover_checks(REQUIRED, reports, POLICY, target))
        return check and check.code

    assert refused("pg2", "pg2") == refused("", "pg2", "pg3") == "candidate.unfit"
    assert refused("", "pg2") is refused("pg2", "pg1", "pg2") is None


@pytest.mark.parametrize(("module", "closes"), [(MISSING, True), (LOADED, False), (None, False)])
def test_a_router_of_0_5_0_always_checks_for_a_required_module(module, closes):
    base = published("pg2")
    shown = replace(base, state=REQUIRED, report=replace(base.report, session_module=module))
    view = view_of(CurrentStatus(shown, 0), 0, 10)
    assert view.sessions.has_module
    assert offer_in(view).refuses_pooled == closes
    assert (view.stale_s is None) == closes


def option(offered, version=VERSION, tracked=TRACKED, **more):
    return sessions.connect_option(version, tracked, offered, **more)


@pytest.mark.parametrize(
    ("own", "cluster", "last"),
    [
        (None, None, PROTECTED),
        (None, None, Sessions("refuse", has_module=True)),
        (None, Sessions("report", has_module=False, required=True), Sessions()),
        (Sessions(), Sessions("report", has_module=True, required=True), Sessions()),
    ],
)
def test_the_connections_to_an_unknown_server_check_for_the_module(own, cluster, last):
    text = option(for_server(own, cluster, last))
    assert sessions.has_protected(text)
    assert "datestyle" not in text


def test_a_router_remembers_its_protection_until_it_is_turned_off():
    closed = for_server(Sessions("report"), None, PROTECTED)
    assert "PostgreSQL lacks the session module" in option(closed)
    assert "datestyle" not in option(closed, dedicated=True)
    assert not sessions.drops_startup_parameters(VERSION, TRACKED, closed)
    turned_off = for_server(Sessions("off"), None, closed)
    assert "datestyle" not in option(for_server(Sessions("report"), None, turned_off))


@pytest.mark.parametrize(("version", "tracked"), [((1, 18), ()), (VERSION, ("intervalstyle",))])
def test_a_pgbouncer_that_cannot_carry_settings_is_closed_only_if_it_could_before(version, tracked):
    assert "datestyle" in option(PROTECTED, version, tracked)
    assert "datestyle" not in option(Sessions("report", has_module=True, required=True), version, tracked)


class Answers:
    def __init__(self, user_mode="", **settings):
        self._user_mode = user_mode
        self._settings = {"pool_mode": "transaction", "track_extra_parameters": ", ".join(TRACKED), **settings}

    def settings(self):
        return self._settings

    def run(self, command):
        mode = self._user_mode if command == "SHOW USERS" else ""
        return [{"version": "PgBouncer 1.24.1", "name": "reporting", "pool_mode": mode}]


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({}, ""),
        ({"pool_mode": "session"}, ""),
        ({"user_mode": "session"}, "PgBouncer has mixed pool modes (user reporting)"),
        ({"pool_mode": "session", "user_mode": "transaction"}, "PgBouncer has mixed pool modes (user reporting)"),
        ({"track_extra_parameters": "IntervalStyle"}, "PgBouncer lacks tracked parameters"),
        ({"conffile": "own.ini"}, "pgbouncer.ini has its own * entry"),
        ({"conffile": "including.ini"}, "pgbouncer.ini has its own * entry"),
    ],
)
def test_a_members_pgbouncer_ini_cannot_end_the_protection(changes, reason, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "own.ini").write_text("[databases]\n* = host=pg1\n")
    (tmp_path / "databases.ini").write_text(f"[databases]\n* = host=pg1{option(PROTECTED)}\n")
    (tmp_path / "including.ini").write_text("%include databases.ini\n%include own.ini\n")
    offered, written = Sessions("report", has_module=True), option(PROTECTED)
    for _ in range(2):  # also after a restart of the node
        chosen = PoolerSessions(Answers(**changes), "", f"* = host=pg1{written}\n")
        chosen.choose(offered)
        assert (chosen.closed, "datestyle" in chosen.connect_option) == (reason, bool(reason))
        assert chosen.connect_option.endswith("; see appliance status'") == bool(reason)
        assert chosen.may_listen == ("conffile" not in changes)
        written = chosen.connect_option
    new = PoolerSessions(Answers(**changes), "", "")
    new.choose(offered)
    assert (new.closed, new.protects, bool(new.limit)) == ("", not changes, bool(reason))


@pytest.mark.parametrize(
    ("text", "changes", "names"),
    [
        ("[databases]\nalias = host=pg1 dbname=app", {}, "alias"),
        ('[databases]\n  "my db"=host=pg1\n%include more.ini', {}, "included, my db"),
        ("[databases]\na = host=a\nb = host=b\nc = host=c\nd = host=d", {}, "a, b, c and 1 more"),
        ("[databases]\n;alias = host=pg1\n[users]\nalias = max_user_connections=1", {}, ""),
        ("[databases]\nalias = host=pg1 pool_mode=session", {}, ""),
        ("[databases]\nalias = host=pg1 pool_mode=session", {"user_mode": "transaction"}, "alias"),
        ("[databases]\nalias = host=pg1", {"pool_mode": "session"}, ""),
        ("[databases]\nalias = host=pg1 pool_mode=transaction", {"pool_mode": "session"}, "alias"),
        (f"[databases]\nalias = host=pg1{option(PROTECTED)}", {}, ""),
        (f"[databases]\nalias = host=pg1{option(PROTECTED).replace(' jit', '')}", {}, "alias"),
        (f"[databases]\nalias = host=pg1{option(Sessions('report'))}", {}, "alias"),
    ],
)
def test_a_named_entry_that_shares_sessions_is_reported(text, changes, names, tmp_path):
    (tmp_path / "own.ini").write_text(text)
    (tmp_path / "more.ini").write_text("included = host=pg1\n")
    chosen = PoolerSessions(Answers(conffile=str(tmp_path / "own.ini"), **changes), "", "")
    chosen.choose(PROTECTED)
    assert (chosen.limit, chosen.closed) == (names and f"pgbouncer.ini has its own entry for {names}", "")


def test_the_file_of_0_5_0_shows_that_its_clients_were_protected():
    marker = "SET appliance.pooler = ''refuse jit''"
    check = (
        "SELECT pg_catalog.pg_terminate_backend(pg_catalog.pg_backend_pid())"
        " WHERE pg_catalog.current_setting(''appliance.pooler'', true) IS NOT NULL"
    )
    assert sessions.has_protected(f" connect_query='{marker}; {check}'")
    assert not sessions.has_protected(f" connect_query='{marker}'")


ROUTING = Status(state="routing", pgbouncer="1.24.1", unprotected="", client_sslmode="disable")


def test_a_router_counts_before_its_first_pooled_client():
    assert (ROUTING.clients, _protects(ROUTING)) == (0, True)


@pytest.mark.parametrize(
    ("status", "module", "waits"),
    [
        (replace(ROUTING, client_sslmode=""), MISSING, True),
        (replace(ROUTING, client_sslmode=""), LOADED, False),
        (ROUTING, MISSING, False),
        (Status(state="routing"), MISSING, False),
    ],
)
def test_the_list_names_a_router_of_0_5_0_whose_session_port_is_closed_too(status, module, waits):
    base = published(REQUIRED.primary)
    shown = replace(base, state=REQUIRED, reports={}, report=replace(base.report, session_module=module))
    peer = Peer(Hello(token="id", secret="", name="web", instance="1"), "127.0.0.1", None, 0.0)
    peer.status = status
    described = _describe(peer, lacks_module=primary_refuses_pooled(CurrentStatus(shown, 0)))
    assert ("clients wait on all its ports" in described.problem) == waits


def test_the_nodes_entry_is_not_the_operators_when_its_file_is_included_twice(tmp_path):
    (tmp_path / "databases.ini").write_text(f"[databases]\n* = host=pg1{option(PROTECTED)}\n")
    (conffile := tmp_path / "pgbouncer.ini").write_text("%include databases.ini\n" * 2)
    chosen = PoolerSessions(Answers(conffile=str(conffile)), "", f"* = host=pg1{option(PROTECTED)}\n")
    chosen.choose(Sessions("report", has_module=True))
    assert (chosen.closed, chosen.may_listen, chosen.protects) == ("", True, True)
