"""A wait for WAL excuses a recovery only while it lasts."""

from appliance.ha.model.activity import STALL_LIMIT_S
from appliance.node.instance.watches import activity
from appliance.postgres.util.process_io import ProcessIo
from tests.unit.ha.building import standby


def test_a_recovery_that_hangs_right_after_a_wait_for_wal_no_longer_waits(monkeypatch, tmp_path):
    waits_in = "ep_poll"
    monkeypatch.setattr(activity, "children", lambda _: [7])
    monkeypatch.setattr(activity, "descendants", lambda _: [])
    monkeypatch.setattr(activity, "title", lambda _: "postgres: pg2: startup recovering")
    monkeypatch.setattr(activity, "process_io", lambda _: ProcessIo(0, 0, "S", 0, waits_in, 0))
    watch, seconds = activity.ActivityWatch(tmp_path), iter(range(1000))

    def awaits_wal_after(count):
        seen = standby("pg2", instance=None)
        return [watch.observe(seen, 1, next(seconds), None, 0) for _ in range(count)][-1].awaits_wal

    assert awaits_wal_after(3 * int(STALL_LIMIT_S))
    waits_in = "futex_wait_queue"
    assert awaits_wal_after(5), "it may only be between two waits"
    assert not awaits_wal_after(int(STALL_LIMIT_S))
