"""`edit-config --quiet`, and a rollback by a reader who cannot see the secrets."""

from dataclasses import replace

from appliance.cluster.records import Config


def test_quiet_lists_no_changes(appliance, config):
    assert "ttl" in appliance("edit-config", "-s", "ttl=8s", "--force", "--config", config).err
    found = appliance("edit-config", "-q", "-s", "ttl=9s", "--force", "--config", config)
    assert (found.code, found.err) == (0, "")


def test_a_rollback_to_hidden_values_is_refused(appliance, node, url):
    old = Config(2, {"postgresql": {"parameters": {"app.key": "old"}}})
    node.value = replace(node.value, state=replace(node.value.state, configs=(old,)))
    found = appliance("config", "rollback", "2", "--yes", "--api", url)
    assert (found.code, "hidden values" in found.err, node.requests) == (6, True, [])
