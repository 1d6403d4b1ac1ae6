"""What the session module refuses, and how it fails."""

import time
from contextlib import suppress
from pathlib import Path

import psycopg
import pytest
from psycopg import errors

from appliance.node.routing.sessions import PIECES, Sessions
from tests.lab.host import wait_until


def value(client, statement, **options):
    return client.execute(statement, **options).fetchone()[0]


def test_state_that_cannot_move_is_refused_at_once_and_the_client_goes_on(rig):
    rig.administer("CREATE SEQUENCE counter; GRANT ALL ON counter TO app")
    client = rig.client()
    for statement in (
        "LISTEN news",
        "DO 'BEGIN PERFORM pg_advisory_lock(7); END'",
        "SELECT pg_try_advisory_lock(7)",
        "CREATE TEMPORARY TABLE kept (id int) ON COMMIT DELETE ROWS",
        "CREATE FUNCTION pg_temp.kept() RETURNS int LANGUAGE sql AS 'SELECT 1'",
        "DECLARE kept CURSOR WITH HOLD FOR SELECT 1",
        "PREPARE kept AS SELECT 1",
    ):
        with pytest.raises(errors.FeatureNotSupported, match="session port"):
            client.execute(statement)
    client.execute("CREATE TEMPORARY TABLE gone (id serial) ON COMMIT DROP; INSERT INTO gone DEFAULT VALUES")
    client.execute("CREATE TEMPORARY TABLE gone (); DROP TABLE gone; SELECT pg_advisory_xact_lock(7); UNLISTEN *")
    assert value(client, "SELECT nextval('counter') = lastval()")
    assert rig.server.value("SELECT count(*) FROM pg_locks WHERE locktype = 'advisory'") == "0"


def test_settings_beyond_the_limit_or_the_rights_of_the_client_are_refused(rig):
    rig.administer(
        "CREATE FUNCTION quiet() RETURNS text SECURITY DEFINER LANGUAGE sql"
        " AS $$SELECT set_config('session_replication_role', 'replica', false)$$"
    )
    client = rig.client()
    client.execute(f"SET app.large = '{'x' * 3000}'")
    with pytest.raises(errors.ProgramLimitExceeded, match="3072 bytes"):
        client.execute(f"SET app.more = '{'x' * 100}'")
    with pytest.raises(errors.FeatureNotSupported, match="rights of another role"):
        client.execute("SELECT quiet()")
    rig.reconnect()
    assert (
        value(client, "SELECT current_setting('session_replication_role') || length(current_setting('app.large'))")
        == "origin3000"
    )


def test_pieces_that_a_client_sets_grant_nothing_and_reach_no_other_client(rig):
    rig.administer("CREATE ROLE boss; CREATE ROLE deputy LOGIN PASSWORD 'secret' IN ROLE boss")
    rig.follow(verifiers=rig.verifiers(), connections=2)

    def pieces_after(statement):
        source = rig.client(user="deputy")
        source.execute(statement)
        return "".join(f"SET {name}='{source.info.parameter_status(name)}';" for name in PIECES)

    forger, other = rig.client(), rig.client()
    with pytest.raises(errors.InsufficientPrivilege):
        forger.execute(pieces_after("SET ROLE boss"))
    with pytest.raises(errors.InvalidParameterValue, match="damaged"):
        forger.execute("SET appliance.s0 = '00000000000'")
    with pytest.raises(errors.CantChangeRuntimeParam):
        forger.execute("SET appliance.pooler = 'report'")
    other.execute("SELECT 1")
    forger.execute(pieces_after("SET synchronous_commit = off"))
    assert [value(each, "SHOW synchronous_commit") for each in (other, forger)] == ["on", "off"]


def test_a_client_is_disconnected_if_its_role_is_withdrawn(rig):
    rig.administer("CREATE ROLE tenant ROLE app")
    client, other = rig.client(), rig.client()
    client.execute("SET ROLE tenant")
    rig.administer("REVOKE tenant FROM app")
    assert value(other, "SELECT current_user") == "app"
    with pytest.raises(psycopg.OperationalError):
        client.execute("SELECT current_user")
    assert value(other, "SELECT current_user") == "app"


def test_carried_values_stay_out_of_the_log_and_of_pg_stat_activity(rig):
    rig.administer("ALTER ROLE app SET log_statement = 'all'")
    client, other = rig.client(), rig.client()
    client.execute("SELECT set_config('app.key', %s, false)", ["planted" * 30])
    piece = client.info.parameter_status("appliance.s1")
    for each in (other, client, other, client):
        each.execute("SELECT 1")
    assert "SET appliance.s1='***" in rig.server.log()
    assert len(piece) > 100
    assert piece not in rig.server.log() + str(rig.server.sql("SELECT query FROM pg_stat_activity"))


