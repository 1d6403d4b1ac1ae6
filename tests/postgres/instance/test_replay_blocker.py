"""The session that blocks a real standby's replay is named, and not an older one that blocks nothing."""

import pytest

from appliance.postgres.client.replay_blocker import replay_blocker
from tests.postgres.instance.test_disk_space import connect


@pytest.mark.slow
@pytest.mark.parametrize(
    ("writes", "cause"),
    [(["TRUNCATE public.t"], "a lock of"), (["DELETE FROM public.t", "VACUUM public.t"], "probably that of")],
)
def test_the_blocking_session_is_named(pair, writes, cause):
    primary, standby = pair
    standby.sql("ALTER SYSTEM SET hot_standby_feedback = off")
    standby.reload()
    primary.sql("CREATE TABLE public.t AS SELECT 1")
    standby.caught_up(primary)
    with connect(standby) as older, connect(standby) as reader:
        older.execute("BEGIN")
        reader.execute("BEGIN ISOLATION LEVEL REPEATABLE READ; TABLE public.t")
        assert replay_blocker(standby.monitor) == ""
        for statement in writes:
            primary.sql(statement)
        primary.monitor.mark_wal()
        standby.until(lambda _: replay_blocker(standby.monitor))
        assert f"{cause} pid {reader.info.backend_pid} " in replay_blocker(standby.monitor)
