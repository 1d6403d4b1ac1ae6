"""`appliance dsn --via router`."""

import sys

import pytest
from psycopg.conninfo import conninfo_to_dict

from appliance.cli.handlers import dsn as handler
from appliance.cli.handlers import dsn_router

WEB = {"id": "w", "roles": ["app"]}
JOBS = {"id": "j", "roles": ["job's"]}


def router(sslmode, *, port=6543, address="10.0.1.1", token="w", state="routing"):
    return {"name": f"host:{port}", "address": address, "token": token, "state": state, "client_sslmode": sslmode}


@pytest.fixture
def dsn(appliance, url, monkeypatch):
    monkeypatch.setattr(handler, "read_application", lambda _: handler.Application("app", "shop", "secret"))

    def call(routers, *words, tokens=(WEB,)):
        listed = None if routers is None else {"tokens": list(tokens), "routers": routers}
        monkeypatch.setattr(dsn_router, "read_routers", lambda _: listed)
        ran = appliance("dsn", "--via", "router", "--api", url, *words)
        assert ran.code == 0, ran.err
        return ran

    return call


@pytest.mark.parametrize(
    ("routers", "listen", "sslmode", "note"),
    [
        ([], "127.0.0.1:6543", "disable", ""),
        ([router("disable"), router("require", port=7000)], "127.0.0.1:6543", "disable", ""),
        ([router("disable"), router("", state="starting")], "127.0.0.1:6543", "disable", ""),
        ([router("disable"), router("require", token="j")], "127.0.0.1:6543", "disable", ""),
        ([router("require"), router("prefer")], "127.0.0.1:6543", "require", "--ca"),
        ([router("verify-full")], "127.0.0.1:6543", "require", "client certificate"),
        ([router("disable"), router("require", address="10.0.1.2")], "10.0.1.2:6543", "require", "--ca"),
        ([router("disable"), router("require")], "127.0.0.1:6543", None, "only some"),
        ([router("")], "127.0.0.1:6543", None, "not known"),
        ([], "10.0.1.2:6543", None, "not known"),
        (None, "127.0.0.1:6543", None, "not known"),
    ],
)
def test_the_string_has_the_sslmode_that_its_routers_accept(dsn, routers, listen, sslmode, note):
    ran = dsn(routers, "--router", listen)
    assert conninfo_to_dict(ran.out.strip()).get("sslmode") == sslmode
    assert note in ran.err if note else "TLS" not in ran.err


def test_the_routers_ca_makes_the_client_verify_it(dsn):
    options = conninfo_to_dict(dsn([router("require")], "--ca", "/etc/router.crt").out.strip())
    assert (options["sslmode"], options["sslrootcert"]) == ("verify-full", "/etc/router.crt")


@pytest.mark.parametrize(
    ("form", "text"), [("jdbc", "sslmode=disable"), ("npgsql", "SSL Mode=Disable"), ("env", "PGSSLMODE=disable")]
)
def test_every_format_has_the_sslmode(dsn, form, text):
    assert text in dsn([router("disable")], "--format", form).out


def test_a_role_that_no_token_has_gets_the_fix(dsn):
    assert "SASL" not in dsn([router("disable")]).err
    assert "no router token has the role 'app'" in dsn([], tokens=[]).err
    said = dsn([router("disable", token="j")], tokens=[WEB, JOBS]).err
    assert "the token of the router at 127.0.0.1:6543 lacks the role 'app'" in said
    assert """`appliance router invite --user app --user 'job'"'"'s'`""" in said, "the router keeps its other roles"


def test_only_a_terminal_is_told_of_the_other_port(dsn, monkeypatch):
    assert "6545" not in dsn([]).err
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    pooled, session = dsn([]), dsn([], "--role", "session")
    assert (":6543/" in pooled.out, "session port 6545" in pooled.err) == (True, True)
    assert (":6545/" in session.out, "pooled port 6543" in session.err) == (True, True)


@pytest.mark.parametrize(("routers", "warns"), [([router("disable")], True), ([router("require")], False), ([], False)])
def test_a_ca_for_a_router_without_tls_gets_a_warning(dsn, routers, warns):
    assert ("does not use TLS" in dsn(routers, "--ca", "/etc/ca.crt").err) == warns


def test_only_a_pooled_port_gets_the_options_that_turn_off_statement_caches(dsn):
    routers = [router("disable")]
    for role, is_pooled in (("rw", True), ("ro", True), ("session", False)):
        assert ("prepareThreshold=0" in dsn(routers, "--role", role, "--format", "jdbc").out) == is_pooled
        assert ("&prepared_statements=false" in dsn(routers, "--role", role).err) == is_pooled