def test_no_client_goes_on_without_its_state_on_a_server_without_the_module(rig):
    stateful = rig.client()
    stateful.execute("SET search_path = tenant")
    rig.restart(with_module=False)
    with pytest.raises(psycopg.OperationalError):
        stateful.execute("SHOW search_path")
    if rig.endpoint().version < (1, 26):  # it would accept a start-up parameter, and ignore it
        with pytest.raises(psycopg.OperationalError, match="unsupported startup parameter"):
            rig.client(options="-c search_path=tenant")


def test_a_router_that_has_not_heard_of_the_missing_module_serves_no_client(rig):
    rig.client().execute("SELECT 1")
    rig.restart(with_module=False, tell_router=False)
    with pytest.raises(psycopg.OperationalError):
        rig.client(connect_timeout=2).execute("SET synchronous_commit = off")


def test_a_port_pools_by_transaction_once_the_module_is_there(rig):
    rig.restart(with_module=False)
    old = rig.client()
    old.execute("SET app.tenant = 'old'")
    rig.restart()
    with pytest.raises(psycopg.OperationalError):
        old.execute("SHOW app.tenant")
    assert (rig.endpoint().not_pooled, rig.console().setting("pool_mode")) == ("", "transaction")


@pytest.mark.parametrize(
    ("pgbouncer", "with_module", "cause"),
    [("1.24", False, "without the session module"), ("installed", True, "older than 1.24")],
    indirect=["pgbouncer"],
)
def test_an_unprotected_port_gives_each_client_its_own_connection(rig, with_module, cause):
    rig.restart(with_module=with_module)
    clients = {tenant: rig.client() for tenant in "ab"}
    for tenant, client in clients.items():
        client.execute(f"SET app.tenant = '{tenant}'")
    assert [value(each, "SHOW app.tenant") for each in clients.values()] == ["a", "b"]
    assert cause in rig.endpoint().not_pooled


@pytest.mark.parametrize("pgbouncer", ["1.24", "installed"], indirect=True)
def test_with_shared_sessions_no_client_weakens_the_commits_of_another(rig):
    rig.follow(connections=1, sessions=Sessions("off"))
    job, other = rig.client(), rig.client()
    job.execute("SET synchronous_commit = off")
    assert value(other, "SHOW synchronous_commit") == "on"


def test_start_up_parameters_hold_on_both_ports_and_reset_returns_to_them(rig):
    for port in ("writes", "sessions", "writes", "sessions"):
        client = rig.client(port, options="-c search_path=staging -c lock_timeout=7s -c jit=off")
        for statement in ("SELECT 1", "RESET ALL", "SET search_path = other; RESET search_path", "DISCARD ALL"):
            client.execute(statement)
            assert [value(client, f"SHOW {name}") for name in ("search_path", "lock_timeout")] == ["staging", "7s"]
        assert value(rig.client(port), "SHOW lock_timeout") == "0"
        rig.follow(connections=8)


def test_a_reconnect_spares_the_clients_of_an_earlier_password(rig):
    old = rig.client()
    backend = value(old, "SELECT pg_backend_pid()")
    rig.administer("ALTER ROLE app PASSWORD 'new'; ALTER ROLE app SET work_mem = '9MB'")
    rig.follow(verifiers=rig.verifiers())
    rig.reconnect()
    assert value(old, "SELECT pg_backend_pid()") == backend
    new = rig.client(password="new")
    gone = f"SELECT FROM pg_stat_activity WHERE pid = {backend}"
    wait_until(lambda: not rig.server.sql(gone), 20, "the postponed reconnect follows")
    assert [value(each, "SHOW work_mem") for each in (old, new)] == ["9MB", "9MB"]


def test_a_client_of_an_earlier_password_is_disconnected_if_no_server_connection_can_open(rig):
    old, later = rig.client(), rig.client()
    rig.administer("ALTER ROLE app PASSWORD 'new'")
    rig.follow(verifiers=rig.verifiers())
    rig.restart()
    with pytest.raises(psycopg.OperationalError):
        old.execute("SELECT 1")
    assert not rig.endpoint().is_blocked
    assert [value(each, "SELECT 1") for each in (rig.client(password="new"), later)] == [1, 1]


@pytest.mark.parametrize("own", ["", "logfile = ../own.log", "logfile =", "logfile = /dev/null"])
def test_a_port_whose_logins_keep_failing_is_blocked_wherever_its_log_is(rig, own):
    def is_blocked():
        with pytest.raises(psycopg.OperationalError):
            rig.client()
        return rig.endpoint().is_blocked

    Path(rig.options.directory, "local.ini").write_text(own)
    rig.administer("ALTER ROLE app CONNECTION LIMIT 0")
    wait_until(is_blocked, 30, "it is reported")
    assert "too many connections" in rig.endpoint().refusal


