"""A client never gets a plan, a type or a value that was made for another's settings, or for an older schema."""

import psycopg
import pytest

from appliance.node.routing.sessions import Sessions


@pytest.fixture(autouse=True)
def one_backend(rig):
    rig.follow(sessions=Sessions("report", has_module=True), connections=1)
    rig.administer(
        "GRANT ALL ON SCHEMA public TO app; CREATE SCHEMA a AUTHORIZATION app; CREATE SCHEMA b AUTHORIZATION app"
    )


def rows(client, statement, *parameters):
    return client.execute(statement, parameters or None, prepare=False).fetchall()


@pytest.mark.parametrize("setting", ["SET app.tenant = {}", "SELECT set_config('app.tenant', '{}', true)"])
def test_an_immutable_function_is_evaluated_for_each_clients_settings(rig, setting):
    rig.client().execute(
        "CREATE FUNCTION tenant() RETURNS int IMMUTABLE LANGUAGE plpgsql"
        " AS $$BEGIN RETURN current_setting('app.tenant'); END$$;"
        " CREATE TABLE invoices AS SELECT generate_series(1, 2) AS tenant;"
        " ALTER TABLE invoices ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;"
        " CREATE POLICY own ON invoices USING (tenant = tenant());"
        " CREATE DOMAIN own_id AS int CHECK (VALUE = tenant());"
        " CREATE FUNCTION first() RETURNS int LANGUAGE plpgsql AS 'BEGIN RETURN (SELECT tenant FROM invoices); END'"
    )
    clients = {1: rig.client(), 2: rig.client()}
    for tenant in (1, 2, 1, 2):
        with clients[tenant].transaction():
            clients[tenant].execute(setting.format(tenant))
            assert rows(clients[tenant], "SELECT tenant, first(), tenant::own_id FROM invoices") == [(tenant,) * 3]
        if setting.startswith("SET"):
            assert rows(clients[1], "SELECT tenant, first(), tenant::own_id FROM invoices") == [(1, 1, 1)]


def test_a_function_is_compiled_for_each_clients_schema_and_after_a_migration(rig):
    rig.client().execute(
        "CREATE TABLE a.places (zip int); CREATE TABLE b.places (zip text); SET search_path = a;"
        " CREATE FUNCTION public.kept(given text) RETURNS text LANGUAGE plpgsql AS $$DECLARE r places%ROWTYPE;"
        " z places.zip%TYPE := given; BEGIN r.zip := given; RETURN r.zip || ' ' || z; END$$"
    )
    one, other = (rig.client(options=f"-c search_path={schema}") for schema in "ab")
    for client, expected in [(other, "00501 00501"), (one, "501 501")] * 2:
        assert rows(client, "SELECT public.kept('00501')") == [(expected,)]
    rig.administer("ALTER TABLE a.places ALTER zip TYPE text")
    assert rows(rig.client(options="-c search_path=a"), "SELECT public.kept('00501')") == [("00501 00501",)]


def test_settings_that_no_plan_can_contain_keep_the_plans(rig):
    client = rig.client()
    # PostgreSQL reads the literal when it analyzes the statement. In two parts, the module does not find it.
    client.execute(
        "CREATE FUNCTION planned() RETURNS text LANGUAGE plpgsql AS $$BEGIN RETURN 'no'\n'w'::timestamp; END$$"
    )
    _, first = (rows(client, "SELECT planned()") for _ in range(2))  # the first follows a change of the schema
    client.execute("SET TRANSACTION ISOLATION LEVEL SERIALIZABLE; SET LOCAL lock_timeout = '1s'")
    client.execute("SET LOCAL app.tenant = 1")
    assert rows(client, "SELECT planned()") == first
    client.execute("SELECT set_config('TimeZone', 'Asia/Tokyo', true)")
    assert rows(client, "SELECT planned()") != first


@pytest.mark.parametrize("end", ["COMMIT", "ROLLBACK"])
@pytest.mark.parametrize(
    "change", ["SET LOCAL DateStyle = 'ISO, DMY'", "SELECT set_config('DateStyle', 'ISO, DMY', true)"]
)
def test_a_setting_of_one_transaction_reaches_its_own_functions_only(rig, change, end):
    rig.client().execute(
        "CREATE FUNCTION day() RETURNS int LANGUAGE plpgsql"
        " AS $$BEGIN RETURN extract(day FROM date '01/02/2020'); END$$"
    )
    one, other = rig.client(), rig.client()
    for _ in range(2):
        assert rows(other, "SELECT day()") == [(2,)]
        one.execute(f"BEGIN; {change}")
        assert rows(one, "SELECT day()") == [(1,)]
        one.execute(end)


def test_a_function_uses_a_new_table_that_hides_another_and_the_present_meaning_of_a_label(rig):
    rig.client().execute(
        "CREATE TYPE state AS ENUM ('active'); CREATE TABLE b.items AS SELECT 'b' AS name;"
        " CREATE FUNCTION item() RETURNS text LANGUAGE plpgsql"
        " AS $$BEGIN RETURN (SELECT name || ' ' || 'active'::state FROM items); END$$"
    )
    assert rows(rig.client(options="-c search_path=a,b,public"), "SELECT item()") == [("b active",)]
    rig.administer("SET ROLE app; CREATE TABLE a.items AS SELECT 'a' AS name")
    rig.administer("ALTER TYPE state RENAME VALUE 'active' TO 'legacy'; ALTER TYPE state ADD VALUE 'active'")
    assert rows(rig.client(options="-c search_path=a,b,public"), "SELECT item()") == [("a active",)]


