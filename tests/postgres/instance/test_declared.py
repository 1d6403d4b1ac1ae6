"""Rounds that apply declared roles and databases to real PostgreSQL, on every major version."""

import psycopg
import pytest

from appliance.cluster.config import read_policy
from appliance.cluster.declared.policy import absent_in
from appliance.cluster.declared.values import Drop
from appliance.features.declared.converge import EVERYTHING, OutdatedError, Round
from appliance.features.declared.examine import find_objects
from appliance.ha.model.declared import AskObjects
from appliance.postgres.jobs.specs import InitdbOptions

NAMES = ['a"; DROP DATABASE postgres; --', "it's $1 %s\\", "host=x dbname=y", "Größe", "user", "A.b", "x" * 63]
SHOP = {
    "roles": {
        "readers": {"member_of": ["pg_read_all_data"]},
        "shop": {"password": "generated", "createdb": True, "connection_limit": 5, "valid_until": "2999-01-31"},
        "report": {"login": True, "password": "none", "member_of": ["readers"], "valid_until": "infinity"},
    },
    "databases": {
        "shop": {
            "owner": "shop",
            "connection_limit": 20,
            "schemas": {"sales": {}, "ext": {"owner": "postgres"}},
            "extensions": {"earthdistance": {}, "pg_trgm": {"schema": "ext", "version": "1.5"}, "plpgsql": {}},
        },
        "legacy": {"encoding": "latin-1", "locale": "C"},
    },
}


@pytest.fixture
def one(copies):
    member = copies("pg1", parameters={"timezone": "Asia/Tokyo", "datestyle": "German"})
    member.start()
    return member


def found(member, document):
    question = AskObjects(tuple(sorted(absent_in(document))))
    return find_objects(question, {"host": str(member.root), "port": str(member.port)}, "postgres").objects


def converge(member, document, passwords=None, lacking=(), is_current=lambda: True, objects=None):
    """Return the round, and the keys that it has changed. By default, the drops are declared just before it."""
    target, changed = {"host": str(member.root), "port": str(member.port)}, []
    passwords = {"shop": "first"} if passwords is None else passwords
    work = Round(target, read_policy(document), passwords, lacking, is_current, lambda step: changed.append(step.key))
    objects = found(member, document) if objects is None else objects
    work.drops = tuple(Drop(each.path, each.identity, 1) for each in objects)
    work.run("postgres")
    return work, changed


def settled(member, document, **more):
    work, changed = converge(member, document, **more)
    assert work.failures == {}
    assert converge(member, document, **more)[1] == []
    return changed


def connect(member, database, user="postgres", password=None):
    place = {"host": str(member.root), "port": member.port, "client_encoding": "UTF8"}
    return psycopg.connect(**place, dbname=database, user=user, password=password, autocommit=True)


def test_objects_are_created_and_only_declared_properties_are_corrected(one):
    settled(one, SHOP)
    extensions = "SELECT extname, extnamespace::regnamespace::text FROM pg_extension WHERE extname <> 'plpgsql'"
    with connect(one, "shop", "shop", "first") as shop:
        shop.execute("CREATE TABLE sales.orders ()")
        assert dict(shop.execute(extensions).fetchall()) == {
            "cube": "public",
            "earthdistance": "public",
            "pg_trgm": "ext",
        }
    assert one.value("SELECT pg_encoding_to_char(encoding) FROM pg_database WHERE datname = 'legacy'") == "LATIN1"
    with connect(one, "shop") as admin:
        admin.execute(
            "ALTER ROLE shop NOCREATEDB CREATEROLE PASSWORD 'other' VALID UNTIL '2999-01-31 05:00+00';"
            "ALTER ROLE report PASSWORD 'x'; REVOKE readers FROM report; GRANT pg_monitor TO report; CREATE ROLE own;"
            "ALTER DATABASE shop OWNER TO own; ALTER SCHEMA sales OWNER TO own; ALTER SCHEMA ext OWNER TO own;"
            "ALTER EXTENSION pg_trgm SET SCHEMA public"
        )

    assert settled(one, SHOP) == [
        *("roles.shop", "roles.report.password", "roles.shop.password", "roles.report.member_of.readers"),
        *("databases.shop.owner", "databases.shop.schemas.ext", "databases.shop.extensions.pg_trgm"),
    ]
    kept = "rolcreatedb, rolcreaterole, rolvaliduntil = '2999-01-31Z', pg_has_role('report', 'pg_monitor', 'member')"
    assert one.sql(f"SELECT {kept} FROM pg_authid WHERE rolname = 'shop'") == [["t"] * 4]
    settled(one, {"databases": {"shop": {"extensions": {"pg_trgm": {"version": "1.6"}}}}})
    with connect(one, "shop", "shop", "first") as shop:
        assert shop.execute("SELECT extversion FROM pg_extension WHERE extname = 'pg_trgm'").fetchone() == ("1.6",)


