DOCUMENTATION = """
module: stanzas
short_description: List the stanzas in which a cluster has backups
description:
  - Reads the first repository with the pgBackRest configuration that the running node has written.
  - Returns C(stanzas), oldest backup first. If the repository cannot be read, C(problem) says why.
author: The pg-appliance authors
options:
  cluster:
    description: The cluster's name, with which its stanzas begin.
    type: str
    required: true
  state_dir:
    description: The node's state directory.
    type: path
    required: true
  owner:
    description: The user of the node.
    type: str
    required: true
  program:
    description: The path of pgBackRest.
    type: str
    default: pgbackrest
  target_time:
    description: Read a versioned bucket as it was at this time.
    type: str
    default: ""
"""

import json
import os
import re
import time

from ansible.module_utils.basic import AnsibleModule

CONFIG_LIMIT_S = 30
"""The node writes the configuration within seconds after its start."""
READABLE = (0, 1, 2, 3)
"""Status codes of `pgbackrest info`: sound, or without a stanza or a backup."""


def stanzas_of(cluster, info):
    """Return the cluster's stanzas that have a backup. Raise ValueError for one that cannot be read."""
    pattern = re.escape(cluster.replace(".", "-")) + r"-[0-9a-f]{8}(-repo2)?"
    found = []
    for stanza in info:
        status = stanza["repo"][0]["status"] if stanza.get("repo") else stanza["status"]
        is_own = re.fullmatch(pattern, stanza["name"])
        # An unreachable repository is listed as one stanza of this name.
        if status["code"] not in READABLE and (is_own or stanza["name"] == "[invalid]"):
            raise ValueError(f"{stanza['name']}: {status['message'].splitlines()[0]}")
        if is_own and stanza["backup"]:
            newest = stanza["backup"][-1]
            finished = time.strftime("%Y-%m-%d %H:%M:%S+00", time.gmtime(newest["timestamp"]["stop"]))
            version = stanza["db"][-1]["version"]
            summary = (
                f"{stanza['name']} (PostgreSQL {version}, {newest['info']['size'] >> 20} MiB, backup of {finished})"
            )
            found.append({"name": stanza["name"], "finished": finished, "summary": summary})
    return sorted(found, key=lambda each: each["finished"])


def read_info(module):
    """Raise ValueError if the repository cannot be read."""
    config = os.path.join(module.params["state_dir"], "backup", "pgbackrest.conf")
    until_s = time.monotonic() + CONFIG_LIMIT_S
    while not os.path.exists(config):
        if time.monotonic() > until_s:
            raise ValueError(f"the node has not written {config}; check the repository's variables and secrets")
        time.sleep(0.2)
    command = ["runuser", "-u", module.params["owner"], "--", module.params["program"], f"--config={config}", "info"]
    command += ["--output=json", "--log-level-console=off", "--log-level-stderr=error", "--io-timeout=20"]
    if module.params["target_time"]:
        command += ["--repo=1", f"--repo-target-time={module.params['target_time']}"]
    code, stdout, stderr = module.run_command(command, cwd="/", expand_user_and_vars=False, errors="replace")
    if code != 0:
        raise ValueError((stderr or stdout).strip())
    try:
        return json.loads(stdout, strict=False)
    except ValueError:
        raise ValueError("the output of pgBackRest is not JSON; check appliance_backup_cipher_pass") from None


def main():
    options = {
        "cluster": {"required": True},
        "state_dir": {"type": "path", "required": True},
        "owner": {"required": True},
        "program": {"default": "pgbackrest"},
        "target_time": {"default": ""},
    }
    module = AnsibleModule(options, supports_check_mode=True)
    try:
        found = stanzas_of(module.params["cluster"], read_info(module))
    except ValueError as error:
        module.exit_json(changed=False, stanzas=[], problem=str(error))
    module.exit_json(changed=False, stanzas=found, problem="")


if __name__ == "__main__":
    main()
