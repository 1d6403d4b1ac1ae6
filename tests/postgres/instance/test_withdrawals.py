"""R33 on real PostgreSQL: the roles of older data lose what the record lacks."""

import pytest

from appliance.cluster.values import Position
from appliance.features.withdrawals import catalog, rules

ODD = '"a""; DROP DATABASE postgres; --\'"'
EARLIER = (
    "CREATE ROLE team", "CREATE ROLE lead LOGIN PASSWORD 'old' CREATEROLE", "GRANT team TO lead WITH ADMIN OPTION",
    f"CREATE ROLE {ODD} LOGIN SUPERUSER BYPASSRLS PASSWORD 'old'", "CREATE ROLE bob LOGIN PASSWORD 'old'",
    "SET ROLE lead", "GRANT team TO bob", "RESET ROLE", "CREATE ROLE leaver LOGIN CREATEDB IN ROLE team",
    "CREATE ROLE temp LOGIN PASSWORD 'old'", "ALTER ROLE postgres PASSWORD 'old'",
)  # fmt: skip
LATER = (
    "REVOKE ADMIN OPTION FOR team FROM lead CASCADE", "REVOKE team FROM bob", "ALTER ROLE lead PASSWORD NULL",
    f"ALTER ROLE {ODD} NOSUPERUSER NOBYPASSRLS PASSWORD 'new'", "ALTER ROLE bob CONNECTION LIMIT 0", "DROP ROLE leaver",
    "ALTER ROLE temp VALID UNTIL '2020-01-01 12:00+00'", "ALTER ROLE postgres PASSWORD 'new'",
    "CREATE ROLE intruder LOGIN SUPERUSER", "ALTER ROLE bob CREATEDB", "ALTER ROLE team PASSWORD 'planted'",
)  # fmt: skip


def recorded(server):
    return rules.Record("id", 0, 1, 0, Position(1, 1), catalog.read_roles(server.monitor)[0])


@pytest.fixture
def servers(copies):
    made = copies("old", parameters={"datestyle": "German", "timezone": "Asia/Tokyo"}), copies("new")
    for server, statements in zip(made, (EARLIER, (*EARLIER, *LATER)), strict=True):
        server.start()
        for statement in statements:
            server.sql(statement)
    return made


def test_access_is_only_taken_away_and_a_later_restore_gets_the_rest_back(servers):
    old, new = servers
    record, done = recorded(new), []
    catalog.withdraw(old.monitor, record, done.append)
    restored = recorded(old)
    kept_of_leaver = {("leaver", word) for word in ("EXISTS", "CONNECTIONS", "CREATEDB")} | {
        ("leaver", "MEMBER", "team")
    }
    assert restored.roles.facts - record.roles.facts == kept_of_leaver
    assert {fact[0] for fact in record.roles.facts - restored.roles.facts} == {"intruder", "bob", "team"}
    assert restored.roles.passwords == {name: each for name, each in record.roles.passwords.items() if name != "team"}
    assert restored.roles.passwords["temp"].valid_until == "2020-01-01 12:00:00+00"
    assert "SCRAM" not in rules.summary(done) + repr(done) + repr(record)

    carried, done = rules.following(record, restored, went_back=True), []
    catalog.withdraw(new.monitor, carried, done.append)
    assert done == []


def test_the_digest_changes_with_the_roles_only(servers):
    server = servers[0]
    digests = []
    for statement in ("SELECT 1", "CREATE TABLE public.t ()", "ALTER ROLE bob PASSWORD 'x'", "GRANT team TO temp"):
        server.sql(statement)
        digests.append(catalog.digest_and_lsn(server.monitor)[0])
    assert (digests[0], len(set(digests))) == (digests[1], 3)
