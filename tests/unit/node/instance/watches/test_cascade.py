"""A standby follows another one as its tags say, unless commits wait for it or there is nothing to be had there."""

from dataclasses import replace

from appliance.node.instance.watches.cascade import CascadeWatch
from tests.unit.cluster.building import member, state, sync, synchronous, with_members
from tests.unit.ha.building import ALL, POLICY, instance

TAGGED = member("pg3", tags={"replicatefrom": "pg2"}, incarnation="inc-pg3")
PRESENT = with_members(state(), TAGGED)


def test_who_is_waited_for_follows_the_primary():
    watch = CascadeWatch("pg3")
    assert watch.poll(PRESENT, POLICY, ALL, instance(), 1000.0) == "pg2"
    named = with_members(synchronous(sync(1, "pg2", "pg3")), TAGGED)
    assert watch.poll(named, POLICY, ALL, instance(), 1000.0) == ""


def test_one_that_sends_nothing_is_left_for_a_minute():
    watch, there = CascadeWatch("pg3"), instance(upstream="10.0.0.2:5432", streaming=False)
    assert watch.poll(PRESENT, POLICY, ALL, replace(there, silent_s=4.0), 1000.0) == "pg2"
    assert watch.poll(PRESENT, POLICY, ALL, replace(there, silent_s=5.1), 1001.0) == ""
    assert watch.poll(PRESENT, POLICY, ALL, instance(), 1060.0) == ""
    assert watch.poll(PRESENT, POLICY, ALL, instance(), 1061.0) == "pg2"
