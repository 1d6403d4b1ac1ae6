"""The findings that `appliance doctor` prints."""

from dataclasses import replace

import pytest

from appliance.cli.handlers.config import patch_of
from appliance.cli.handlers.doctor import cluster_findings, described, finding_lines, with_acceptances
from appliance.cluster.config import ConfigError, read_policy
from appliance.features.slots.status import slot_checks
from appliance.node.routing.pgbouncer_checks import role_check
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
    seen = replace(snapshot.observation, instance=replace(snapshot.observation.instance, active_slots=frozenset()))
    snapshot = replace(snapshot, observation=seen, report=replace(snapshot.report, slot_wal={slot: 1 << 30}))

    assert [passed for _, passed, *_ in slot_checks(CurrentStatus.at(snapshot, TAKEN_S))] == [ok]


@pytest.mark.parametrize(
    ("count", "mode", "k", "codes"),
    [(3, "quorum", 1, []), (2, "off", 0, ["cluster.few_voters"]), (5, "on", 1, ["sync.low_count"])],
)
def test_a_weak_topology_is_only_advice(count, mode, k, codes):
    view = {"problems": [], "notices": [], "primary": "pg1", "sync": {"mode": mode, "k": k}}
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
        *("✗ no primary", "    wait [primary.none]", "! pg1: 1% free", "  pg2: 2% free", "    free space [disk]"),
        *(
            "· pg1, pg2: no watchdog",
            "    add one [host.watchdog]",
            "3 problems, 1 suggestion, 2 checks passed (--all lists them)",
        ),
    ]
    assert finding_lines(found, everything=True)[-2] == "✓ pg1, pg2: in time"


def test_an_acceptance_covers_its_finding_but_no_current_problem_and_no_unknown_host():
    rows = [("pg1", "host.swappiness"), ("pg2", "host.swappiness"), ("pg2", "member.silent"), ("pg3", "host.unasked")]
    found = [{"member": m, "code": code, "severity": "degraded", "detail": code, "remedy": ""} for m, code in rows]
    keys = ("host.swappiness@pg1", "member.silent", "host.unasked", "host.swapiness")
    patch = patch_of([f"accepted_findings.{key}=no swap: #1 [sic]" for key in keys])
    view = {"accepted_findings": read_policy(patch).accepted_findings, "problems": [{"code": "member.silent"}]}

    result = with_acceptances(found, view)

    assert [each["severity"] for each in result] == ["accepted", *["degraded"] * 3, *["advice"] * 3]
    assert result[0]["remedy"] == "accepted: no swap: #1 [sic]"
    assert "host.swapiness is accepted, but it matches no finding" in [each["detail"] for each in result]
    assert finding_lines(result)[-1] == "3 problems, 3 suggestions, 1 accepted"


@pytest.mark.parametrize(
    "given", ["host.busy", {"host.busy": " "}, {"host.busy": True}, {"busy": "why"}, {"a.b": "\n."}]
)
def test_an_acceptance_needs_a_code_and_a_reason(given):
    with pytest.raises(ConfigError, match="accepted_findings"):
        read_policy({"accepted_findings": given})


@pytest.mark.parametrize(
    ("version", "roles", "is_pooled", "is_patched", "expected"),
    [
        ((1, 26, 1), 2, True, False, (False, False)),
        ((), 2, True, False, (False, False)),
        ((1, 24, 1), 1, True, False, (False, True)),
        ((1, 24, 1), 2, True, True, (True, False)),
        ((1, 18, 0), 2, False, False, (True, False)),
        ((1, 26, 2), 2, True, False, (True, False)),
    ],
)
def test_a_pgbouncer_that_mixes_roles_does_not_pass(version, roles, is_pooled, is_patched, expected):
    check = role_check(version, roles, is_pooled=is_pooled, is_patched=is_patched)
    assert (check.ok, check.advice) == expected
