"""No pooled client uses the unnamed statement of another. The tests send the protocol's messages themselves."""

import pytest

from appliance.node.routing.sessions import Sessions
from tests.harness.wire import bind, close_statement, describe_statement, execute, parse

READ = "SELECT body FROM notes WHERE id = $1"
DELETE = "DELETE FROM notes WHERE id = $1 RETURNING 'deleted'"
REFUSED = "refused"
DESCRIBE = [describe_statement()]


def run(*values, name=""):
    return [bind(*values, statement=name), execute()]


def outcome(client, *messages):
    answer = client.ask(*messages)
    if answer.sqlstate == "0A000" and "needs the session port" in answer.error["M"]:
        return REFUSED
    return answer.error or answer.values


@pytest.fixture
def notes(rig):
    rig.administer("CREATE TABLE notes AS SELECT 1 AS id, 'first' AS body; ALTER TABLE notes OWNER TO app")
    yield
    assert rig.server.value("SELECT count(*) FROM public.notes") == "1"


OTHERS = (
    [parse(DELETE), *run("2")],
    [parse(DELETE), *run("no number")],
    [parse("SET work_mem = '4MB'"), *run()],
    [parse("COMMIT"), *run()],
    [parse(""), *run()],
    [parse("no statement")],
    [parse(DELETE), *run("2"), parse("SELECT 1", "named"), *run(name="named"), close_statement("named")],
)


@pytest.mark.parametrize("mode", ["refuse", "report"])
def test_a_statement_that_has_run_expires_and_the_next_client_never_gets_it(rig, notes, mode):
    rig.follow(sessions=Sessions(mode, has_module=True), connections=1)
    one, other = rig.wire(), rig.wire()
    for between in OTHERS:
        for use in (run("1"), run(), DESCRIBE):
            one.ask(parse(READ), *run("1"))
            other.ask(*between)
            assert [outcome(one, *use), outcome(one, *use)] == [REFUSED, REFUSED], (between, use)
    assert outcome(one, parse(READ), *run("1")) == ["first"]


@pytest.mark.parametrize("mode", ["refuse", "report"])
def test_a_statement_that_was_only_parsed_pins_its_client_until_it_runs(rig, notes, mode):
    rig.follow(sessions=Sessions(mode, has_module=True), connections=2)
    one, other = rig.wire(), rig.wire()
    for between in (*OTHERS, [parse(DELETE)], [parse(DELETE), *DESCRIBE], [parse("TRUNCATE notes")]):
        one.ask(parse(READ), *DESCRIBE)
        assert rig.pins() == ["unnamed_statement"]
        other.ask(*between)
        assert outcome(one, *run("1")) == ["first"], between
        assert outcome(one, *run("1")) == REFUSED, between
        other.query("SELECT 1")
        assert rig.pins() == []


def test_what_no_other_client_can_disturb_works_as_on_a_direct_connection(rig, notes):
    for port in ("direct", "writes", "sessions"):
        rig.follow(connections=3)
        client = rig.wire(port)
        assert outcome(client, parse(READ), *run("1"), *run("1")) == ["first", "first"]
        assert outcome(client, *run("1")) == (REFUSED if port == "writes" else ["first"])
        client.ask(parse("BEGIN"), *run(), parse(READ))
        assert [outcome(client, *run("1")), outcome(client, *run("1"))] == [["first"], ["first"]]
        client.ask(parse("COMMIT"), *run())
        client.ask(parse(READ, "named"), *run("1", name="named"))
        assert outcome(client, *run("1", name="named")) == ["first"]


def test_ordinary_batches_cause_no_handover(rig, notes):
    rig.follow(connections=1)
    clients = [rig.wire(), rig.wire()]
    for client in clients:
        client.ask(parse(READ), *run("1"))
    # Each transaction of a backend has the next virtual ID, and a handover is a transaction.
    number = parse(
        "SELECT split_part(virtualxid, '/', 2) FROM pg_locks WHERE pid = pg_backend_pid() AND virtualxid > ''"
    )
    first, *later = (int(client.ask(number, *run()).values[0]) for client in clients * 2)
    assert later == [first + 1, first + 2, first + 3]
