"""What counts as a change for an idle node (decision 0088)."""

from dataclasses import fields, replace

import pytest

from appliance.cluster.values import Rest
from appliance.ha.agent.decide import decide
from appliance.ha.agent.idle import aged, is_at_rest, same_observation, same_report, same_storage, stays_at_rest
from appliance.ha.agent.startup import REPLACED_KEPT_S
from appliance.ha.model.observation import Backlog, Lag, Observation, PlaceSeen, StorageSeen
from appliance.ha.model.reports import Report
from tests.unit.cluster.building import state
from tests.unit.ha.building import POLICY, operation, report, standby

GIB = 1 << 30
DISK = PlaceSeen(free_bytes=50 * GIB, total_bytes=100 * GIB)
LAG = Lag(Backlog(), Backlog(), stale_s=0)
SEEN = standby(role_changed_s=100.0, replaced_kept_s=100.0, checkpointed_s=100.0, storage=StorageSeen(DISK), lag=LAG)
TIMERS = {"role_changed_s", "replaced_kept_s", "checkpointed_s", "lease", "contact_s", "wall_time"}
COMPOUND = {"postmaster", "storage", "lag"}


def names(kind):
    return {field.name for field in fields(kind)}


def test_time_alone_changes_nothing():
    later = aged(SEEN, 3.0)
    assert later != SEEN
    assert same_observation(SEEN, replace(later, contact_s=0.4, wall_time="later"))


def test_every_other_field_of_an_observation_counts():
    for name in names(Observation) - TIMERS - COMPOUND:
        assert not same_observation(SEEN, replace(SEEN, **{name: object()})), name
    for name in COMPOUND | {"replaced_kept_s"}:
        assert not same_observation(SEEN, replace(SEEN, **{name: None})), name
    assert not same_observation(SEEN, replace(SEEN, postmaster=replace(SEEN.postmaster, outdated=True)))


def test_every_field_of_a_report_counts_except_its_statistics():
    before = report("pg2")
    ignored = {name for name in names(Report) if same_report(before, replace(before, **{name: object()}))}
    assert ignored == {"full_pools", "load", "pooled_clients", "routers", "vitals"}


@pytest.mark.parametrize(
    ("changes", "is_same"),
    [
        ({"free_bytes": 50 * GIB - 8192, "burst_bytes_per_s": 100, "fill_bytes_per_s": 100}, True),
        ({"free_bytes": 49 * GIB}, False),
        ({"fill_bytes_per_s": GIB}, False),
        ({"free_bytes": None}, False),
        ({"stalled_s": 0.1}, False),
        ({"error": "Input/output error"}, False),
    ],
)
def test_only_small_changes_of_free_space_are_ignored(changes, is_same):
    assert same_storage(StorageSeen(DISK), StorageSeen(replace(DISK, **changes))) is is_same


def test_a_postmaster_that_accepts_no_connection_counts():
    assert not same_storage(StorageSeen(DISK), StorageSeen(DISK, door_stalled_s=0.1))


@pytest.mark.parametrize(("stale_s", "is_same"), [(1, True), (2, False), (None, False)])
def test_a_standby_that_falls_behind_counts(stale_s, is_same):
    assert same_observation(SEEN, replace(SEEN, lag=replace(LAG, stale_s=stale_s))) is is_same


def test_a_node_is_not_at_rest_during_an_operation_or_a_pause():
    decision = decide(state(), SEEN, POLICY)
    assert is_at_rest(state(), SEEN, decision)
    assert not is_at_rest(state(operations=(operation(),)), SEEN, decision)
    assert not is_at_rest(state(pause=Rest("operator", "", "")), SEEN, decision)
    assert not is_at_rest(state(), replace(SEEN, instance=None), decision)


@pytest.mark.parametrize(("due_in_s", "stays"), [(5.1, True), (4.9, False)])
def test_a_rule_that_is_due_soon_keeps_the_node_awake(due_in_s, stays):
    seen = replace(SEEN, replaced_kept_s=REPLACED_KEPT_S - due_in_s)
    assert stays_at_rest(state(), seen, POLICY, decide(state(), seen, POLICY), 5.0) is stays
