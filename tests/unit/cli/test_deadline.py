"""Only the default timeout counts from the last progress."""

from types import SimpleNamespace

import pytest

from appliance.cli.client import deadline as module
from appliance.cli.options import timeout_of


@pytest.mark.parametrize(
    ("given", "view", "position", "passed"),
    [
        (None, {"progressing": True}, 1, False),
        (None, {}, 2, False),
        (None, {}, 1, True),
        (None, {}, None, True),
        ("60s", {"progressing": True}, 2, True),
    ],
)
def test_progress_extends_only_the_default(monkeypatch, given, view, position, passed):
    monkeypatch.setattr(module, "time", clock := SimpleNamespace(monotonic=lambda: 0))
    deadline = module.Deadline(timeout_of(given, "60s"))
    deadline.observe({}, 1)
    clock.monotonic = lambda: 61

    deadline.observe(view, position)

    assert deadline.passed == passed
