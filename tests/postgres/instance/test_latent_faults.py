"""What would only show at the next failover: a reload that is refused, a role that nobody can connect as, a database
that was dropped."""

from dataclasses import replace

import psycopg
import pytest

from appliance.cluster.state import ClusterState
from appliance.node.instance.convert import instance_seen
from appliance.node.instance.watches.latent_faults import LatentFaults
from appliance.postgres.config.credentials import REPLICATION_ROLE, REWIND_ROLE
from appliance.postgres.util.errors import PostgresError


def test_a_line_that_keeps_every_reload_from_taking_effect_is_named(primary):
    assert primary.monitor.wrong_line() == ""
    file = primary.data_dir / "postgresql.conf"
    before = file.read_text()
    for line, said in (("max_conections = 300", "max_conections unrecognized"), ("work_mem 4 5", " syntax error")):
        file.write_text(f"{line}\n{before}")
        found = primary.monitor.wrong_line()
        assert found.startswith(f"{file} line 1: {said}"), found
        assert found.endswith(": reloads have no effect until it is fixed")
    for harmless in ("work_mem = -7", "max_connections = 300", "mine.own = 1"):
        file.write_text(f"{harmless}\n{before}")
        assert primary.monitor.wrong_line() == "", "the rest is applied"


def test_a_node_finds_its_way_in_without_the_database_postgres(primary):
    primary.seen()
    with pytest.raises(PostgresError, match="template"):
        psycopg_drop(primary)
    primary.sql("CREATE DATABASE shop")
    primary.sql("ALTER DATABASE postgres IS_TEMPLATE false")
    primary.monitor.close()
    psycopg_drop(primary)

    assert primary.seen()
    assert primary.value("SELECT current_database()") == "shop"
    assert primary.monitor.refusal == ""
    primary.sql("CREATE DATABASE another")
    assert not primary.monitor.go_home()
    primary.sql("CREATE DATABASE postgres")
    assert primary.monitor.go_home()
    assert primary.value("SELECT current_database()") == "postgres"
    primary.sql("DROP DATABASE shop")


def psycopg_drop(primary):
    """As anybody else."""
    where = {"host": str(primary.root), "port": primary.port, "user": "postgres", "dbname": "template1"}
    with psycopg.connect(**where, autocommit=True) as connection:
        try:
            connection.execute("DROP DATABASE postgres WITH (FORCE)")
        except psycopg.Error as error:
            raise PostgresError("drop", None, [str(error)]) from error


def test_a_standby_answers_its_node_whatever_is_set_for_sessions(pair):
    """A hot standby refuses every statement of a serializable one, and a node without answers has no vote."""
    primary, standby = pair
    primary.sql("ALTER ROLE postgres SET default_transaction_isolation = serializable")
    primary.sql("ALTER DATABASE postgres SET default_transaction_isolation = 'repeatable read'")
    standby.caught_up(primary)
    standby.monitor.close()

    assert standby.seen().in_recovery
    assert standby.value("SHOW transaction_isolation") == "read committed"


def test_a_server_that_lets_this_node_in_no_more_says_why_and_one_that_starts_does_not(primary):
    primary.sql("CREATE ROLE another SUPERUSER LOGIN")
    primary.sql("ALTER ROLE postgres NOLOGIN")
    primary.monitor.close()
    assert primary.monitor.poll(1) is None
    assert 'role "postgres" is not permitted to log in' in primary.monitor.refusal
    primary.stop()
    assert primary.monitor.poll(1) is None
    assert primary.monitor.refusal == ""


def test_roles_that_nobody_could_connect_as_are_made_anew(primary, member):
    monitor, credentials = primary.monitor, primary.credentials
    assert monitor.wrong_roles(credentials) == ()
    for spoilt in (
        f"ALTER ROLE {REPLICATION_ROLE} PASSWORD 'another'",
        f"ALTER ROLE {REPLICATION_ROLE} NOREPLICATION",
        f"ALTER ROLE {REPLICATION_ROLE} VALID UNTIL '2020-01-01'",
        f"ALTER ROLE {REPLICATION_ROLE} CONNECTION LIMIT 1",
        f"DROP ROLE {REPLICATION_ROLE}",
    ):
        primary.sql(spoilt)
        assert monitor.wrong_roles(credentials) == (REPLICATION_ROLE,), spoilt
        monitor.mend_roles(credentials)
        assert monitor.wrong_roles(credentials) == ()
    primary.sql(f"DROP OWNED BY {REWIND_ROLE}")
    primary.sql(f"DROP ROLE {REWIND_ROLE}")
    assert monitor.wrong_roles(credentials) == (REWIND_ROLE,)
    monitor.mend_roles(credentials)
    assert member("pg2").clone(primary).ok
    assert "SCRAM" not in primary.log()


def test_a_standby_that_has_been_silent_for_long_says_what_its_log_does(pair):
    primary, standby = pair
    primary.sql(f"ALTER ROLE {REPLICATION_ROLE} PASSWORD 'another'")
    primary.monitor.end_walsenders("pg2")
    standby.until(lambda seen: seen.receiver is None and "password authentication failed" in standby.log())
    troubles = LatentFaults(standby.monitor, standby.root / "log")
    seen = translated(standby.seen())
    troubles.poll(seen, None, 100.0)
    assert troubles.words == ""
    troubles.poll(replace(seen, silent_s=60.0), None, 105.0)
    assert troubles.words == "", "asked now and then"
    troubles.poll(replace(seen, silent_s=60.0), None, 110.0)
    assert "password authentication failed" in troubles.words


def translated(answer):
    return instance_seen(answer, ClusterState())
