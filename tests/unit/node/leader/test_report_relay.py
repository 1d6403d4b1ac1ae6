"""The Raft leader passes on only the reports that a member lacks, and a bounded number of routine ones."""

from dataclasses import replace

from appliance.node.leader.report_relay import AT_ONCE, RESEND_S, ReportRelay
from tests.unit.ha.building import report

NAMES = [f"pg{number}" for number in range(1, 26)]


def filled():
    relay = ReportRelay()
    for name in NAMES:
        relay.add(report(name), 0.0)
    return relay, relay.due("pg2", {}, "pg1")


def move(relay, lsn):
    for name in NAMES:
        relay.add(report(name, lsn=lsn), 1.0)


def test_a_new_member_gets_every_report_and_an_idle_one_none():
    relay, known = filled()
    assert sorted(known) == sorted(NAMES)
    relay.add(report("pg3"), 1.0)
    assert relay.due("pg2", known, "pg1") == {}
    relay.add(report("pg3"), RESEND_S + 1)
    assert list(relay.due("pg2", known, "pg1")) == ["pg3"]


def test_positions_reach_a_standby_in_turns_and_the_primary_at_once():
    relay, known = filled()
    move(relay, 1 << 32)
    assert sorted(relay.due("pg1", known, "pg1")) == sorted(NAMES)
    sent = set()
    for turn in range((len(NAMES) - 1) // AT_ONCE):
        move(relay, (1 << 33) + turn)
        due = relay.due("pg2", known, "pg1")
        assert "pg1" in due
        assert len(due) == AT_ONCE + 1
        known, sent = known | due, sent | due.keys()
    assert sent == set(NAMES)


def test_a_change_of_state_is_never_delayed_even_if_positions_follow_it():
    relay, known = filled()
    move(relay, 1 << 32)
    relay.add(replace(report("pg25"), running=False), 1.0)
    relay.add(replace(report("pg25", lsn=1 << 33), running=False), 1.0)
    assert "pg25" in relay.due("pg2", known, "pg1")
