"""A client never gets a plan, a type or a value that was made for another's settings, or for an older schema."""

import struct

import psycopg
import pytest
from psycopg import errors

from appliance.node.routing.sessions import Sessions
from tests.harness.wire import BINARY, bind, describe_portal, describe_statement, execute, parse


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
    never_run = parse("INSERT INTO places VALUES ($1)", "s")
    rig.wire(options="-c search_path=a").ask(never_run)
    answer = rig.wire(options="-c search_path=b").ask(never_run, bind("SW1", statement="s"), execute())
    assert "prepared the statement for other tables" in answer.error["H"]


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


def read_binary(client, name):
    answer = client.ask(bind(statement=name, results=BINARY), execute())
    return answer.sqlstate or answer.rows[0][0]


def prepare_sums(client, name):
    client.ask(parse("SELECT amount FROM sums", name), describe_statement(name))


@pytest.mark.parametrize(
    "replace", [replace_nothing, lambda rig: rig.reconnect(), lambda rig: rig.restart()], ids=["kept", "new", "restart"]
)
def test_a_client_that_knows_the_old_columns_gets_an_error_and_a_later_one_the_new_columns(rig, replace):
    rig.client().execute("CREATE TABLE sums AS SELECT 42::float8 AS amount")
    prepare_sums(old := rig.wire(), "s")
    assert read_binary(old, "s") == struct.pack("!d", 42)
    rig.administer("ALTER TABLE sums ALTER amount TYPE bigint")
    rig.administer("VACUUM FREEZE")
    replace(rig)
    prepare_sums(new := rig.wire(), "s")
    assert [read_binary(each, "s") for each in (new, old, new)] == [
        struct.pack("!q", 42),
        "0A000",
        struct.pack("!q", 42),
    ]


@pytest.mark.parametrize("has_failed", [False, True])
@pytest.mark.parametrize("old_type", ["float8", "int"])
def test_a_client_that_has_prepared_both_shapes_is_disconnected(rig, old_type, has_failed):
    """PgBouncer does not say which of its two statements the client runs."""
    rig.client().execute(f"CREATE TABLE sums AS SELECT 42::{old_type} AS amount")
    prepare_sums(client := rig.wire(), "old")
    rig.administer("ALTER TABLE sums ALTER amount TYPE bigint")
    if has_failed:
        assert [read_binary(client, "old"), read_binary(client, "old")] == ["0A000"] * 2
    prepare_sums(client, "new")
    assert (read_binary(client, "old"), client.is_closed) == ("0A000", True)


@pytest.mark.parametrize("binary", [False, True])
def test_a_shared_statement_recovers_from_a_dropped_parameter_type(rig, binary):
    client = rig.wire()

    def run(name):
        value = b"fine" if binary else "fine"
        return client.ask(parse("SELECT $1::mood", name), bind(value, statement=name), describe_portal(), execute())

    rig.administer("CREATE TYPE mood AS ENUM ('fine')")
    assert run("before").values == ["fine"]
    rig.administer("DROP TYPE mood; CREATE TYPE mood AS ENUM ('fine')")
    codes = [run(f"after{number}").sqlstate for number in range(3)]
    assert codes == ["0A000", "0A000" if binary else None, None]


def test_a_function_that_is_created_without_a_check_is_not_compiled(rig):
    create = (
        "CREATE FUNCTION later() RETURNS int SET check_function_bodies = off LANGUAGE plpgsql"
        " AS 'DECLARE r missing; BEGIN END'"
    )
    assert rig.client().execute(create).statusmessage == "CREATE FUNCTION"


def test_timeouts_and_the_isolation_level_keep_the_plans(rig):
    client = rig.client()
    client.execute(
        "CREATE FUNCTION planned() RETURNS float8 IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN random(); END'"
    )
    first = rows(client, "SELECT planned()")
    client.execute("SET TRANSACTION ISOLATION LEVEL SERIALIZABLE; SET LOCAL lock_timeout = '1s'")
    assert rows(client, "SELECT planned()") == first
    client.execute("SET LOCAL app.tenant = 1; SELECT 1")
    assert rows(client, "SELECT planned()") != first


@pytest.mark.parametrize("migration", ["ADD note text", "ADD note text, ADD more int"])
def test_a_client_can_prepare_again_after_a_change_that_it_could_not_misread(rig, migration):
    rig.client().execute("CREATE TABLE sums AS SELECT 42 AS amount, 1 AS id")
    client = rig.wire()
    text = "SELECT * FROM sums WHERE amount = $1"
    client.ask(parse(text, "s"), describe_statement("s"))
    rig.administer(f"ALTER TABLE sums {migration}")
    assert client.ask(bind("42", statement="s"), execute()).sqlstate == "0A000"
    client.ask(parse(text, "again"), describe_statement("again"))
    assert client.ask(bind("42", statement="again"), execute()).values == ["42"]


