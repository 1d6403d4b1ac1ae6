"""Logical slots in `slots`, `status`, `doctor` and the health checks."""

from dataclasses import replace
from datetime import UTC, datetime

import pytest

from appliance.api.patroni.health import health
from appliance.cluster.config import Policy
from appliance.cluster.json_values import to_json
from appliance.cluster.lsn import format_lsn
from appliance.cluster.slots.policy import LogicalPolicy
from appliance.features.slots.logical_status import logical_checks, logical_findings, logical_views
from appliance.features.slots.text import logical_lines, slot_table
from appliance.ha.model.logical_slots import Readiness
from appliance.status.current import CurrentStatus
from tests.unit.api.building import TAKEN_S, published
from tests.unit.cluster.building import LSN
from tests.unit.features.slots.building import CDC, SPEC, TABLE_SYNC, copy, having, keeping
from tests.unit.ha.building import heard

READY, INVALID = copy(), copy(Readiness.INVALID)


def shown(pg1=READY, pg2=READY, pg3=READY, *, me="pg1", kept=CDC, declared=None, **changes):
    """None: that member is down. `changes` are those of every report."""
    copies = {"pg1": pg1, "pg2": pg2, "pg3": pg3}
    reports = heard(*(having(name, found, **changes) for name, found in copies.items() if found))
    policy = Policy(logical=LogicalPolicy(declared=declared or {}))
    snapshot = published(me, state=keeping(kept), reports=reports, report=reports[me].report, policy=policy)
    return CurrentStatus.at(snapshot, TAKEN_S)


def found(present):
    return [(finding.code, finding.member) for finding in logical_findings(present)]


def test_a_slot_shows_where_it_is_read_and_its_lag_by_the_furthest_copy():
    reading = copy(read=True, confirmed_lsn=LSN - 10, restart_lsn=LSN - 20)
    (view,) = logical_views(shown(copy(held_back=True), reading, copy(Readiness.CONSUMER)))
    table = dict(zip(*slot_table([to_json(view)]), strict=True))

    assert (view.confirmed_lsn, view.lag_bytes, view.retained_bytes) == (format_lsn(LSN - 10), 10, 1024)
    assert [table[column] for column in ("Read on", "Held back", "pg1", "pg3")] == ["pg2", "yes", "ready", "waiting"]
    assert next(logical_lines({"logical_slots": [to_json(view)]})).startswith("cdc · read on pg2 · ready on 2 of 3")
    assert found(shown()) == []


@pytest.mark.parametrize("readiness", sorted(set(Readiness) - {Readiness.READY}))
def test_a_copy_that_is_not_ready_is_a_finding_with_its_error_and_a_remedy(readiness):
    (finding,) = logical_findings(shown(pg2=copy(readiness, error="no such file")))

    assert (finding.code, finding.member) == ("slot.not_ready", "pg2")
    assert finding.message.endswith(": no such file")
    assert finding.hint
    assert "{" not in finding.hint


def test_a_slot_is_lost_only_once_every_member_has_reported_no_valid_copy():
    (view,) = logical_views(shown(INVALID, INVALID, None))

    assert [member.state for member in view.members] == ["lost", "lost", "unknown"]
    assert found(shown(INVALID, INVALID, None)) == [("slot.not_ready", "pg1"), ("slot.not_ready", "pg2")]
    assert found(shown(INVALID, INVALID, copy(Readiness.COPYING))) == [("slot.lost", "")]


def test_a_table_synchronization_slot_that_waits_is_no_finding():
    ready = copy(of=TABLE_SYNC)
    assert found(shown(ready, ready, copy(Readiness.RESTART, TABLE_SYNC), kept=TABLE_SYNC)) == []


def test_a_slot_that_retains_much_wal_is_reported_unless_it_is_read():
    assert found(shown(slot_wal={"cdc": 1 << 33})) == [("slot.unused", "")]
    assert found(shown(pg3=copy(read=True), slot_wal={"cdc": 1 << 33})) == []


def test_a_slot_that_differs_from_its_declaration_is_reported():
    assert found(shown(declared={"cdc": SPEC})) == []
    assert found(shown(declared={"cdc": replace(SPEC, plugin="wal2json")})) == [("slot.mismatch", "")]
    assert found(shown(declared={"cdc": replace(SPEC, database="other")})) == [("slot.mismatch", "")]
    assert found(shown(declared={"cdc": replace(SPEC, two_phase=True)})) == [("slot.mismatch", "")]


@pytest.mark.parametrize(("age_s", "expected"), [(60, [("slot.recreated", "")]), (3601, [])])
def test_a_slot_that_was_created_again_is_reported_for_an_hour(age_s, expected):
    at = datetime.fromtimestamp(published().wall_time - age_s, UTC).isoformat()
    assert found(shown(kept=replace(CDC, recreated_at=at))) == expected


@pytest.mark.parametrize(("old", "fixed"), [(140017, 140018), (160008, 160009), (170006, 170007), (180000, 180001)])
def test_doctor_names_minor_releases_that_lack_a_fix(old, fixed):
    assert [ok for v in (old, fixed) for _, ok, *_ in logical_checks(shown(server_version=v))] == [False, True]


@pytest.mark.parametrize(
    ("me", "path", "slot", "status"),
    [
        ("pg1", "/primary", "cdc", 200),
        ("pg2", "/replica", "cdc", 200),
        ("pg2", "/primary", "cdc", 503),
        ("pg3", "/replica", "cdc", 503),
        ("pg3", "/replica", None, 200),
        ("pg2", "/replica", "other", 503),
        ("pg2", "/replica", "", 503),
    ],
)
def test_a_health_check_with_a_slot_passes_only_where_it_is_ready(me, path, slot, status):
    snapshot = shown(pg3=copy(Readiness.UNPROVEN), me=me).snapshot
    assert health(snapshot, path, {} if slot is None else {"slot": slot}, TAKEN_S) == status
