"""A named statement belongs to its client, as on a direct connection."""

import struct
from pathlib import Path

import psycopg
import pytest

from appliance.node.routing.sessions import Sessions
from tests.harness.wire import BINARY, bind, close_statement, describe_statement, execute, parse
from tests.lab.host import wait_until


@pytest.fixture(autouse=True)
def pinning(rig):
    rig.follow(sessions=Sessions("report", has_module=True))
    rig.administer("GRANT ALL ON SCHEMA public TO app")


def test_a_statement_pins_until_it_is_closed_and_no_other_client_has_it(rig):
    one, other = rig.wire(), rig.wire()
    for close in (lambda: one.ask(close_statement("s")), lambda: one.query("DEALLOCATE s")):
        one.ask(parse("SELECT 1", "s"))
        assert rig.pins() == ["prepare"]
        assert other.ask(bind(statement="s"), execute()).error is not None
        assert close().error is None
        assert rig.pins() == []
    assert one.query("DEALLOCATE s").sqlstate == "26000"


@pytest.mark.parametrize("change", ["ADD note text", "ALTER amount TYPE bigint", "ALTER amount SET NOT NULL"])
def test_a_migration_has_the_results_of_a_direct_connection(rig, change):
    def outcomes(port):
        rig.administer("SET ROLE app; DROP TABLE IF EXISTS sums; CREATE TABLE sums AS SELECT 42::float8 AS amount")
        client = rig.wire(port)
        for name, text in (("read", "TABLE sums"), ("write", "INSERT INTO sums VALUES ($1)")):
            client.ask(parse(text, name), describe_statement(name))
        rig.administer(f"ALTER TABLE sums {change}")
        answers = [
            client.ask(bind(struct.pack("!d", 42), statement="write"), execute()),
            client.ask(bind(statement="read", results=BINARY), execute()),
            client.ask(parse("TABLE sums", "again"), bind(statement="again", results=BINARY), execute()),
        ]
        return [answer.sqlstate or answer.rows for answer in answers]

    assert outcomes("writes") == outcomes("direct")


def test_a_change_of_a_setting_leaves_a_statements_literals_alone(rig):
    client = rig.wire()
    client.ask(parse("SELECT extract(epoch FROM '2020-01-01'::timestamptz)", "s"))
    before = client.ask(bind(statement="s"), execute()).values
    client.query("SET TimeZone = 'Asia/Tokyo'")
    assert client.ask(bind(statement="s"), execute()).values == before


def test_an_operator_can_let_pgbouncer_share_statements(rig):
    rig.administer(
        "CREATE FUNCTION tenant() RETURNS text IMMUTABLE LANGUAGE sql AS $$SELECT current_setting('app.tenant')$$"
    )
    earlier = rig.client()
    earlier.execute("SELECT 1", prepare=True)
    Path(rig.options.directory, "local.ini").write_text("max_prepared_statements = 50\n")
    rig.follow(connections=1)
    wait_until(lambda: rig.console().setting("max_prepared_statements") == "50", 30, "it is in force")
    with pytest.raises(psycopg.OperationalError):
        earlier.execute("SELECT 1", prepare=True)
    clients = {tenant: rig.client() for tenant in "ab"}
    for tenant, client in clients.items():
        client.execute(f"SET app.tenant = {tenant}")
    for tenant in "abab":
        assert clients[tenant].execute("SELECT tenant()", prepare=True).fetchone() == (tenant,)
    assert rig.pins() == []


def test_statements_that_a_pooler_shares_unasked_pin_their_clients(rig):
    """A router of 0.6.0 shares them."""
    rig.endpoint()
    rig.endpoint()._lock.acquire()
    try:
        rig.console().run("SET max_prepared_statements = 200")
        client = rig.client()
        client.execute("SELECT 1", prepare=True)
        assert client.execute("SELECT name FROM pg_prepared_statements").fetchone()[0].startswith("PGBOUNCER_")
        assert rig.pins() == ["prepare"]
    finally:
        rig.endpoint()._lock.release()
