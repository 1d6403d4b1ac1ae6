"""A pooled client is disconnected if a change of the server may have taken something from it, and only then."""

from dataclasses import replace

import psycopg
import pytest

from appliance.node.routing.sessions import Sessions

SCHEMA = """
GRANT ALL ON SCHEMA public TO app; SET ROLE app;
CREATE TABLE logged (id int); CREATE TABLE converted (id int); CREATE UNLOGGED TABLE staging (id int);
CREATE TABLE parted (id int) PARTITION BY LIST (id); CREATE UNLOGGED TABLE part PARTITION OF parted DEFAULT;
CREATE FUNCTION fill() RETURNS void LANGUAGE sql AS 'INSERT INTO staging VALUES (1)'
"""
LOSING = (
    "INSERT INTO staging VALUES (1)",
    "INSERT INTO parted VALUES (1)",
    "WITH moved AS (INSERT INTO parted VALUES (1)) SELECT",
    "SELECT fill()",
    "TABLE staging",
    "EXPLAIN ANALYZE CREATE UNLOGGED TABLE explained AS SELECT 1",
    "COPY staging FROM STDIN",
    "COPY parted FROM STDIN",
    "CREATE UNLOGGED TABLE copied AS SELECT 1",
    "SELECT 1 INTO UNLOGGED selected",
    "ALTER TABLE converted SET UNLOGGED",
    "SET LOCAL synchronous_commit = off; INSERT INTO logged VALUES (1)",
    "SET LOCAL synchronous_commit = local; INSERT INTO logged VALUES (1)",
)
KEEPING = ("INSERT INTO logged VALUES (1)", "COPY logged FROM STDIN", "TABLE logged", "SET synchronous_commit = off")


def run(client, statement):
    if statement.startswith("COPY"):
        with client.cursor().copy(statement) as copy:
            copy.write_row([1])
    else:
        client.execute(statement)


def goes_on(client):
    try:
        client.execute("INSERT INTO logged VALUES (2)")
    except psycopg.errors.CrashShutdown:
        return False
    return True


@pytest.fixture(autouse=True)
def schema(rig):
    rig.follow(sessions=Sessions("report", has_module=True), connections=1)
    rig.administer(SCHEMA)


def test_writes_that_only_one_server_has_end_their_client_on_the_next(rig):
    clients = {statement: rig.client() for statement in (*LOSING, *KEEPING)}
    for statement, client in clients.items():
        run(client, statement)
    rig.reconnect()
    assert all(client.execute("SELECT 1") for client in clients.values())
    assert rig.pins() == []
    rig.restart()
    assert [statement for statement, client in clients.items() if goes_on(client)] == list(KEEPING)
    assert rig.server.value("SELECT count(*) FROM public.logged WHERE id = 2") == str(len(KEEPING))


def test_a_possible_loss_of_commits_ends_each_earlier_client_once(rig):
    def restart(last_loss):
        rig.server.settings = replace(rig.server.settings, last_loss=last_loss)
        rig.restart()

    for last_loss in ("1f", "2b"):
        reader, forger = rig.client(), rig.client()
        reader.execute("TABLE logged")
        forger.execute(f"SET appliance.last_loss = '{last_loss}'")
        restart(last_loss)
        later = rig.client()
        assert [goes_on(each) for each in (forger, later, reader, later)] == [False, True, False, True]
        restart(last_loss)
        assert goes_on(later)
    restart("")  # the history has dropped the entry
    assert goes_on(later)


def test_a_view_can_be_dropped_under_an_open_cursor(rig):
    client = rig.client()
    client.execute("CREATE VIEW shown AS TABLE logged")
    client.execute("BEGIN; DECLARE open CURSOR FOR TABLE shown; FETCH ALL FROM open; DROP VIEW shown")
    assert client.execute("COMMIT").statusmessage == "COMMIT"
