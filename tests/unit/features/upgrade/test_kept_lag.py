"""The lag of the member that --keep-current keeps, from scripted rows of pg_replication_slots."""

from types import SimpleNamespace

import pytest

from appliance.features.upgrade.current.publisher import Lag
from appliance.ha.model.lag import catch_up_bytes


@pytest.mark.parametrize(
    ("readings", "expected"),
    [
        pytest.param([("7", 1, 1), ("7", 1, 5), ("7", 1, 9)], [0, 4, 8], id="a large transaction"),
        pytest.param([("7", 1, 1), ("", 1, 5), ("8", 1, 9), ("8", 1, 9)], [0, None, None, None], id="a failing worker"),
        pytest.param([("7", 1, 9), ("7", 2, 9), ("7", 2, 9)], [None, 7, 7], id="a backlog"),
    ],
)
def test_a_connection_counts_from_its_first_progress(readings, expected):
    rows = iter([("slot", pid, f"0/{confirmed}", f"0/{end}")] for pid, confirmed, end in readings)
    lag, server = Lag(), SimpleNamespace(ask=lambda _: next(rows))
    assert [lag.measure_bytes(server) for _ in readings] == expected


@pytest.mark.parametrize(("bytes_per_s", "megabytes"), [(0, 64), (2000, 64), (100 << 20, 500)])
def test_only_a_high_rate_changes_the_backlog_that_a_rollback_accepts(bytes_per_s, megabytes):
    assert catch_up_bytes(bytes_per_s) == megabytes << 20
