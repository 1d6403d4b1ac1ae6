"""The router's choices, and what a member tells it."""

import random
import time
from contextlib import suppress
from types import SimpleNamespace

import pytest

from appliance.cluster import router_tokens
from appliance.cluster.records import Operation, OperationKind, Order, Phase, RouterToken, RouterTokenTerms
from appliance.features.router import messages, token
from appliance.features.router.messages import Directory, Place, Site, View
from appliance.features.router.process.follower import Follower
from appliance.features.router.process.local_settings import parse
from appliance.features.router.process.store import Options, Stored
from appliance.features.router.rules import routing
from appliance.features.router.rules.pause import Pause
from appliance.features.router.view import view_of
from appliance.frozen import replace
from appliance.node.routing.targets import planned_stop
from appliance.status.current import CurrentStatus
from tests.unit.api.building import published, state


def heard(name, age_s=0.0, cluster="east", zone="", **view):
    return routing.Heard(cluster, name, Place("", f"{name}:5432", zone), View(current=True, **view), age_s)


def test_a_later_epoch_outranks_a_primary_that_has_not_heard_of_it():
    old = heard("a", order=(0, 4), elected=True, primary="a:5432")
    assert routing.best_informed([old, heard("b", order=(0, 4))], "east") == old
    assert routing.best_informed([old, heard("b", order=(0, 5))], "east").member == "b"
    assert routing.best_informed([old, heard("b", 9, order=(0, 5))], "east") is None
    assert routing.best_informed([old, heard("b", order=(1, 2))], "east").member == "b"


@pytest.mark.parametrize(
    ("view", "known", "expected"),
    [
        ({"elected": True}, "known", "offered"),
        ({"primary": "b:5432"}, "known", "offered"),  # the leader of a standby cluster
        ({"stale_s": 3}, "known", "offered"),
        ({"stale_s": 3600}, "known", "known"),
        ({}, "known", "known"),  # delayed, or its lag is unknown
        ({}, None, "offered"),
    ],
)
def test_old_passwords_of_a_standby_replace_no_newer_ones(view, known, expected):
    sites, members = {"east": Site("", {})}, [heard("b", **view), heard("c", cluster="west", elected=True)]
    stored = Stored(token.Token("id", "secret", "east", sites), "", "east", Directory(sites, known and {"app": known}))
    router = Follower(Options("", "", 6432, "", 10, 30, ""), stored, (), None)
    router.channels = {("east", "b"): SimpleNamespace(directory=Directory(sites, {"app": "offered"}))}
    router._learn(members[0], members, time.monotonic() + 60)
    assert router.stored.directory.verifiers == {"app": expected}


def test_only_a_site_term_moves_the_router_to_another_cluster():
    east = heard("a", term=1, site="east")
    assert routing.primary_site([east, heard("b", cluster="west", term=2, site="west")], "east") == "west"
    assert routing.primary_site([heard("b", cluster="west", site="west", primary="b:5432")], "east") == "east"


def test_reads_prefer_the_zone_and_leave_stale_standbys():
    def readers(stale_s, present="", zone=""):
        members = [heard("a"), heard("b", zone="x", stale_s=stale_s), heard("c", stale_s=0), heard("d", 5, stale_s=0)]
        chosen = {routing.reader(members, "east", present, 10, zone, f"router {number}") for number in range(20)}
        return "".join(sorted(each[0] for each in chosen))

    assert [readers(0), readers(0, zone="x"), readers(11, "b:5432", zone="x")] == ["bc", "b", "c"]
    assert [readers(8, "b:5432"), readers(8)] == ["bc", "c"]


def test_a_host_is_lost_only_if_it_is_silent_and_the_router_is_not_cut_off():
    witness, silent = heard("a", unreachable=("b",)), heard("b", 6)
    assert routing.lost([witness, silent]) == {"b:5432"}
    assert not routing.lost([witness, replace(silent, host_answers=True)])
    assert not routing.lost([heard("a"), silent])
    assert not routing.lost([heard("a", 99), heard("b", 99)])


@pytest.mark.parametrize(("view", "ends_s"), [(View(), 30), (View(progresses=True), 55), (View(longer_s=200), 230)])
def test_a_pause_ends_at_its_limit(view, ends_s):
    pause = Pause(30)
    for seen, now_s in ((view, 0), (view, 25), (None, ends_s - 1)):
        pause.observe(seen, now_s)
        assert now_s < pause.until_s(now_s) <= now_s + 30
    assert (pause.wait_s(ends_s - 1), pause.until_s(ends_s), pause.wait_s(ends_s)) == (0, 0, 30)