@pytest.mark.parametrize("time", ["'now'", "$x$NOW$x$", "lower('[now,)'::tstzrange)"])
def test_a_new_client_never_gets_a_time_from_before_it_connected(rig, time):
    rig.client().execute(
        f"CREATE FUNCTION stamp() RETURNS timestamptz LANGUAGE plpgsql AS $$BEGIN RETURN {time}; END$$"
    )
    assert [rows(rig.client(), "SELECT stamp() = now()") for _ in range(2)] == [[(True,)]] * 2


def test_a_function_that_is_created_without_a_check_is_not_compiled(rig):
    create = (
        "CREATE FUNCTION later() RETURNS int SET check_function_bodies = off LANGUAGE plpgsql"
        " AS 'DECLARE r missing; BEGIN END'"
    )
    assert rig.client().execute(create).statusmessage == "CREATE FUNCTION"


def test_a_functions_set_clause_leaves_nothing_for_the_next_client(rig):
    rig.client().execute(
        "CREATE FUNCTION tenant() RETURNS text IMMUTABLE LANGUAGE sql AS $$SELECT current_setting('TimeZone')$$;"
        " CREATE FUNCTION zone() RETURNS text LANGUAGE plpgsql AS 'BEGIN RETURN (SELECT tenant()); END';"
        " CREATE FUNCTION in_tokyo() RETURNS text SET TimeZone = 'Asia/Tokyo' LANGUAGE sql AS 'SELECT zone()';"
        " CREATE TABLE places (zip text); CREATE TABLE a.places (zip int);"
        " CREATE FUNCTION zip() RETURNS text LANGUAGE plpgsql"
        " AS $$DECLARE z places.zip%TYPE := '00501'; BEGIN RETURN z; END$$;"
        " CREATE FUNCTION in_a() RETURNS text SET search_path = a LANGUAGE sql AS 'SELECT public.zip()'"
    )
    one, other = rig.client(), rig.client()
    ((zone,),) = rows(other, "SHOW TimeZone")
    for _ in range(2):
        assert [rows(one, "SELECT in_tokyo()"), rows(other, "SELECT zone()")] == [[("Asia/Tokyo",)], [(zone,)]]
    for _ in range(2):
        assert [rows(one, "SELECT in_a()"), rows(other, "SELECT zip()")] == [[("501",)], [("00501",)]]


def test_one_clients_misspelt_extension_setting_disconnects_no_client(rig):
    one, other, warnings = rig.client(), rig.client(), []
    one.add_notice_handler(lambda notice: warnings.append(notice.message_primary))
    one.execute("SET plpgsql.check_asserts = 'perhaps'; SET plpgsql.misspelt = 1; SET app.tenant = 1")
    other.execute("DO 'BEGIN END'")
    assert [rows(each, "SHOW app.tenant") for each in (one, other, one)] == [[("1",)], [("",)], [("1",)]]
    assert "its extension does not accept it" in warnings[0]


@pytest.mark.slow
@pytest.mark.parametrize("server", [17, 18], indirect=True)
def test_a_login_triggers_role_is_each_clients_initial_role(rig):
    rig.administer(
        "CREATE ROLE limited ROLE app; CREATE FUNCTION on_login() RETURNS event_trigger LANGUAGE plpgsql"
        " AS $$BEGIN IF session_user = 'app' THEN SET ROLE limited; END IF; END$$;"
        " CREATE EVENT TRIGGER on_login ON login EXECUTE FUNCTION on_login()"
    )
    for port in ("direct", "writes", "sessions"):
        rig.follow(connections=4)
        one, other = rig.client(port, options="-c work_mem=9MB"), rig.client(port)
        assert [rows(each, "SELECT current_user::text") for each in (one, other)] == [[("limited",)]] * 2, port
        one.execute("RESET ROLE")
        assert [rows(each, "SELECT current_user::text") for each in (other, one)] == [[("limited",)], [("app",)]], port


@pytest.mark.parametrize("port", ["writes", "sessions"])
def test_a_start_up_search_path_is_taken_as_written_or_refused(rig, port):
    rig.administer('CREATE SCHEMA "default" AUTHORIZATION app; CREATE SCHEMA "1a" AUTHORIZATION app')
    rig.follow(connections=8)
    for path in ("default", "DEFAULT", "default,a", "a--b", "1a", '"default"', "a;b", "on", "$user,a", "a/**/"):
        query = "SELECT current_schemas(false)::text"
        expected = rows(rig.client("direct", options=f"-c search_path={path}"), query)
        for _ in range(2):
            client = rig.client(port, options=f"-c search_path={path}")
            try:
                assert rows(client, query) == expected, path
            except psycopg.OperationalError:
                assert path != '"default"'
            client.close()
