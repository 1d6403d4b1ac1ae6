"""A client with state that cannot move keeps its server connection, and a lost pin is an error."""

import socket
import threading
from contextlib import suppress
from pathlib import Path

import psycopg
import pytest

from appliance.node.routing.sessions import Sessions
from tests.lab.host import wait_until

LARGE = "x" * 4000
STATES = (
    # the reason, what makes the state, a query that is true only with it, and what ends it
    ("listen", "LISTEN news", "SELECT count(*) = 1 FROM pg_listening_channels()", "UNLISTEN news"),
    (
        "advisory_lock",
        "DO 'BEGIN PERFORM pg_advisory_lock(7); END'",
        "SELECT count(*) = 1 FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid()",
        "SELECT pg_advisory_unlock(7)",
    ),
    ("temporary_object", "CREATE TEMP TABLE kept ()", "SELECT to_regclass('kept') IS NOT NULL", "DROP TABLE kept"),
    (
        "temporary_object",
        "CREATE TABLE base (); CREATE TEMP VIEW kept AS TABLE base",
        "SELECT to_regclass('kept') IS NOT NULL",
        "DROP TABLE base CASCADE",
    ),
    (
        "held_cursor",
        "DECLARE kept CURSOR WITH HOLD FOR SELECT 1",
        "SELECT count(*) = 1 FROM pg_cursors WHERE name = 'kept'",
        "CLOSE kept",
    ),
    (
        "prepare",
        "PREPARE kept AS SELECT 1",
        "SELECT count(*) = 1 FROM pg_prepared_statements WHERE name = 'kept'",
        "DEALLOCATE kept",
    ),
    (
        "setting",
        f"SET app.large = '{LARGE}'",
        "SELECT coalesce(length(current_setting('app.large', true)), 0) = 4000",
        "RESET app.large",
    ),
    (
        "setting",
        "SELECT quiet()",
        "SELECT current_setting('session_replication_role') = 'replica'",
        "DISCARD ALL",
    ),
)


def value(client, statement):
    return client.execute(statement, prepare=False).fetchone()[0]


@pytest.fixture
def pinning(rig):
    rig.follow(sessions=Sessions("report", has_module=True), connections=2)
    rig.administer(
        "GRANT ALL ON SCHEMA public TO app; CREATE FUNCTION quiet() RETURNS text SECURITY DEFINER LANGUAGE sql"
        " AS $$SELECT set_config('session_replication_role', 'replica', false)$$"
    )


def test_a_client_keeps_its_server_connection_exactly_while_it_has_state(rig, pinning):
    one, other = rig.client(), rig.client()
    for reason, begin, exists, end in STATES:
        for ending in dict.fromkeys((end, "DISCARD ALL")):
            one.execute("DROP TABLE IF EXISTS base")
            one.execute(begin)
            assert rig.pins() == [reason], begin
            assert [value(each, exists) for each in (other, one, other, one)] == [False, True, False, True], begin
            one.execute(ending)
            assert rig.pins() == [], (begin, ending)
            assert [value(each, exists) for each in (other, one)] == [False, False], begin


def test_state_that_was_rolled_back_does_not_pin_but_a_lock_from_a_failed_transaction_does(rig, pinning):
    client = rig.client()
    client.execute("BEGIN; LISTEN news; CREATE TEMP TABLE gone (); DECLARE c CURSOR WITH HOLD FOR SELECT 1; ROLLBACK")
    assert rig.pins() == []
    with pytest.raises(psycopg.errors.DivisionByZero):
        client.execute("SELECT pg_advisory_lock(7); SELECT 1 / 0")
    assert rig.pins() == ["advisory_lock"]


def test_a_temporary_type_that_is_created_through_the_search_path_pins(rig, pinning):
    rig.follow(connections=1)
    client = rig.client()
    client.execute("CREATE TEMP TABLE gone () ON COMMIT DROP; SET search_path = pg_temp, public")
    client.execute("CREATE DOMAIN zip AS int")
    assert rig.pins() == ["temporary_object"]


def test_a_held_cursor_pins_without_warnings_also_after_a_failed_fetch(rig, pinning):
    client, notices = rig.client(), []
    client.add_notice_handler(lambda notice: notices.append(notice.message_primary))
    client.execute("DECLARE kept NO SCROLL CURSOR WITH HOLD FOR SELECT 1")
    client.execute("FETCH kept")
    with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState):
        client.execute("FETCH ABSOLUTE 1 FROM kept")
    assert rig.pins() == ["held_cursor"]
    client.execute("CLOSE kept")
    assert (rig.pins(), notices) == ([], [])


def test_a_listener_gets_its_notifications_while_others_use_the_pool(rig, pinning):
    listener, other = rig.client(), rig.client()
    listener.execute("LISTEN news")
    for number in range(3):
        other.execute(f"NOTIFY news, '{number}'")
        assert [each.payload for each in listener.notifies(timeout=20, stop_after=1)] == [str(number)]
    assert not list(other.notifies(timeout=0))


