"""R33 on real PostgreSQL: the roles of older data lose what the record lacks."""

import psycopg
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
        ("leaver", "MEMBER", "team"),
        ("leaver", "INHERIT"),
        *(("leaver", option, "team") for option in ("INHERIT OPTION", "SET OPTION") if old.binaries.major >= 16),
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


def test_a_role_whose_name_is_not_utf8_loses_its_access(copies):
    server = copies("one")
    server.start()
    server.sql("CREATE DATABASE latin ENCODING LATIN1 LOCALE 'C' TEMPLATE template0")
    server.sql("CREATE ROLE bob LOGIN")
    with psycopg.connect(server.monitor.conninfo(dbname="latin"), autocommit=True) as latin:
        latin.execute('CREATE ROLE "grüppe"')
        record = recorded(server)
        latin.execute("""CREATE ROLE "mü'""ller" LOGIN; GRANT "grüppe" TO bob""")
        done = []
        catalog.withdraw(server.monitor, record, done.append)
        assert latin.execute("SELECT rolcanlogin FROM pg_roles WHERE rolname ~ '^mü'").fetchall() == [(False,)]
        assert latin.execute("SELECT pg_has_role('bob', 'grüppe', 'member')").fetchall() == [(False,)]
    assert "cannot log in" in rules.summary(done).encode().decode()


def test_the_appliances_roles_and_others_of_its_prefix_lose_what_was_added_to_them(copies):
    server = copies("one")
    server.start()
    record = recorded(server)
    server.sql("CREATE ROLE appliance_ops LOGIN SUPERUSER")
    server.sql("ALTER ROLE appliance_rewind CREATEROLE")
    server.sql("GRANT pg_execute_server_program TO appliance_replication")
    catalog.withdraw(server.monitor, record, lambda _: None)
    assert server.sql("SELECT rolname FROM pg_roles WHERE rolcanlogin AND rolname ~ '^appliance_' ORDER BY 1") == [
        ["appliance_replication"],
        ["appliance_rewind"],
    ]
    assert server.value("SELECT rolcreaterole FROM pg_roles WHERE rolname = 'appliance_rewind'") == "f"
    assert server.value("SELECT pg_has_role('appliance_replication', 'pg_execute_server_program', 'member')") == "f"
    assert server.value("SELECT pg_has_role('appliance_rewind', 'pg_monitor', 'member')") == "t"


def test_a_membership_outlives_its_grantors_admin_option_but_not_its_own_options(copies):
    old, new = copies("old"), copies("new")
    has_options = old.binaries.major >= 16
    for server in (old, new):
        server.start()
        for statement in ("CREATE ROLE writers", "CREATE ROLE lead", "CREATE ROLE svc LOGIN"):
            server.sql(statement)
    old.sql("GRANT writers TO lead WITH ADMIN OPTION")
    old.sql("GRANT writers TO svc GRANTED BY lead")
    new.sql("GRANT writers TO svc" + " WITH SET FALSE" * has_options)
    catalog.withdraw(old.monitor, recorded(new), lambda _: None)
    assert catalog.read_roles(old.monitor)[0] == recorded(new).roles
