"""asyncpg's pool raises an error of its reset to a caller whose work has committed, so a drain lets that reset run."""

import pytest

from tests.harness import wire
from tests.harness.wire import Wire

pytestmark = pytest.mark.slow
RESET = "SELECT pg_advisory_unlock_all(); CLOSE ALL; UNLISTEN *; RESET ALL;"


@pytest.mark.parametrize(("following", "sqlstate"), [(RESET, None), ("INSERT INTO written VALUES (2)", "57P01")])
def test_only_a_reset_runs_after_the_last_transaction(rig, following, sqlstate):
    rig.administer("CREATE TABLE written (id int); ALTER TABLE written OWNER TO app")
    with Wire(rig.dsn("sessions")) as client:
        client.query("BEGIN; INSERT INTO written VALUES (1)")
        rig.administer("SET appliance.drain = 60000")
        client.send(wire.query("COMMIT"), wire.query(following))
        assert client.read().error is None
        assert client.read().sqlstate == sqlstate
        client.read()
        assert client.is_closed
    assert rig.client("direct").execute("SELECT id FROM written").fetchall() == [(1,)]