def test_names_stay_text(one):
    roles = {name: {"password": "generated", "member_of": NAMES[:index]} for index, name in enumerate(NAMES)}
    databases = {name: {"owner": name, "schemas": [name], "extensions": {"citext": {"schema": name}}} for name in NAMES}
    settled(one, {"roles": roles, "databases": databases}, passwords=dict.fromkeys(NAMES, "secret"))
    owned = "SELECT datname FROM pg_database WHERE pg_get_userbyid(datdba) = datname"
    assert {name for (name,) in one.sql(owned)} == {*NAMES, "postgres"}

    absent = {name: {"absent": True} for name in NAMES}
    assert len(settled(one, {"roles": absent, "databases": absent})) == 3 * len(NAMES)  # a role first loses LOGIN
    assert one.sql(owned) == [["postgres"]]


def test_a_drop_takes_nothing_else_with_it(one):
    settled(one, SHOP)
    absent = {"absent": True}
    inner = {"databases": {"shop": {"schemas": {"sales": absent, "ext": absent}, "extensions": {"pg_trgm": absent}}}}
    whole = {"roles": {"shop": absent}, "databases": {"shop": absent}}
    with connect(one, "shop") as shop:
        shop.execute("CREATE TABLE sales.orders (t text); CREATE INDEX ON sales.orders USING gin (t ext.gin_trgm_ops)")
        work, changed = converge(one, inner)
        assert (changed, ["depend" in error for error in work.failures.values()]) == ([], [True] * 3)
        work, changed = converge(one, whole)
        assert (changed, work.password_removed) == (["roles.shop.login"], set())
        assert "has sessions" in work.failures["databases.shop"]
        assert "owner of database shop" in work.failures["roles.shop"]
        shop.execute("DROP TABLE sales.orders")
        assert len(settled(one, inner)) == 3
    one.until(lambda _: not one.sql("SELECT pid FROM pg_stat_activity WHERE datname = 'shop'"))
    work, changed = converge(one, whole)
    assert (changed, work.failures, work.password_removed) == (["databases.shop", "roles.shop"], {}, {"shop"})


def test_a_drop_spares_a_renamed_object_and_a_later_one_of_its_name(one):
    absent = {"absent": True}
    inner = {"schemas": {"s": absent}, "extensions": {"citext": absent}}
    document = {"roles": {"r": absent, "u": {"member_of": {"r": absent}}}, "databases": {"d": absent, "app": inner}}
    present = {"roles": {"r": {}, "u": {"member_of": ["r"]}}}
    present["databases"] = {"d": {}, "app": {"schemas": ["s"], "extensions": ["citext"]}}
    settled(one, present)
    with connect(one, "app") as app:
        app.execute("CREATE TABLE jobs (); ALTER EXTENSION citext ADD TABLE jobs")
        earlier = found(one, document)
        app.execute("ALTER SCHEMA s RENAME TO s2; DROP EXTENSION citext; ALTER ROLE r RENAME TO r2")
        app.execute("ALTER DATABASE d RENAME TO d2")
    assert "with the rows of public.jobs" in earlier[0].description

    for objects in (earlier, ()):
        settled(one, present)
        work, changed = converge(one, document, objects=objects)
        assert (changed, len(work.ended)) == (["roles.u.member_of.r"], len(objects))
        assert (len(work.kept), list(work.failures)) == (4, [])
    work, changed = converge(one, document)
    assert (len(changed), len(work.ended), work.kept, work.failures) == (4, 4, set(), {})


def test_a_new_database_starts_without_the_absent_objects_of_its_template(one):
    document = {"databases": {"app": {"schemas": {"public": {"absent": True}}}}}
    work, changed = converge(one, document)
    assert (changed[0], changed[-1], work.unlogged) == ("databases.app", "databases.app.schemas.public", {})


