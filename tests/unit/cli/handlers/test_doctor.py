"""The findings that `appliance doctor` prints."""

from dataclasses import replace

import pytest

from appliance.cli.handlers.doctor import cluster_findings, described, finding_lines
from appliance.features.slots.status import slot_checks
from appliance.status.current import CurrentStatus
from tests.unit.api.building import TAKEN_S, published


@pytest.mark.parametrize("detail", ["no space", "pg1: no space"])
def test_a_finding_names_its_member_once(detail):
    assert described({"member": "pg1", "detail": detail}) == "pg1: no space"


@pytest.mark.parametrize(
    ("me", "slot", "ok"), [("pg2", "appliance_pg1", True), ("pg2", "forgotten", False), ("pg1", "appliance_pg3", False)]
)
def test_an_inactive_member_slot_is_expected_on_a_standby(me, slot, ok):
    snapshot = published(me)
    seen = replace(snapshot.seen, instance=replace(snapshot.seen.instance, active_slots=frozenset()))
    snapshot = replace(snapshot, seen=seen, report=replace(snapshot.report, slot_wal={slot: 1 << 30}))

    assert [passed for _, passed, *_ in slot_checks(CurrentStatus.at(snapshot, TAKEN_S))] == [ok]


@pytest.mark.parametrize(
    ("count", "mode", "k", "codes"),
    [(3, "quorum", 1, []), (2, "off", 0, ["cluster.few_voters"]), (5, "on", 1, ["sync.low_count"])],
)
def test_a_weak_topology_is_only_advice(count, mode, k, codes):
    view = {"problems": [], "primary": "pg1", "sync": {"mode": mode, "k": k}}
    view["members"] = [{"kind": "data", "version": "", "server_version": 0, "drift": []}] * count
    view["raft"] = {"members": {f"pg{n}": {"role": "voter"} for n in range(count)}}
    assert [(each["code"], each["severity"]) for each in cluster_findings(view)] == [(code, "advice") for code in codes]


def test_problems_come_first_and_each_entry_appears_once():
    rows = [(name, "host.time", "ok", "in time", "run chrony") for name in ("pg1", "pg2")]
    rows += [(name, "host.watchdog", "advice", "no watchdog", "add one") for name in ("pg1", "pg2")]
    rows += [(f"pg{n}", "disk", "degraded", f"pg{n}: {n}% free", "free space") for n in (1, 2)]
    rows += [("", "primary.none", "critical", "no primary", "wait")]
    found = [dict(zip(("member", "code", "severity", "detail", "remedy"), row, strict=True)) for row in rows]

    assert finding_lines(found) == [
        *("✗ no primary", "    wait", "! pg1: 1% free", "  pg2: 2% free", "    free space"),
        *("· pg1, pg2: no watchdog", "    add one", "3 problems, 1 suggestion, 2 checks passed (--all lists them)"),
    ]
    assert finding_lines(found, everything=True)[-2] == "✓ pg1, pg2: in time"
