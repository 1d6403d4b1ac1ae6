"""currval and lastval return the client's own value, or fail."""

import pytest
from psycopg import errors

from appliance.node.routing.sessions import Sessions


def value(client, statement):
    return client.execute(statement, prepare=False).fetchone()[0]


@pytest.fixture(autouse=True)
def one_backend(rig):
    rig.follow(sessions=Sessions("report", has_module=True), connections=1)
    rig.administer(
        "GRANT ALL ON SCHEMA public TO app; SET ROLE app; CREATE SEQUENCE plain; CREATE SEQUENCE cached CACHE 50;"
        " CREATE TABLE notes (id bigint)"
    )


@pytest.mark.parametrize("sequence", ["plain", "cached"])
@pytest.mark.parametrize("mode", ["report", "refuse"])
def test_each_client_reads_its_own_value_also_on_a_new_server(rig, sequence, mode):
    rig.follow(sessions=Sessions(mode, has_module=True))
    clients, stranger = [rig.client(), rig.client()], rig.client()
    for replace in (lambda: None, rig.reconnect, rig.restart):
        own = [value(each, f"SELECT nextval('{sequence}')") for each in clients]
        replace()
        for read in (f"currval('{sequence}')", "lastval()"):
            assert [value(each, f"INSERT INTO notes VALUES ({read}) RETURNING id") for each in clients] == own
            with pytest.raises(errors.ObjectNotInPrerequisiteState):
                stranger.execute(f"INSERT INTO notes VALUES (0); SELECT {read}")
    assert rig.pins() == []


def test_reserved_numbers_are_not_wasted_between_transactions(rig):
    clients = [rig.client(), rig.client()]
    assert [value(each, "SELECT nextval('cached')") for each in clients * 60] == list(range(1, 121))
    for number, client in enumerate(clients * 5, 121):
        with client.transaction():
            assert [value(client, f"SELECT {use}('cached')") for use in ("nextval", "currval")] == [number, number]


def test_lastval_after_several_sequences_is_an_error_and_currval_still_works(rig):
    client = rig.client()
    client.execute("SELECT nextval('cached'); SELECT nextval('plain'), nextval('plain')")
    with pytest.raises(errors.ObjectNotInPrerequisiteState):
        client.execute("SELECT lastval()")
    assert value(client, "SELECT ARRAY[currval('cached'), currval('plain')]") == [1, 2]
    client.execute("DISCARD SEQUENCES")
    with pytest.raises(errors.ObjectNotInPrerequisiteState):
        client.execute("SELECT currval('plain')")


@pytest.mark.parametrize("sequence", ["plain", "cached"])
def test_a_restarted_sequence_can_repeat_the_number_of_another_client(rig, sequence):
    one, other = rig.client(), rig.client()
    other.execute("CREATE SEQUENCE more CACHE 9; SELECT nextval('more')")
    one.execute(f"SELECT nextval('{sequence}'), nextval('{sequence}')")
    restart = f"ALTER SEQUENCE {sequence} RESTART"
    other.execute(f"{restart}; SELECT nextval('{sequence}')")
    one.execute(restart)
    with one.transaction():
        uses = (f"nextval('{sequence}')", f"currval('{sequence}')", "lastval()")
        assert [value(one, f"SELECT {use}") for use in uses] == [1, 1, 1]


def test_setval_ends_the_numbers_that_another_server_connection_has_reserved(rig):
    rig.follow(connections=2)
    client, holder = rig.client(), rig.client()
    client.execute("SELECT nextval('cached')")
    holder.execute("BEGIN")
    client.execute("SELECT setval('cached', 1000)")
    holder.execute("COMMIT")  # PgBouncer uses this connection next
    assert value(client, "SELECT nextval('cached')") == 1001
