"""Which version may come into which cluster."""

import pytest

from appliance.cli.handlers.upgrade import checks

VIEW = {"format": 1, "can_lose": 1, "verdict": "healthy", "summary": "", "operation": None}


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
        ("0.1.0", "0.2.0", {"operation": {"kind": "reinit", "id": "a"}}, ["upgrade.idle"]),
    ],
)
def test_checks(runs, comes, changes, failed):
    view = VIEW | {"members": [{"name": "pg1", "version": runs}]} | changes
    assert [check.code for check in checks(view, comes, 1) if not check.ok] == failed
