"""What a client sees when the module closes its connection for a planned stop."""

from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest

from appliance.node.routing.sessions import Sessions
from tests.harness.wire import SYNC, bind, execute, parse
from tests.lab.host import wait_until

pytestmark = pytest.mark.parametrize("port", ["sessions", "writes"])
PIN = "SELECT pg_advisory_lock_shared(1)"


@pytest.fixture(autouse=True)
def pinning(rig):
    rig.follow(sessions=Sessions("report", has_module=True), connections=6)


def wait_for_no_clients(rig):
    wait_until(lambda: not rig.server.sql("SELECT FROM pg_locks WHERE locktype = 'advisory'"), 20, "they are closed")


def test_a_client_gets_one_error_as_on_a_direct_connection(rig, port):
    client, wire = rig.client(port), rig.wire(port)
    client.execute(PIN)
    wire.query(PIN)
    rig.administer("SET appliance.drain = 60000")
    wait_for_no_clients(rig)
    assert wire.read().kinds.count("E") == 1
    with pytest.raises(psycopg.errors.AdminShutdown), client.transaction():
        pass


def test_a_client_that_sends_without_waiting_gets_the_answer_of_each_commit(rig, port):
    rig.administer("CREATE TABLE notes (body text); GRANT ALL ON notes TO app")
    count = "SELECT count(*) FROM public.notes"
    for length in (10, 3000) * 6:
        rig.administer("SET appliance.drain = 0")
        rig.administer("TRUNCATE notes")
        client = rig.wire(port)
        client.query(PIN)
        insert = (parse("INSERT INTO notes VALUES ($1) RETURNING body"), bind("x" * length), execute(), SYNC)
        with ThreadPoolExecutor() as threads:
            threads.submit(client.send, *insert * 20000)
            reading = threads.submit(client.read, times=20000)
            wait_until(lambda: rig.server.value(count) != "0", 20, "it commits")
            rig.administer("SET appliance.drain = 60000")
            answer = reading.result()
        assert (answer.kinds.count("Z"), answer.sqlstate) == (int(rig.server.value(count)), "57P01")