def test_a_port_whose_authentication_gives_no_key_is_blocked(rig):
    def is_blocked():
        with suppress(psycopg.OperationalError):
            rig.client(connect_timeout=2)
        return rig.endpoint().is_blocked

    Path(rig.options.directory, "hba").write_text("host all all 127.0.0.1/32 trust\nlocal all all trust\n")
    Path(rig.options.directory, "local.ini").write_text("auth_type = hba\nauth_hba_file = ../hba\n")
    wait_until(is_blocked, 30, "it is reported")


def test_the_read_port_refuses_writes_on_the_primary(rig):
    rig.administer("CREATE TABLE notes (id serial); ALTER TABLE notes OWNER TO app")
    for statement in (
        "INSERT INTO notes DEFAULT VALUES",
        "SET default_transaction_read_only = off; COMMIT; INSERT INTO notes DEFAULT VALUES",
        "BEGIN READ WRITE; TRUNCATE notes; COMMIT",
        "RESET ALL; COMMIT; SELECT nextval('notes_id_seq')",
        "SELECT lo_create(0)",
        "NOTIFY news",
        "SELECT pg_notify('news', '')",
        "VACUUM notes",
    ):
        with pytest.raises(errors.ReadOnlySqlTransaction):
            rig.client("reads").execute(statement)
    assert value(rig.client("reads"), "SELECT count(*) FROM notes") == 0
    rig.client().execute("INSERT INTO notes DEFAULT VALUES")
    rig.restart(with_module=False)
    with pytest.raises(errors.ReadOnlySqlTransaction):
        rig.client("reads").execute("INSERT INTO notes DEFAULT VALUES")


def test_refused_logins_are_reported_until_one_succeeds(rig):
    with pytest.raises(psycopg.OperationalError):
        rig.client(dbname="mistyped")
    rig.reconnect()
    assert not rig.endpoint().refusal
    rig.administer("ALTER ROLE app CONNECTION LIMIT 0")
    with pytest.raises(psycopg.OperationalError):
        rig.client()
    wait_until(lambda: "too many connections" in rig.endpoint().refusal, 20, "it is reported")
    rig.administer("ALTER ROLE app CONNECTION LIMIT -1")
    time.sleep(0.1)  # server_login_retry
    rig.client().execute("SELECT 1")
    wait_until(lambda: not rig.endpoint().refusal, 20, "it has ended")


def test_a_changed_default_reaches_used_and_unused_clients_but_not_their_drivers_settings(rig):
    used, unused, explicit = rig.client(), rig.client(), rig.client(options="-c lock_timeout=1s")
    zone = value(used, "SHOW timezone")
    rig.administer("ALTER ROLE app SET lock_timeout = '9s'; ALTER ROLE app SET timezone = 'Asia/Tokyo'")
    rig.reconnect()
    clients = (rig.client(), used, unused, explicit)
    assert [value(each, "SHOW lock_timeout") for each in clients] == ["9s", "9s", "9s", "1s"]
    assert [value(each, "SHOW timezone") for each in clients] == ["Asia/Tokyo", zone, zone, zone]


def test_a_function_can_change_a_privileged_setting_and_set_it_back(rig):
    rig.administer(
        "CREATE FUNCTION quietly() RETURNS void SECURITY DEFINER LANGUAGE plpgsql"
        " AS 'BEGIN SET session_replication_role = replica; SET session_replication_role = origin; END'"
    )
    client = rig.client()
    client.execute("SELECT quietly()")
    rig.reconnect()
    assert value(client, "SHOW session_replication_role") == "origin"


def test_a_procedure_that_rolls_back_frees_its_plan_and_the_module_does_not_read_it(rig):
    # PostgreSQL keeps up to 100 freed memory contexts. The cursors free more, so that the plan's goes back to glibc.
    rig.administer(
        "CREATE PROCEDURE undo(cursors int) LANGUAGE plpgsql AS 'DECLARE rows refcursor; BEGIN"
        " FOR i IN 1..cursors LOOP rows := NULL; OPEN rows FOR SELECT 1; END LOOP; ROLLBACK; END'"
    )
    # With these, glibc unmaps each block that is freed, so a later read crashes the server.
    unmaps = "glibc.malloc.mmap_threshold=0:glibc.malloc.tcache_count=0:glibc.malloc.top_pad=0"
    rig.restart(variables={"GLIBC_TUNABLES": unmaps})
    client = rig.client()
    backend = value(client, "SELECT pg_backend_pid()")
    for prepare in (False, True):
        client.execute("CALL undo(%s)", [150], prepare=prepare)
    assert value(client, "SELECT pg_backend_pid()") == backend
