DOCUMENTATION = """
module: config
short_description: Settings of the cluster's configuration document
description: What is not named stays as it is, and null takes a setting back. In check mode every member tries them.
author: The pg-appliance authors
options:
  settings:
    description: In the shape of the document. A text that speaks of a password, secret, token or key is never shown.
    type: dict
    required: true
"""

import json
import re

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.pg_appliance.cluster.plugins.module_utils import cli

_SECRET = re.compile(r"(pass(word|wd|phrase)?|secret|token|key)\W*[=: ]|://[^/\s]*@", re.IGNORECASE)


class Discreet(AnsibleModule):
    """`no_log` on the option would hide every value, and leave nothing of the diff."""

    def _log_invocation(self):
        self.no_log_values.update(secrets(self.params))
        super()._log_invocation()


def secrets(value, name=""):
    if isinstance(value, dict):
        return {found for key in value for found in secrets(value[key], key)}
    if isinstance(value, list):
        return {found for item in value for found in secrets(item, name)}
    return {value} if value and isinstance(value, str) and _SECRET.search(f"{name}={value}") else set()


def differences(document, patch, above=""):
    """Dotted key, what it is, what it is to be."""
    for key, wanted in patch.items():
        present = document.get(key) if isinstance(document, dict) else None
        if isinstance(wanted, dict):
            yield from differences(present, wanted, f"{above}{key}.")
        elif present != wanted:
            yield f"{above}{key}", present, wanted


def main():
    module = Discreet({"settings": {"type": "dict", "required": True}}, supports_check_mode=True)
    code, held, said = cli.run(module, "config", "show")
    if code != 0:
        module.fail_json(msg=said, rc=code)
    module.no_log_values.update(secrets(held["document"]))
    found = list(differences(held["document"], module.params["settings"]))
    if found:
        cli.change(module, "config", "apply", "-", "--reason", "ansible", data=json.dumps(module.params["settings"]))
    diff = {"before": {key: old for key, old, _ in found}, "after": {key: new for key, _, new in found}}
    module.exit_json(changed=bool(found), diff=diff)


if __name__ == "__main__":
    main()
