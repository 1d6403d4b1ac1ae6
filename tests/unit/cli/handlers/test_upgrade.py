"""Which version may come into which cluster."""

import pytest

from appliance.cli.handlers.upgrade import checks

VIEW = {"format": 1, "can_lose": 1, "verdict": "healthy", "summary": ""}


@pytest.mark.parametrize(
    ("runs", "comes", "changes", "failed"),
    [
        ("0.9.3", "0.10.0rc1", {}, []),
        ("0.2.0", "0.1.4", {}, []),
        ("0.9.0", "1.0.0", {}, []),
        ("0.1.0", "0.3.0", {}, []),
        ("0.3.0", "0.1.0", {}, ["upgrade.step"]),
        ("", "0.1.0", {}, ["upgrade.step"]),
        ("0.2.0", "0.1.0", {"format": 2}, ["upgrade.format"]),
        ("0.1.0", "0.2.0", {"can_lose": 0, "verdict": "degraded"}, ["upgrade.spare"]),
    ],
)
def test_checks(runs, comes, changes, failed):
    view = VIEW | {"members": [{"name": "pg1", "version": runs}]} | changes
    assert [check.code for check in checks(view, [], comes, 1) if not check.ok] == failed


@pytest.mark.parametrize(
    ("kind", "phase", "ok", "named"),
    [
        ("switchover", "stopping", False, True),
        *((kind, "running", False, True) for kind in ("restore", "reinit", "restart", "repair", "upgrade", "unknown")),
        ("backup", "running", True, True),
        ("restart", "scheduled", True, False),
        ("restore", "failed", True, False),
    ],
)
def test_an_operation_that_changes_members_must_end_first(kind, phase, ok, named):
    found = checks(VIEW | {"members": []}, [{"id": "a1", "kind": kind, "phase": phase}], "0.4.0", 4)
    assert [(each.ok, f"{kind} a1" in each.detail) for each in found if each.code == "upgrade.idle"] == [(ok, named)]
