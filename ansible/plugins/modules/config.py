DOCUMENTATION = """
module: config
short_description: Change settings in the cluster configuration
description:
  - Other settings stay unchanged, and null resets a setting. In check mode every member validates them.
  - The section C(standby_cluster) is never changed, because that could demote or promote the cluster.
  - It fails instead of dropping an object for an C(absent) entry that was meant for an earlier one.
  - It fails instead of undoing a change that no playbook has made.
author: The pg-appliance authors
options:
  node_file:
    description: The node.yml that selects the cluster.
    type: path
    default: /etc/appliance/node.yml
  settings:
    description: Nested like the cluster configuration. Secrets, commands and custom parameters are hidden.
    type: dict
    required: true
  overwrite:
    description: The dotted keys whose values may be replaced even if an operator has set them.
    type: list
    elements: str
    default: []
"""

import json
import shlex

from ansible_collections.pg_appliance.cluster.plugins.module_utils import cli, owners
from ansible_collections.pg_appliance.cluster.plugins.module_utils.discreet import Discreet
from ansible_collections.pg_appliance.cluster.plugins.module_utils.owners import REASON, differences

SOURCE = "standby_cluster"


def role_warning(document, settings):
    """Return a warning if the settings ask for a demotion or a promotion, or else an empty string."""
    if SOURCE not in settings or bool(settings[SOURCE]) == bool(document.get(SOURCE)):
        return ""
    role, command = ("not a standby cluster", "demote") if settings[SOURCE] else ("a standby cluster", "promote")
    return f"{SOURCE} is ignored: this is {role}; remove the setting, or run `appliance {command}-cluster`"


def absent_keys(document):
    declared = {key: document[key] for key in ("roles", "databases") if key in document}
    given = (key for key, _, value in differences({}, declared) if value)
    return {key.removesuffix(".absent") for key in given if key.endswith(".absent")}


def stale_drops(settings, versions):
    """Return the `absent` keys that the inventory may have had before their objects existed. Newest version first.

    At the first run, the data may come from a backup or an adoption. A schema is dropped only if it is empty.
    """
    new = absent_keys(settings) - absent_keys(versions[0]["document"])
    last_run = next((each["document"] for each in versions if each["reason"] == REASON), None)
    return {key for key in new if ".schemas." not in key} if last_run is None else new & absent_keys(last_run)


def refuse_stale_drops(module, settings):
    if not (stale := stale_drops(settings, owners.history(module))):
        return
    code, plan, stderr = cli.run(module, "config", "apply", "-", "--dry-run", data=json.dumps(settings))
    if code != 0:
        module.fail_json(msg=stderr, rc=code)
    for key in sorted(stale):
        if any(f"{check['detail']} ".startswith(f"DROPS {key} ") for check in plan.get("checks", ())):
            setting = shlex.quote(f"{key}.absent=true")
            fix = f"remove it from appliance_config, or drop it with `appliance config set {setting}`"
            module.fail_json(msg=f"{key}: the absent entry may be older than the object; {fix}")


def main():
    options = {**cli.OPTIONS, **owners.OPTIONS, "settings": {"type": "dict", "required": True}}
    module = Discreet(options, supports_check_mode=True)
    code, held, stderr = cli.run(module, "config", "show")
    if code != 0:
        module.fail_json(msg=stderr, rc=code)
    module.stored = held["document"]
    if warning := role_warning(held["document"], module.params["settings"]):
        module.warn(warning)
    settings = {key: value for key, value in module.params["settings"].items() if key.partition(".")[0] != SOURCE}
    found = list(differences(held["document"], settings))
    if found:
        owners.refuse_undoing(module, settings)
        if absent_keys(settings):
            refuse_stale_drops(module, settings)
        held = cli.change(module, "config", "apply", "-", "--reason", REASON, data=json.dumps(settings))
    stored = held.get("document", {}) if held else settings
    declares = bool(stored.get("roles") or stored.get("databases"))
    diff = {"before": {key: old for key, old, _ in found}, "after": {key: new for key, _, new in found}}
    module.exit_json(changed=bool(found), diff=diff, declares=declares)


if __name__ == "__main__":
    main()
