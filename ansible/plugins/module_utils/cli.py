"""The command `appliance` of this host, for modules."""

import json
import os

HOME = "/opt/pg-appliance"
PROGRAM = f"{HOME}/current/bin/appliance"
CONFIG = "/etc/appliance/node.yml"


def run(module, *words, data=None):
    """Exit code, the JSON document that it printed or None, and what it said beside that."""
    if not os.path.exists(PROGRAM):
        return 127, None, "the appliance is not installed here; run site.yml"
    command = [PROGRAM, "--config", CONFIG, *words, "--output", "json"]
    code, printed, said = module.run_command(command, data=data, expand_user_and_vars=False)
    return code, json.loads(printed) if printed.strip() else None, said.strip()


def change(module, *words, data=None):
    """In check mode the cluster makes its checks and no more. What is refused fails the task."""
    code, document, said = run(module, *words, "--dry-run" if module.check_mode else "--yes", data=data)
    if code != 0:
        module.fail_json(msg=said, rc=code)
    return document
