"""A declaration is met by its effect, which depends on PostgreSQL's version and locale provider."""

import pytest

from appliance.cluster.declared.values import Database, Membership, Role
from appliance.features.declared.locales import Locale
from appliance.features.declared.rules import Grant, database_steps, membership_steps

ONLY_ADMIN = Grant("boss", inherits=False, may_set_role=False)


@pytest.mark.parametrize(
    ("role", "grant", "options"),
    [
        (Role(flags={"inherit": False}), Grant("boss"), []),
        (Role(flags={"inherit": False}), Grant("boss", True), ['INHERIT False GRANTED BY "boss"']),
        (Role(flags={"inherit": True}), Grant("boss", False), ['INHERIT True GRANTED BY "boss"']),
        (Role(flags={"inherit": True}), ONLY_ADMIN, []),
        (Role(member_of={"g": Membership()}), Grant("boss", False), []),
        (Role(member_of={"g": Membership()}), ONLY_ADMIN, ["SET TRUE, INHERIT True"]),
    ],
)
def test_grants_follow_the_declaration(role, grant, options):
    steps = membership_steps({"u": role}, {"u": Role(flags={"inherit": True})}, {"u": {"g": [grant]}})
    assert [step.sql for step in steps] == [f'GRANT "g" TO "u" WITH {each}' for each in options]


@pytest.mark.parametrize(
    ("provider", "options"),
    [("libc", ""), ("icu", " ICU_LOCALE 'sv-SE'"), ("builtin", " LOCALE_PROVIDER 'libc'")],
)
def test_a_locale_is_given_to_a_provider_that_has_it(provider, options):
    template = {"template0": (Database(), Locale(provider, "C", "C"))}
    (step,) = database_steps({"d": Database(locale="sv_SE.UTF-8")}, template)
    closed = "ALLOW_CONNECTIONS false CONNECTION LIMIT 2147483647"
    assert step.sql == f"""CREATE DATABASE "d" LOCALE 'sv_SE.UTF-8'{options} TEMPLATE template0 {closed}"""


@pytest.mark.parametrize(
    ("found", "met"),
    [
        (Locale("libc", "sv_SE.utf8", "sv_SE.utf8"), True),
        (Locale("libc", "sv_SE.utf8", "C"), False),
        (Locale("icu", "sv-SE", "C"), True),
        (Locale("icu", "en-US", "sv_SE.UTF-8"), False),
        (Locale("builtin", "C.UTF-8", "sv_SE.UTF-8"), False),
    ],
)
def test_the_providers_locale_is_compared(found, met):
    assert found.is_declared_by("sv_SE.UTF-8") is met
