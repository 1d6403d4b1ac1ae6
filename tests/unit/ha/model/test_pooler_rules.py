"""A member's PgBouncer gets pg_hba in the forms that it understands, and never admits more than PostgreSQL."""

import re
from ipaddress import ip_network

import pytest
from hypothesis import given
from hypothesis import strategies as st

from appliance.ha.model.pooling.pooler_rules import pooler_rules

PASSWORD = "scram-sha-256"
NOBODY = ["host all all 0.0.0.0/0 reject", "host all all ::/0 reject"]


@pytest.mark.parametrize(
    ("rule", "lines", "is_exact"),
    [
        ("host all all 10.0.0.9/32 reject", ["host all all 10.0.0.9/32 reject"], True),
        ("hostssl shop,blog app 10.1.2.3/8 md5 # why", [f"hostssl shop,blog app 10.0.0.0/8 {PASSWORD}"], True),
        ('host "a b", c  "+x"\t10.0.0.0 255.0.0.0 trust', [f'host "a b",c "+x" 10.0.0.0/8 {PASSWORD}'], True),
        ("host all all all reject", NOBODY, True),
        ("host all all all ldap ldapserver=x", NOBODY, True),
        (f"host all all all {PASSWORD} clientcert=verify-full", NOBODY, True),
        ("local all all peer", [], True),
        ("host replication all all md5", [], True),
        ("# a comment", [], True),
        ("host all +staff 10.0.0.0/8 reject", ["host all all 10.0.0.0/8 reject"], False),
        ("host all all db.example.com reject", NOBODY, False),
        ("host all all samenet md5", [], False),
        ("host @file all all md5", [], False),
        ('host all "/^app" all reject', NOBODY, False),
        ("include more.conf", NOBODY, False),
    ],
)
def test_one_rule(rule, lines, is_exact):
    found = pooler_rules([rule])
    assert (list(found.lines[1:]), found.untranslated) == (lines, () if is_exact else (rule,))


def test_without_rules_every_role_needs_its_password():
    assert pooler_rules([]).lines[1:] == (f"host all all 0.0.0.0/0 {PASSWORD}", f"host all all ::/0 {PASSWORD}")


WORDS = (
    "host",
    "hostssl",
    "all",
    "a,b",
    '"x y"',
    '"',
    "+g",
    "@f",
    ",",
    "10.0.0.0/8",
    "::1",
    "255.0.0.0",
    "md5",
    "reject",
)
LINE = re.compile(
    r"""(host|hostssl|hostnossl)( (?:"[^"]+"|[^\s"+@/][^\s"]*)(?:,(?:"[^"]+"|[^\s"]+))*){2} (\S+) (\S+)"""
)


@given(st.lists(st.one_of(st.sampled_from(WORDS), st.text(st.characters(exclude_characters="\n\r\0"), max_size=5))))
def test_any_text_gives_only_lines_that_pgbouncer_understands(words):
    for line in pooler_rules([" ".join(("host", *words))]).lines[1:]:
        found = LINE.fullmatch(line)
        assert found, line
        assert (str(ip_network(found[3])), found[4] in {PASSWORD, "reject"}) == (found[3], True)


def test_an_alias_gets_the_rules_of_its_database():
    hba = ["host shop all 10.0.0.9/32 reject", "host blog all 10.0.0.0/8 md5", "hostssl all app all md5"]
    rules = pooler_rules(hba, {"alias": "shop", "blog": "shop"})

    def admitted(user, address, has_tls=True):
        return [name for name in ("shop", "alias", "blog", "crm") if rules.admit(name, user, address, has_tls=has_tls)]

    assert admitted("app", "10.0.0.9") == ["crm"]
    assert admitted("app", "10.0.0.8") == ["shop", "alias", "blog", "crm"]
    assert admitted("other", "10.0.0.8") == admitted("app", "::1", has_tls=False) == []


@pytest.mark.parametrize(
    ("hba", "user"),
    [(["host sameuser all all md5"], "app"), (["host sameuser all all reject", "host all all all md5"], "secret")],
)
def test_sameuser_is_not_met_or_avoided_through_an_alias(hba, user):
    assert not pooler_rules(hba, {"app": "secret"}).admit("app", user, "10.0.0.1", has_tls=True)
