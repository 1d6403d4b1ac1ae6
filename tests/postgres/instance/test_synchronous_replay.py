"""What holds up the replay of a standby that is to vote, and how that ends, on each installed release of PostgreSQL."""

import time
from contextlib import ExitStack, closing, contextmanager

import pytest

from appliance.postgres.client.connection import SqlConnection
from appliance.postgres.client.conninfo import keywords
from appliance.postgres.util.errors import PostgresError

TABLES = ("t", "u")
FOR_EVER = {"max_standby_streaming_delay": "-1", "max_standby_archive_delay": "-1"}
REPLAY_IS_HELD_UP = (
    "SELECT pid FROM pg_stat_activity"
    " WHERE backend_type = 'startup' AND wait_event IN ('relation', 'RecoveryConflictSnapshot')"
)


@pytest.fixture
def couple(copies):
    primary, standby = copies("pg1", parameters={"autovacuum": "off"}), copies("pg2", parameters=FOR_EVER)
    primary.start()
    standby.follow(primary)
    standby.start(standby=True)
    standby.until(lambda seen: seen.streaming)
    for name in TABLES:
        primary.sql(f"CREATE TABLE public.{name} AS SELECT generate_series(1, 1000) AS id")
    standby.caught_up(primary)
    return primary, standby


def session(member, statement):
    """In a transaction that stays open."""
    where = {"host": str(member.root), "port": str(member.port), "user": "postgres", "dbname": "postgres"}
    wire = SqlConnection.connect(keywords(where), time.monotonic() + 3, inherits=True)
    for each in ("BEGIN ISOLATION LEVEL REPEATABLE READ", statement):
        wire.ask(each, (), time.monotonic() + 3)
    return closing(wire)


def told_to_detach(primary, standby):
    """With all that the primary has, as one that has pledged itself; where that ends."""
    end = primary.seen().flushed_lsn
    standby.until(lambda seen: seen.received_lsn >= end)
    standby.follow(None)
    standby.reload()
    return end


@contextmanager
def held_up(primary, standby):
    """Detached and paused, with a reader in the way of each of two tables; where its WAL ends."""
    standby.sql("SELECT pg_wal_replay_pause()")
    with ExitStack() as readers:
        for table in TABLES:
            readers.enter_context(session(standby, f"SELECT count(*) FROM public.{table}"))
            primary.sql(f"TRUNCATE public.{table}")
        end = told_to_detach(primary, standby)
        time.sleep(0.6)
        yield end


def freed(standby, limit_s=3.0):
    """As the agent does until the standby could vote."""
    until_s = time.monotonic() + limit_s
    while not ((seen := standby.seen()).replay_waits and seen.receiver is None):
        standby.monitor.free_replay()
        assert time.monotonic() < until_s, seen
        time.sleep(0.05)
    return seen.replayed_lsn


def lives(reader):
    try:
        return bool(reader.ask("SELECT 1", (), time.monotonic() + 3))
    except PostgresError:
        return False


@pytest.mark.parametrize(
    "changes", [("DELETE FROM public.t", "VACUUM public.t"), ("TRUNCATE public.t",)], ids=["snapshot", "lock"]
)
def test_r6_a_session_that_replay_waits_for_is_ended(couple, changes):
    primary, standby = couple
    with session(standby, "SELECT count(*) FROM public.t") as reader, session(standby, "COMMIT") as idle:
        for change in changes:
            primary.sql(change)
        primary.monitor.mark_wal()  # VACUUM commits nothing, so it flushes nothing
        standby.until(lambda seen: standby.sql(REPLAY_IS_HELD_UP))
        end = told_to_detach(primary, standby)
        time.sleep(1)
        seen = standby.seen()
        assert seen.replayed_lsn < end, "a setting that is loaded later does not end a wait"
        assert seen.receiver is not None, "nor is the receiver ended meanwhile"
        assert freed(standby) >= end
        assert not lives(reader)
        assert lives(idle)


def test_r6_one_wait_after_the_other_costs_no_more_than_one(couple):
    """Without a source PostgreSQL itself ends them, whatever the configuration says."""
    primary, standby = couple
    with held_up(primary, standby) as end:
        standby.sql("SELECT pg_wal_replay_resume()")
        assert standby.until(lambda seen: seen.replay_waits, 3).replayed_lsn >= end


def test_r6_what_alter_system_says_stays_and_keeps_no_standby_from_voting(couple):
    """It wins over what is loaded for an election, so PostgreSQL itself ends no session."""
    primary, standby = couple
    for name, value in FOR_EVER.items():
        standby.sql(f"ALTER SYSTEM SET {name} = {value}")
    with held_up(primary, standby) as end:
        assert freed(standby) >= end
    assert {name: standby.value(f"SHOW {name}") for name in FOR_EVER} == FOR_EVER


def test_r6_a_pause_ends_and_who_is_in_nobodys_way_stays(couple):
    primary, standby = couple
    standby.sql("SELECT pg_wal_replay_pause()")
    standby.until(lambda seen: seen.replay_paused)
    primary.sql("TRUNCATE public.t")
    with session(standby, "SELECT count(*) FROM public.u") as reader:
        end = told_to_detach(primary, standby)
        time.sleep(0.6)
        assert freed(standby) >= end
        assert lives(reader)
