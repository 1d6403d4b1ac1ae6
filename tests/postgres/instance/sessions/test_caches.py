"""A client never gets a plan, a type or a value that was made for another's settings, or for an older schema."""

import struct

import psycopg
import pytest
from psycopg import errors

from appliance.node.routing.sessions import Sessions
from tests.harness.wire import BINARY, bind, describe_statement, execute, parse


@pytest.fixture(autouse=True)
def one_backend(rig):
    rig.follow(sessions=Sessions("report", has_module=True), connections=1)
    rig.administer(
        "GRANT ALL ON SCHEMA public TO app; CREATE SCHEMA a AUTHORIZATION app; CREATE SCHEMA b AUTHORIZATION app"
    )


def rows(client, statement, *parameters):
    return client.execute(statement, parameters or None, prepare=True).fetchall()


def with_retry(client, statement, *parameters):
    """Drivers and applications prepare again after this error. A client must never get a changed value instead."""
    try:
        return rows(client, statement, *parameters)
    except errors.FeatureNotSupported:
        return rows(client, statement, *parameters)


def test_a_parameter_has_the_type_of_each_clients_temporary_table(rig):
    def insert(column_type, zip_code):
        client = rig.client()
        client.execute(f"BEGIN; CREATE TEMP TABLE staging (zip {column_type}) ON COMMIT DROP")
        try:
            return rows(client, "INSERT INTO staging VALUES (%s) RETURNING zip::text", zip_code)
        except errors.FeatureNotSupported:
            return "error"
        finally:
            client.rollback()

    assert insert("int", "1") == [("1",)]
    assert insert("text", "00501") in ("error", [("00501",)])
    assert insert("text", "00501") == [("00501",)]


def test_a_failed_first_execution_leaves_no_types_behind(rig):
    rig.client().execute("CREATE TABLE a.places (zip int); CREATE TABLE b.places (zip text)")
    one, other = (rig.client(options=f"-c search_path={schema}") for schema in "ab")
    insert = "INSERT INTO places VALUES (%s) RETURNING zip::text"
    with pytest.raises(errors.InvalidTextRepresentation):
        rows(one, insert, "no number")
    assert with_retry(other, insert, "00501") == [("00501",)]
    assert rig.server.value("TABLE b.places") == "00501"


def test_a_value_that_the_types_of_another_client_cannot_read_gets_a_hint(rig):
    rig.client().execute("CREATE TABLE a.places (zip int); CREATE TABLE b.places (zip text)")
    one, other = (rig.client(options=f"-c search_path={schema}") for schema in "ab")
    insert = "INSERT INTO places VALUES (%s) RETURNING zip::text"
    rows(one, insert, "1")
    with pytest.raises(errors.InvalidTextRepresentation) as own_mistake:
        rows(one, insert, "no number")
    assert own_mistake.value.diag.message_hint is None
    with pytest.raises(errors.InvalidTextRepresentation, match="prepared the statement for other tables"):
        rows(other, insert, "SW1")


def test_a_client_that_describes_a_statement_gets_its_own_types_without_an_error(rig):
    rig.client().execute("CREATE TABLE a.places (zip int); CREATE TABLE b.places (zip text)")
    clients = [rig.wire(options=f"-c search_path={schema}") for schema in "ab"]
    for client, expected in zip(clients, ("501", "00501"), strict=True):
        client.ask(parse("INSERT INTO places VALUES ($1) RETURNING zip", "s"), describe_statement("s"))
        assert client.ask(bind("00501", statement="s"), execute()).values == [expected]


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


def test_a_new_table_that_hides_another_is_used_at_once(rig):
    rig.client().execute("CREATE TABLE b.items AS SELECT 'b' AS name")
    assert rows(rig.client(options="-c search_path=a,b"), "TABLE items") == [("b",)]
    rig.administer("SET ROLE app; CREATE TABLE a.items AS SELECT 'a' AS name")
    assert rows(rig.client(options="-c search_path=a,b"), "TABLE items") == [("a",)]


def replace_nothing(rig):
    pass


@pytest.mark.parametrize(
    "replace", [replace_nothing, lambda rig: rig.reconnect(), lambda rig: rig.restart()], ids=["kept", "new", "restart"]
)
def test_a_client_that_knows_the_old_columns_gets_an_error_and_a_later_one_the_new_columns(rig, replace):
    def prepared(name):
        client.ask(parse("SELECT amount FROM sums", name), describe_statement(name))

    def read(name):
        answer = client.ask(bind(statement=name, results=BINARY), execute())
        return answer.sqlstate or answer.rows[0][0]

    rig.client().execute("CREATE TABLE sums AS SELECT 42::float8 AS amount")
    client = old = rig.wire()
    prepared("s")
    assert read("s") == struct.pack("!d", 42)
    rig.administer("ALTER TABLE sums ALTER amount TYPE bigint")
    replace(rig)
    client = rig.wire()
    prepared("s")
    assert read("s") == struct.pack("!q", 42)
    client = old
    assert [read("s"), read("s")] == ["0A000"] * 2
    prepared("again")
    assert read("again") == struct.pack("!q", 42)


@pytest.mark.parametrize("replace", [replace_nothing, lambda rig: rig.reconnect()], ids=["kept", "new"])
def test_a_binary_value_of_a_parameters_old_type_is_never_stored_as_the_new_one(rig, replace):
    rig.client().execute("CREATE TABLE sums (amount float8)")
    client = rig.wire()
    client.ask(parse("INSERT INTO sums VALUES ($1)", "s"), describe_statement("s"))
    rig.administer("ALTER TABLE sums ALTER amount TYPE bigint")
    replace(rig)
    for _ in range(2):
        assert client.ask(bind(struct.pack("!d", 42), statement="s"), execute()).sqlstate == "0A000"
    assert rig.server.value("SELECT count(*) FROM public.sums") == "0"


def test_a_migration_that_leaves_a_statements_columns_alone_causes_no_error(rig):
    rig.client().execute("CREATE TABLE sums AS SELECT 1 AS id, 42 AS amount")
    client = rig.wire()
    client.ask(parse("SELECT amount FROM sums WHERE id = $1", "s"), describe_statement("s"))
    for migration in ("ALTER TABLE sums ADD note text", "CREATE INDEX ON sums (id)", "VACUUM FULL sums"):
        rig.administer(migration)
        rig.reconnect()
        assert client.ask(bind("1", statement="s"), execute()).values == ["42"], migration


def test_prepared_utility_statements_work_as_on_a_direct_connection(rig):
    for client in (rig.client(), rig.client()):
        for statement in (
            "CREATE MATERIALIZED VIEW kept AS SELECT 1 AS id",
            "REFRESH MATERIALIZED VIEW kept",
            "CREATE TABLE copied AS TABLE kept",
            "EXPLAIN TABLE copied",
            "DROP TABLE copied",
            "DROP MATERIALIZED VIEW kept",
        ):
            assert client.execute(statement, prepare=True).statusmessage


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
