DOCUMENTATION = """
module: operation
short_description: Ask the cluster for a change and wait for its end
description: Runs a changing command of C(appliance); in check mode with C(--dry-run).
author: The pg-appliance authors
options:
  argv:
    description: The words after C(appliance).
    type: list
    elements: str
    required: true
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.pg_appliance.cluster.plugins.module_utils import cli


def main():
    options = {"argv": {"type": "list", "elements": "str", "required": True}}
    module = AnsibleModule(options, supports_check_mode=True)
    module.exit_json(changed=True, answer=cli.change(module, *module.params["argv"]))


if __name__ == "__main__":
    main()