@pytest.mark.parametrize("mode", ["refuse", "report"])
def test_state_that_the_module_cannot_see_pins_until_the_client_leaves(rig, mode):
    rig.follow(sessions=Sessions(mode, has_module=True), connections=1)
    rig.administer("CREATE EXTENSION dblink; CREATE EXTENSION pg_trgm")
    harmless = rig.client()
    harmless.execute("SELECT similarity('a', 'b'), gen_random_uuid(), random(); DO 'BEGIN END'")
    assert rig.pins() == []
    for statement in (
        "SELECT setseed(0.5)",
        "SET seed = 0.5",
        "BEGIN; SET seed = 0.5; ROLLBACK",
        "SELECT dblink_get_connections()",
    ):
        client = rig.client()
        client.execute(statement)
        backend = value(client, "SELECT pg_backend_pid()")
        assert rig.pins() == ["hidden_state"], statement
        client.close()
        assert value(harmless, "SELECT pg_backend_pid()") != backend, statement


def test_the_server_connection_of_a_pinned_client_that_leaves_serves_no_other(rig, pinning):
    rig.follow(connections=1)
    other = rig.client()
    for _, begin, exists, _ in STATES:
        other.execute("DROP TABLE IF EXISTS base CASCADE")
        client = rig.client()
        client.execute(begin)
        client.close()
        assert value(other, exists) is False, begin
    wait_until(lambda: rig.server.value("SELECT count(*) FROM pg_locks WHERE locktype = 'advisory'") == "0", 20, "free")


def test_a_pin_holds_after_an_answer_of_any_length(rig, pinning):
    """The pin must reach PgBouncer in one read with ReadyForQuery, wherever its buffer ends."""
    pinned, other = rig.wire(), rig.wire()
    pinned.query("CREATE TEMP TABLE kept ()")
    for length in (*range(0, 1200, 7), *range(3900, 4200), *range(8000, 8300), 70000):
        assert pinned.query(f"SELECT repeat('x', {length})").error is None, length
        assert other.query("SELECT to_regclass('kept') IS NULL").values == ["t"], length
    assert pinned.query("TABLE kept").error is None


class PinBreaker:
    """A relay between PgBouncer and PostgreSQL that drops the message after ReadyForQuery."""

    def __init__(self, port):
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.address = f"127.0.0.1:{self._listener.getsockname()[1]}"
        threading.Thread(target=self._accept, args=(port,), daemon=True).start()

    def close(self):
        self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()

    def _accept(self, port):
        with suppress(OSError):
            while True:
                pooler = self._listener.accept()[0]
                threading.Thread(target=self._serve, args=(pooler, port), daemon=True).start()

    def _serve(self, pooler, port):
        with suppress(OSError), pooler, socket.create_connection(("127.0.0.1", port)) as server:
            threading.Thread(target=self._pass_on, args=(pooler, server), daemon=True).start()
            with server.makefile("rb") as answers:
                while header := answers.read(5):
                    body = answers.read(int.from_bytes(header[1:], "big") - 4)
                    if not body.startswith(b"appliance.pinned\0") and b"while it listens" not in body:
                        pooler.sendall(header + body)
            pooler.shutdown(socket.SHUT_RDWR)

    @staticmethod
    def _pass_on(pooler, server):
        with suppress(OSError):
            while data := pooler.recv(65536):
                server.sendall(data)
            server.shutdown(socket.SHUT_RDWR)


@pytest.fixture
def broken_pins(rig, pinning):
    relay = PinBreaker(rig.server.port)
    (Path(rig.options.directory) / "local.ini").write_text("server_tls_sslmode = disable\n")
    rig.follow(server=relay.address)
    yield
    relay.close()


def answer_or_error(client, statement):
    try:
        return value(client, statement)
    except psycopg.OperationalError:
        return "disconnected"


def test_with_a_broken_pin_another_client_is_disconnected_instead_of_getting_the_state(rig, broken_pins):
    rig.follow(connections=1)
    for _, begin, exists, _ in STATES:
        rig.administer("DROP TABLE IF EXISTS base CASCADE")
        one, used, unused = rig.client(), rig.client(), rig.client()
        used.execute("SELECT 1")
        one.execute(begin)
        assert [answer_or_error(each, exists) for each in (used, one)] == ["disconnected"] * 2, begin
        rig.administer("DROP TABLE IF EXISTS base CASCADE")
        rig.client().execute(begin)
        assert answer_or_error(unused, exists) == "disconnected", begin
    assert "the pooler has separated a pinned client from its server connection" in rig.server.log()


def test_with_a_broken_pin_the_client_is_disconnected_instead_of_going_on_without_its_state(rig, broken_pins):
    client = rig.client()
    client.execute("SELECT pg_advisory_lock(7)")
    rig.reconnect()
    assert answer_or_error(client, "SELECT 1") == "disconnected"