def test_only_named_roles_enter_a_new_database_and_an_existing_one_is_not_changed_unasked(one):
    def admitted(database):
        roles = "SELECT rolname FROM pg_roles WHERE rolname IN ('blog', 'shop', 'pg_monitor')"
        rows = one.sql(f"{roles} AND has_database_privilege(oid, '{database}', 'CONNECT, TEMPORARY') ORDER BY 1")
        return [name for (name,) in rows]

    one.sql("CREATE DATABASE old")
    databases = {"shop": {"owner": "shop"}, "old": {"owner": "shop"}}
    document = {"roles": {"blog": {}, "shop": {}}, "databases": databases}
    converge(one, document)
    assert (admitted("shop"), admitted("old")) == (["pg_monitor", "shop"], ["blog", "pg_monitor", "shop"])
    databases["shop"]["connect"], databases["old"]["connect"] = ["blog"], []
    converge(one, document)
    assert (admitted("shop"), admitted("old")) == (["blog", "pg_monitor", "shop"], ["pg_monitor", "shop"])
    databases["shop"]["connect"] = []
    converge(one, document)
    assert admitted("shop") == ["pg_monitor", "shop"]


def test_a_membership_is_revoked_from_every_grantor(one):
    with connect(one, "postgres") as admin:
        admin.execute("CREATE ROLE g; CREATE ROLE u; CREATE ROLE boss; GRANT g TO boss WITH ADMIN OPTION")
        admin.execute("SET ROLE boss; GRANT g TO u; RESET ROLE; GRANT g TO u")
    settled(one, {"roles": {"u": {"member_of": {"g": {"absent": True}}}}})
    assert one.value("SELECT pg_has_role('u', 'g', 'member')") == "f"


@pytest.mark.slow
def test_memberships_have_the_same_effect_on_every_version(one):
    with connect(one, "postgres") as admin:
        admin.execute("CREATE ROLE u; CREATE ROLE boss CREATEROLE; SET ROLE boss; CREATE ROLE g; GRANT g TO u")
        admin.execute("RESET ROLE; GRANT g TO u; GRANT pg_monitor TO g")
    for inherit in (False, True):
        settled(one, {"roles": {"u": {"inherit": inherit}, "boss": {"inherit": True}}})
        assert one.value("SELECT pg_has_role('u', 'g', 'usage')") == "ft"[inherit]
        assert one.value("SELECT pg_has_role('boss', 'g', 'usage')") == "f"
    settled(one, {"roles": {"boss": {"member_of": ["g"]}}})
    assert one.value("SELECT pg_has_role('boss', 'g', 'usage')") == "t"
    work, _ = converge(one, {"roles": {"u": {"member_of": {"pg_read_all_stats": {"absent": True}}}}})
    assert "through g" in work.failures["roles.u.member_of.pg_read_all_stats"]


@pytest.mark.slow
def test_a_locale_decides_the_sort_order_with_every_provider(one, member, server):
    providers = {"libc": ()}
    if server.major >= 15 and one.sql("SELECT 1 FROM pg_collation WHERE collname = 'sv-x-icu'"):
        providers["icu"] = ("--locale-provider=icu", "--icu-locale=en-US")
    if server.major >= 17:
        providers["builtin"] = ("--locale-provider=builtin", "--builtin-locale=C.UTF-8")
    for provider, arguments in providers.items():
        made = member(provider, of=server)
        assert made.initialise(options=InitdbOptions("C.UTF-8", "UTF8", 16, arguments)).ok
        made.start()
        expected = {"POSIX": ("Bazä", "ä"), "C.utf8": ("Bazä", "Ä")}
        expected |= {"sv-SE": ("aBzä", "Ä")} if provider == "icu" else {}
        settled(made, {"databases": {locale: {"locale": locale} for locale in expected}})
        query = "SELECT string_agg(c, '' ORDER BY c), upper('ä') FROM unnest('{a,ä,B,z}'::text[]) AS c"
        for locale, effect in expected.items():
            with connect(made, locale) as session:
                assert session.execute(query).fetchone() == effect, (provider, locale)
        made.sql("CREATE DATABASE present")
        work, _ = converge(made, {"databases": {"present": {"locale": "C.UTF-8"}}})
        assert list(work.failures) == ["databases.present.locale"] * (provider == "icu")


