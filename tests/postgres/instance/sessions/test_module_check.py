"""A server connection's check for the module needs no privilege, and leaves nothing behind."""

import psycopg
import pytest

HARDEN = "REVOKE EXECUTE ON ALL FUNCTIONS IN SCHEMA pg_catalog FROM PUBLIC"


@pytest.mark.parametrize("port", ["writes", "sessions"])
def test_clients_are_served_with_unchanged_settings(rig, port):
    rig.administer(HARDEN)
    first, second = rig.client(port), rig.client(port)
    assert first.execute("SHOW exit_on_error").fetchone() == ("off",)
    first.execute("SET work_mem = '7MB'")
    with pytest.raises(psycopg.errors.UndefinedObject):
        first.execute("SHOW no_such_setting")
    assert [each.execute("SHOW work_mem").fetchone() == ("7MB",) for each in (first, second)] == [True, False]
    assert second.execute("SHOW exit_on_error").fetchone() == ("off",)


def test_a_hardened_server_without_the_module_serves_no_client(rig):
    rig.administer(HARDEN)
    rig.endpoint()
    rig.restart(with_module=False, tell_router=False)
    with pytest.raises(psycopg.OperationalError):
        rig.client(connect_timeout=3).execute("SELECT 1")
    assert rig.client("direct").execute("SELECT 1").fetchone() == (1,)
