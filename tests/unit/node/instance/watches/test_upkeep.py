"""Repeated crashes of primaries (R11), and idle slots that keep an xmin."""

from types import SimpleNamespace

import pytest

from appliance.cluster.records import Change, HistoryEntry
from appliance.node.instance.watches.upkeep import CRASH_WINDOW_S, PRIMARY_IDLE_S, STANDBY_IDLE_S, CrashWatch, XminWatch
from appliance.postgres.client.status_query import Slot
from tests.unit.cluster.building import AT, state


def count(watch, epoch, now_s, reason="PostgreSQL ended on pg1", *, runs=False, stopping=False):
    present = state(history=(HistoryEntry(AT, Change.FAILOVER, epoch, epoch, 0, "pg1", "pg2", reason),))
    return watch.count(present, now_s, primary_runs=runs, stopping=stopping)


def test_only_new_crash_failovers_within_the_window_count():
    watch = CrashWatch()
    assert [count(watch, epoch, 0.0) for epoch in (1, 2, 2, 3)] == [0, 1, 1, 2]
    assert count(watch, 4, 1.0, "pg1 is silent") == 2
    assert count(watch, 4, CRASH_WINDOW_S) == 0


@pytest.mark.parametrize(("stopping", "expected"), [(False, 4), (True, 3)])
def test_a_crash_in_place_prolongs_a_crash_loop(stopping, expected):
    watch = CrashWatch()
    for epoch in range(1, 5):
        count(watch, epoch, 0.0)
    count(watch, 4, 1.0, runs=True, stopping=stopping)
    assert count(watch, 4, 2.0) == expected


def answer(*, in_recovery=False, active=False):
    slots = (Slot("idle", True, active, "reserved", has_xmin=True), Slot("logical", False, False, "", has_xmin=True))
    return SimpleNamespace(in_recovery=in_recovery, slots=(*slots, Slot("clear", True, False, "reserved")))


@pytest.mark.parametrize(("in_recovery", "idle_s"), [(False, PRIMARY_IDLE_S), (True, STANDBY_IDLE_S)])
def test_the_xmin_of_an_idle_physical_slot_is_due_once(in_recovery, idle_s):
    watch, shown = XminWatch(), answer(in_recovery=in_recovery)
    assert [watch.due(shown, now_s) for now_s in (0, idle_s - 1, idle_s, idle_s + 1)] == [set(), set(), {"idle"}, set()]


def test_using_a_slot_restarts_its_idle_time():
    watch = XminWatch()
    watch.due(answer(), 0.0)
    watch.due(answer(active=True), 1.0)
    assert watch.due(answer(), PRIMARY_IDLE_S) == set()