def test_a_failure_names_its_setting_and_stops_nothing_else(one):
    one.sql("CREATE DATABASE closed ALLOW_CONNECTIONS false")
    one.sql("CREATE DATABASE present")
    one.sql("CREATE ROLE locked")
    databases = {
        "closed": {"schemas": ["s"]},
        "orphan": {"owner": "missing"},
        "present": {"encoding": "LATIN9", "extensions": ["absent_here", "citext"]},
    }
    with connect(one, "postgres") as other, other.transaction():
        other.execute("ALTER ROLE locked CREATEDB")
        work, changed = converge(one, {"roles": {"locked": {"login": True}}, "databases": databases})
    causes = {
        "roles.locked": "lock timeout",
        "databases.closed": "not currently accepting connections",
        "databases.orphan": 'role "missing" does not exist',
        "databases.present.encoding": "was created with",
        "databases.present.extensions.absent_here": "absent_here",
    }
    assert {key: causes[key] in error for key, error in work.failures.items()} == dict.fromkeys(causes, True)
    assert changed == ["databases.present.extensions.citext"]


def test_a_password_is_set_only_once_it_is_stored_and_replaces_no_unknown_one(one):
    one.sql("CREATE ROLE old LOGIN PASSWORD 'in use'")
    document = {"roles": {name: {"password": "generated"} for name in ("old", "new")}}
    work, changed = converge(one, document, {})
    assert (changed, work.without_password) == (["roles.new"], {"new"})
    assert "passwords rotate --user old" in work.failures["roles.old.password"]
    connect(one, "postgres", "old", "in use").close()

    work, changed = converge(one, document, {"new": "secret"}, lacking=("pg2",))
    assert (changed, "pg2" in work.failures["roles.new.password"]) == ([], True)
    assert converge(one, document, {"new": "secret"})[1] == ["roles.new.password"]


def test_an_outdated_round_or_one_on_a_standby_changes_nothing(one):
    with pytest.raises(OutdatedError):
        converge(one, SHOP, is_current=lambda: False)
    one.stop()
    one.start(standby=True)
    assert "not an open primary" in converge(one, SHOP)[0].failures[EVERYTHING]
    assert one.value("SELECT to_regrole('readers')") is None


def test_pg_read_all_data_reads_the_credentials_that_the_warning_names(one):
    settled(one, {"roles": {"readers": {"member_of": ["pg_read_all_data"]}, "shop": {"password": "generated"}}})
    one.sql("CREATE FOREIGN DATA WRAPPER wrapper")
    one.sql("CREATE SERVER other FOREIGN DATA WRAPPER wrapper")
    one.sql("CREATE USER MAPPING FOR shop SERVER other OPTIONS (password 'clear')")
    one.sql("SET ROLE readers")
    assert one.value("SELECT current_user") == "readers"
    assert one.value("SELECT rolpassword FROM pg_authid WHERE rolname = 'shop'").startswith("SCRAM-SHA-256$")
    assert one.value("SELECT umoptions FROM pg_user_mapping") == "{password=clear}"


def test_a_role_gets_its_parameters_and_keeps_the_others(one):
    def in_force(*names):
        with psycopg.connect(host=str(one.root), port=one.port, user="postgres", autocommit=True) as connection:
            (config,) = connection.execute("SELECT rolconfig FROM pg_roles WHERE rolname = 'shop'").fetchone()
        return [dict(line.split("=", 1) for line in config).get(name) for name in names]

    parameters = {
        "Statement_Timeout": "30s",
        "search_path": '"$user", "A, b", public',
        "timezone": "Europe/Berlin",
        "jit": False,
        "app.note": "it's a \\; DROP ROLE shop",
    }
    settled(one, {"roles": {"shop": {"parameters": parameters}}})
    expected = ["30s", '"$user", "A, b", public', "Europe/Berlin", "off", parameters["app.note"]]
    assert in_force("statement_timeout", "search_path", "TimeZone", "jit", "app.note") == expected
    settled(one, {"roles": {"shop": {"parameters": {"statement_timeout": "default", "search_path": ""}}}})
    assert in_force("statement_timeout", "search_path", "jit") == [None, '""', "off"]
    work, _ = converge(one, {"roles": {"shop": {"parameters": {"work_mem": "much"}}}})
    assert "invalid value" in work.failures["roles.shop.parameters.work_mem"]