def test_a_member_withholds_a_draining_or_silent_primary():
    def primary(member, age_s=0.0, drain=0):
        return view_of(CurrentStatus(published(member), age_s), drain, 0).primary

    assert primary("pg1") == primary("pg2") == state().members["pg1"].postgres
    assert primary("pg1", drain=1) == primary("pg2", 1.2) == ""


@pytest.mark.parametrize(("kind", "drains"), [(OperationKind.SWITCHOVER, True), (OperationKind.FAILOVER, False)])
def test_a_failover_is_no_planned_stop(kind, drains):
    operation = Operation("a", kind, "", "", "pg1", "pg2", state().epoch, Phase.STOPPING)
    assert (planned_stop(state(operations=(operation,))) is not None) == drains


def test_the_other_site_cannot_revive_a_revoked_token():
    web, empty = RouterToken("1", "web", ("app",), "d"), state()

    def store(present, own):
        return router_tokens.store(present, router_tokens.command_for(own, None, Order()))

    valid = store(empty, *router_tokens.missing(empty, [web]))
    revoked = store(valid, *router_tokens.missing(valid, [replace(web, revoked=True)]))
    assert router_tokens.missing(revoked, [web]) == []
    assert store(revoked, web).startswith("router.exists")


def test_a_damaged_token_is_refused_or_unchanged():
    dice, own = random.Random(1), token.Token("id", "secret", "east", {"east": Site("ca", {"a": Place("a:1")})})
    line = own.encode()
    assert token.decode(f" {line}\r\n") == own
    for _ in range(500):
        at = dice.randrange(len(line))
        with suppress(ValueError):
            assert token.decode(line[:at] + dice.choice(("", "A", "é", "=")) + line[at + dice.choice((1, 99)) :]) == own


def test_messages_survive_any_split_and_damage_only_ends_the_connection():
    dice, sent = random.Random(2), [View(primary="a\n"), messages.Status(7)]
    data = b'["Later",{}]\n'.join(map(messages.encode, sent))
    for at in range(1, len(data)):
        reader = messages.Reader(4096)
        assert reader.feed(data[:at]) + reader.feed(data[at:]) == sent
        with suppress(ConnectionError):
            assert len(reader.feed(data[:at] + dice.randbytes(1) + data[at + 1 :])) <= 2
    with pytest.raises(ConnectionError, match="too long"):
        reader.feed(b" " * 5000)


def test_local_settings_never_open_a_section_or_change_the_pool_mode():
    dice, parts = (
        random.Random(3),
        ["[pgbouncer]", "[databases]", "pool_mode", "a = 1", "=", "\n", "\r\n", ";", " ", "\0"],
    )
    assert parse("; mine\r\n[pgbouncer]\r\n\ta = 1\r\n") == "a = 1\n"
    for _ in range(2000):
        with suppress(ValueError):
            names = {line.split("=")[0].strip() for line in parse("".join(dice.choices(parts, k=5))).splitlines()}
            assert all(name.isidentifier() and name != "pool_mode" for name in names)


def test_a_tokens_terms_are_stored_until_it_is_revoked():
    web, terms = RouterToken("1", "web", ("app",), "d"), RouterTokenTerms("ada", "", ("east",), 100.0)
    empty = state()
    valid = router_tokens.store(empty, router_tokens.command_for(web, terms, Order()))
    assert [router_tokens.has_expired(valid, web, now_s) for now_s in (99, 100)] == [False, True]
    revocation = router_tokens.command_for(replace(web, revoked=True), terms, Order())
    assert router_tokens.store(valid, revocation).router_token_terms == {}


def test_a_token_is_outdated_by_a_link_by_new_members_and_by_a_new_ca():
    def site(ca, *addresses):
        return Site("".join(f"{each}\n-----END CERTIFICATE-----\n" for each in ca), {a: Place(a) for a in addresses})

    own = token.Token("id", "secret", "east", {"east": site("1", "a", "b")})
    assert token.why_outdated(own, {"east": site("21", "b", "c")}) == ""
    assert "link to west" in token.why_outdated(own, {"east": site("1", "a"), "west": site("3", "w")})
    assert "no current member" in token.why_outdated(own, {"east": site("1", "c")})
    assert "current CA" in token.why_outdated(own, {"east": site("2", "a")})