def test_a_client_with_many_statements_on_new_tables_is_not_pinned(rig):
    client = rig.wire()
    client.ask(parse("SELECT 1", "first"), describe_statement("first"))
    client.query("CREATE TABLE notes AS SELECT 1 AS id")
    for name in (f"s{number}" for number in range(200)):
        client.ask(parse(f"SELECT id AS {name} FROM notes WHERE id = $1", name), describe_statement(name))
        assert client.ask(bind("1", statement=name), execute()).values == ["1"]
    assert client.ask(parse("INSERT INTO notes VALUES ($1)", "w"), bind("2", statement="w"), execute()).error is None
    assert client.query(f"SET app.large = '{'x' * 1400}'").error is None
    assert rig.pins() == []
    rig.restart()
    assert client.ask(bind("1", statement="s0"), execute()).values == ["1"]
    assert client.ask(bind("1", statement="s199"), execute()).sqlstate == "0A000"
    assert client.is_closed, "it has had no room for the proof"


def test_thousands_of_statements_keep_their_histories_for_a_client_with_several_search_paths(rig):
    client = rig.wire()
    names = [f"s{number}" for number in range(3000)]
    for name in names:
        client.ask(parse(f"SELECT 1 AS {name}", name), describe_statement(name))
    client.query("SET search_path = a")
    assert {client.ask(bind(statement=name), execute()).sqlstate for name in names} == {None}


def test_a_new_server_knows_what_could_have_changed_a_statement(rig):
    rig.client().execute(
        "CREATE TABLE a.sums AS SELECT 42::float8 AS amount; CREATE TABLE b.sums AS SELECT 42::bigint AS amount;"
        " CREATE DOMAIN money2 AS float8; CREATE FUNCTION answer() RETURNS int LANGUAGE sql AS 'SELECT 42'"
    )
    moved, retyped, granted = (rig.wire(options="-c search_path=a,public") for _ in range(3))
    texts = {moved: "TABLE sums", retyped: "SELECT 42::money2", granted: "SELECT answer(), * FROM a.sums"}
    for client, text in texts.items():
        client.ask(parse(text, "s"), describe_statement("s"))
    rig.administer(
        "DROP DOMAIN money2; CREATE DOMAIN money2 AS bigint; GRANT USAGE ON SCHEMA a TO pg_monitor;"
        " GRANT EXECUTE ON FUNCTION answer TO pg_monitor"
    )
    assert granted.ask(bind(statement="s"), execute()).values == ["42"]
    rig.restart()
    moved.query("SET search_path = b")
    assert [client.ask(bind(statement="s"), execute()).sqlstate for client in texts] == ["0A000", "0A000", None]


@pytest.mark.parametrize("definition", ["TYPE {}.state AS ENUM ('new', 'paid')", "DOMAIN {}.state AS varchar"])
def test_tenants_with_types_of_their_own_share_a_statement(rig, definition):
    for schema in "ab":
        rig.client().execute(f"CREATE {definition.format(schema)}; CREATE TABLE {schema}.orders (s {schema}.state)")
    clients = [rig.wire(options=f"-c search_path={schema}") for schema in "ab"]
    for client in clients:
        client.ask(parse("INSERT INTO orders VALUES ($1) RETURNING s", "s"), describe_statement("s"))
    for client in clients * 3:
        assert client.ask(bind("paid", statement="s"), execute()).values == ["paid"]
    assert rig.server.value("SELECT count(*) FROM a.orders WHERE s = 'paid'") == "3"


def test_a_new_client_gets_the_present_meaning_of_a_label(rig):
    rig.client().execute("CREATE TYPE state AS ENUM ('active'); CREATE TABLE users (s state)")
    insert = "INSERT INTO users VALUES ('active') RETURNING s::text"
    rows(rig.client(), insert)
    rig.administer("ALTER TYPE state RENAME VALUE 'active' TO 'legacy'; ALTER TYPE state ADD VALUE 'active'")
    assert rows(rig.client(), insert) == [("active",)]


def test_a_new_client_never_gets_a_time_from_before_it_connected(rig):
    rig.client().execute("CREATE FUNCTION stamp() RETURNS timestamptz LANGUAGE plpgsql AS $$BEGIN RETURN 'now'; END$$")
    for time in ("'now'::timestamptz", "$$NOW$$::timestamptz", "lower('[now,)'::tstzrange)", "stamp()"):
        rig.wire().ask(parse(f"SELECT {time} = now()", "only parsed"))
        assert [rows(rig.client(), f"SELECT {time} = now()") for _ in range(2)] == [[(True,)]] * 2, time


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


@pytest.mark.parametrize("replace", [replace_nothing, lambda rig: rig.reconnect()], ids=["kept", "new"])
def test_a_binary_value_of_a_parameters_old_type_is_never_stored_as_the_new_one(rig, replace):
    rig.client().execute("CREATE TABLE sums (amount float8)")
    client = rig.wire()
    client.ask(parse("INSERT INTO sums VALUES ($1)", "s"), describe_statement("s"))
    rig.administer("ALTER TABLE sums ALTER amount TYPE bigint")
    replace(rig)
    while not client.is_closed:
        assert client.ask(bind(struct.pack("!d", 42), statement="s"), execute()).sqlstate == "0A000"
    assert rig.server.value("SELECT count(*) FROM public.sums") == "0"


