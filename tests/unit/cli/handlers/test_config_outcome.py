"""A change is called "in effect" only if nothing says otherwise, and the records name what has changed."""

from types import SimpleNamespace

import pytest

from appliance.cli.handlers import config_outcome
from appliance.cluster.config import read_policy
from appliance.features.declared.preloading import not_preloaded
from appliance.status.config_changes import changes

NEW = {"postgresql": {"parameters": {"work_mem": "8MB"}}}
OVERRIDE = {"member": "n1", "name": "work_mem", "value": "1MB", "source": "node.yml", "is_partial": False}


def result(member=None, found=None, new=NEW):
    loaded = {"name": "n1", "role": "primary", "state": "running", "config_loaded": True, "pending_restart": {}}
    view = {"config_version": 2, "members": [loaded | (member or {})]}
    overrides = {"overrides": [], "at_login": [], "silent": []} | (found or {})
    return config_outcome.lines(SimpleNamespace(cluster=lambda: view, read=lambda _: overrides), 2, {}, new)


def test_a_confirmed_change_is_in_effect():
    assert result() == ["✓ version 2 is in effect"]


@pytest.mark.parametrize(
    ("situation", "words"),
    [
        ({"member": {"pending_restart": {"x": {"old_value": "1", "new_value": "2"}}}}, "1 is still in force on n1"),
        ({"member": {"state": "stopped", "config_loaded": None}}, "its PostgreSQL is not up"),
        ({"member": {"state": "unknown", "config_loaded": None}}, "n1 has not confirmed it"),
        ({"found": {"overrides": [OVERRIDE]}}, "node.yml overrides it with 1MB on n1"),
        ({"found": {"silent": ["n1"]}}, "cannot check"),
        ({"new": {"postgresql": {"parameters": {"work_mem": "8MB"}}, "ttl": "9s"}}, "next primary election"),
    ],
)
def test_anything_else_is_only_stored(situation, words):
    headline, *details = result(**situation)
    assert ("in effect" in headline, words in " ".join(details)) == (False, True)


def test_secrets_are_hidden_but_their_change_is_listed():
    old, new = (
        {"postgresql": {"parameters": {"archive_command": secret}, "pg_hba": [f"host all all all ldap x={secret}"]}}
        for secret in ("hunter1", "hunter2")
    )
    rows = changes(old, new, hide_secrets=True)
    assert ([row[0] for row in rows], "hunter" in str(rows)) == (
        ["postgresql.parameters.archive_command", "postgresql.pg_hba"],
        False,
    )


@pytest.mark.parametrize(
    ("configured", "running", "after_restart", "words"),
    [
        ("", "", {}, "shared_preload_libraries=pg_cron`, then `appliance restart --pending --rolling`"),
        ("", "auto_explain", {}, "=auto_explain,pg_cron`"),
        ("pg_cron", "", {"n1": "pg_cron"}, "; run `appliance restart --pending --rolling`"),
        ("pg_cron", "", {}, "that node.yml or ALTER SYSTEM sets on n1"),
        ("", '"$libdir/pg_cron.so", x', {}, None),
    ],
)
def test_an_extension_names_the_step_that_is_left(configured, running, after_restart, words):
    document = {
        "databases": {"postgres": {"extensions": {"pg_cron": {}, "pg_trgm": {}}}},
        "postgresql": {"parameters": {"shared_preload_libraries": configured}},
    }
    lines = list(not_preloaded(read_policy(document), {"n1": running}, after_restart))
    assert lines == [] if words is None else words in lines[0]
