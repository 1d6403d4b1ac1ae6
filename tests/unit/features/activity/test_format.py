"""The history of release 0.5.0 stays readable. An unreadable line would only appear as a gap."""

import shutil
from pathlib import Path

from appliance.features.activity.history import History
from appliance.features.activity.rules.sample import Holder
from appliance.features.activity.rules.summary import Blocked, Group, Process, Rates, Summary

RECORDING = Path(__file__).with_name("fixtures") / "format_1.history"
START_S = 1798761600.0
BLOCKER = Process(
    41, "client backend", "shop", "app", "psql", "10.0.0.5", "idle in transaction", "7", 1798761500, 100, 9
)
WAITER = Process(42, "client backend", "shop", "app", "web", "10.0.0.6", "Lock", "8", 1798761580, 20, -1)
PREPARED = Process(0, "prepared transaction", "shop", "app", "", "", "", "", 1798761000, 600, 30, xid=731)
BUSY = Summary(
    member="pg1",
    start_s=START_S,
    seconds=10.0,
    is_primary=True,
    waits=(1.0, 2.0, 3.0, 4.0, 5.0, 6.0),
    groups=(Group(2.0, "Lock", "shop", "app", "wéb", "8"),),
    blockers=(Blocked(0, BLOCKER, 1, 2), Blocked(1, WAITER, 2, 0, "a row of orders", 20)),
    oldest=(PREPARED,),
    connections=12,
    max_connections=100,
    holders=(Holder("shop", "app", 11, 3, 1, "web", "10.0.0.6"),),
    rates=Rates(50.0, 1.5, 0.25),
    router_waiters=4,
)
QUIET = Summary("pg2", START_S + 10, 60.0, False, (0.0,) * 6)


def test_format_1_opens_with_every_field(tmp_path):
    shutil.copy(RECORDING, tmp_path / "2027010100.history")
    assert list(History(tmp_path).read(START_S, START_S + 60)) == [BUSY, QUIET]
