"""Run this host's `appliance` command from a module."""

import json
import os

HOME = "/opt/pg-appliance"
PROGRAM = f"{HOME}/current/bin/appliance"
CONFIG = "/etc/appliance/node.yml"
OPTIONS = {"node_file": {"type": "path", "default": CONFIG}}
"""Every module that calls `run` has these options."""


def run(module, *arguments, data=None):
    """Return the exit code, the JSON output (or None) and stderr."""
    if not os.path.exists(PROGRAM):
        return 127, None, "pg-appliance is not installed on this host; run site.yml"
    command = [PROGRAM, "--config", module.params["node_file"], *arguments, "--output", "json"]
    code, stdout, stderr = module.run_command(command, data=data, expand_user_and_vars=False)
    return code, json.loads(stdout) if stdout.strip() else None, stderr.strip()


def change(module, *arguments, data=None):
    """Run a command that changes the cluster, with `--dry-run` in check mode. A refusal fails the task."""
    code, document, stderr = run(module, *arguments, "--dry-run" if module.check_mode else "--yes", data=data)
    if code != 0 and " is stored, but " in stderr:  # a declaration may need the restart that follows
        module.warn(stderr)
    elif code != 0:
        module.fail_json(msg=stderr, rc=code)
    return document


def running_major(view):
    """Return the PostgreSQL major version of the primary or the standby leader, or 0 if it is unknown."""
    leaders = (member for member in view.get("members", ()) if member["role"] in {"primary", "standby_leader"})
    return (next(leaders, {}).get("server_version") or 0) // 10000