def test_a_drop_that_uncovers_another_function_is_a_change_too(rig):
    for argument, result in (("int", "float8"), ("bigint", "bigint")):
        rig.administer(f"CREATE FUNCTION total({argument}) RETURNS {result} LANGUAGE sql AS 'SELECT 42'")
    client = rig.wire()
    client.ask(parse("SELECT total(1)", "s"), describe_statement("s"))
    rig.administer("DROP FUNCTION total(int)")
    rig.reconnect()
    assert read_binary(client, "s") == "0A000"
    client.ask(parse("SELECT total(1)", "again"), describe_statement("again"))
    assert read_binary(client, "s") == "0A000"


def test_an_open_transaction_and_other_migrations_disconnect_no_later_client(rig):
    rig.client().execute("CREATE TABLE sums AS SELECT 42::float8 AS amount")
    prepare_sums(rig.wire(), "s")
    rig.client("direct").execute("BEGIN; SELECT pg_current_xact_id()")
    rig.administer("ALTER TABLE sums ALTER amount TYPE bigint")
    for client in (rig.wire(), rig.wire()):
        client.ask(parse("SELECT 1", "first"), describe_statement("first"))
        rig.administer("CREATE TABLE other (); DROP TABLE other")
        prepare_sums(client, "s")
        assert read_binary(client, "s") == struct.pack("!q", 42)


def test_a_migration_whose_transaction_began_before_the_client_counts(rig):
    migrating = rig.client("direct")
    migrating.execute("CREATE TABLE sums AS SELECT 42::float8 AS amount")
    migrating.execute("BEGIN; SELECT pg_current_xact_id()")
    prepare_sums(client := rig.wire(), "old")
    migrating.execute("ALTER TABLE sums ALTER amount TYPE bigint; COMMIT")
    prepare_sums(client, "new")
    assert read_binary(client, "old") == "0A000"


def test_a_widened_parameter_does_not_hide_a_retyped_one(rig):
    rig.client().execute("CREATE TABLE sums (id int, amount float8)")
    client = rig.wire()
    client.ask(parse("INSERT INTO sums VALUES ($1, $2)", "s"), describe_statement("s"))
    rig.administer("ALTER TABLE sums ALTER id TYPE bigint, ALTER amount TYPE bigint")
    rig.reconnect()
    assert client.ask(bind(None, struct.pack("!d", 42), statement="s"), execute()).sqlstate == "0A000"


def test_a_client_can_prepare_again_after_an_integer_parameter_was_widened(rig):
    rig.client().execute("CREATE TABLE sums (id int)")
    client, insert = rig.wire(), "INSERT INTO sums VALUES ($1)"
    client.ask(parse(insert, "old"), describe_statement("old"))
    rig.administer("ALTER TABLE sums ALTER id TYPE bigint")
    rig.reconnect()
    assert client.ask(bind(struct.pack("!i", 1), statement="old"), execute()).sqlstate == "0A000"
    client.ask(parse(insert, "new"), describe_statement("new"))
    assert client.ask(bind(struct.pack("!q", 1), statement="new"), execute()).error is None


def test_the_domain_of_another_tenant_rounds_no_value(rig):
    for schema, scale in (("a", 0), ("b", 2)):
        rig.client().execute(
            f"CREATE DOMAIN {schema}.amount AS numeric(12, {scale}); CREATE TABLE {schema}.sums (v {schema}.amount)"
        )
    clients = [rig.client(options=f"-c search_path={schema}") for schema in "aba"]
    stored = [with_retry(client, "INSERT INTO sums VALUES (%s) RETURNING v::text", "1.49") for client in clients]
    assert stored == [[("1",)], [("1.49",)], [("1",)]]


def test_clients_that_connect_after_each_of_many_migrations_get_no_error(rig):
    rig.client().execute("CREATE TABLE notes AS SELECT 1 AS id")
    for migration in range(6):
        client = rig.wire()
        client.ask(parse("SELECT 1", "first"), describe_statement("first"))
        for name in (f"s{number}" for number in range(150)):
            client.ask(parse(f"SELECT * FROM notes {name} WHERE id = $1", name), describe_statement(name))
            assert client.ask(bind("1", statement=name), execute()).values == ["1"], (migration, name)
        rig.administer(f"ALTER TABLE notes ADD c{migration} int")


def test_a_client_with_two_search_paths_keeps_its_statements_on_a_new_server(rig):
    client = rig.wire(options="-c search_path=a")
    client.ask(parse("SELECT 1", "one"), describe_statement("one"))
    client.query("SET search_path = b")
    client.ask(parse("SELECT 2", "two"), describe_statement("two"))
    client.query("SET search_path = a")
    rig.restart()
    assert [client.ask(bind(statement=name), execute()).values for name in ("one", "two")] == [["1"], ["2"]]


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
