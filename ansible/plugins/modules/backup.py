DOCUMENTATION = """
module: backup
short_description: Enable backups and wait until the cluster can be restored
description:
  - Sets C(backup.enabled), runs the rolling restart that C(archive_mode) needs, and waits for the first backup.
  - Each step depends only on the cluster status, so a second run continues an interrupted one.
  - Ends with C(appliance backup check), which fails unless all members share the repository.
  - A standby cluster takes no backups. A linked standby site is prepared, so that they start when it takes over.
author: The pg-appliance authors
options:
  node_file:
    description: The node.yml that selects the cluster.
    type: path
    default: /etc/appliance/node.yml
  second:
    description: Also set C(backup.second), and wait for the first backup there. False never disables it.
    type: bool
    default: false
  timeout:
    description: Seconds to wait for the restart, and for the first backup. 0 waits for as long as they run.
    type: int
    default: 0
  overwrite:
    description: The dotted keys whose values may be replaced even if an operator has set them.
    type: list
    elements: str
    default: []
"""

import time

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.pg_appliance.cluster.plugins.module_utils import cli, owners

IDLE_LIMIT_S = 120
"""The cluster starts the first backup by itself, within seconds."""


def status(module):
    _, view, stderr = cli.run(module, "status")
    if not view:
        module.fail_json(msg=stderr)
    return view


def needs_restart(view):
    return any("archive_mode" in member["pending_restart"] for member in view["members"])


def repository(view, *, second):
    """Return the status of one repository, which is empty while it is disabled."""
    first = view.get("backup") or {}
    return (first.get("second") or {}) if second else first


def ready(view, *, second=False):
    return bool(repository(view, second=second).get("windows")) and not needs_restart(view)


def enable(module):
    owners.refuse_undoing(module, {"backup": {"enabled": True}})
    cli.change(module, "config", "set", "backup.enabled=true", "--reason=ansible")


def enable_second(module, view):
    """Enable the second repository if it is wanted. Return if changed."""
    if not module.params["second"] or repository(view, second=True):
        return False
    owners.refuse_undoing(module, {"backup": {"second": True}})
    if not module.check_mode:
        cli.change(module, "config", "set", "backup.second=true", "--reason=ansible")
    return True


def restart(module, view, options):
    cli.change(module, "reload", "--reason=ansible")  # afterwards, every member reports its pending restart
    can_switch = sum(member["kind"] == "data" for member in view["members"]) > 1
    cli.change(module, "restart", "--pending", *(["--rolling"] if can_switch else []), *options)


def run_options(limit_s):
    return ("--reason=ansible", *([f"--timeout={limit_s}s"] if limit_s else []))


def prepare_standby_site(module, view):
    """Restart for archive_mode now, so that the site needs no restart after it has taken over. Return if changed."""
    changed = not view.get("backup") or needs_restart(view)
    if changed and not module.check_mode:
        if not view.get("backup"):
            enable(module)
            cli.change(module, "reload", "--reason=ansible")
        if needs_restart(view := status(module)):
            restart(module, view, run_options(module.params["timeout"]))
    return enable_second(module, view) or changed


def first_backup(module, limit_s, *, second=False):
    """Restart PostgreSQL if needed. Repeat a failed backup once, so that its error is current."""
    options = run_options(limit_s)
    restarted, began_s = False, time.monotonic()
    active_s = began_s
    while True:
        view = status(module)
        backup = repository(view, second=second)
        if view["operation"] or any(repository(view, second=each).get("running") for each in (False, True)):
            active_s = time.monotonic()
        elif ready(view, second=second):
            return
        elif needs_restart(view) and not restarted:
            restart(module, view, options)
            restarted, began_s, active_s = True, time.monotonic(), time.monotonic()
        elif backup.get("last_backup") and not backup["last_backup"]["ok"]:
            cli.change(module, "backup", "now", *(["--repo", "2"] if second else []), *options)
            active_s = time.monotonic()
        if time.monotonic() > min(began_s + (limit_s or float("inf")), active_s + IDLE_LIMIT_S):
            problems = "; ".join(f"{problem['message']} ({problem['hint']})" for problem in view["problems"])
            where = " in the second repository" if second else ""
            module.fail_json(msg=f"there is no backup{where} yet: {problems or view['summary']}")
        time.sleep(1)


def main():
    options = {"second": {"type": "bool", "default": False}, "timeout": {"type": "int", "default": 0}}
    module = AnsibleModule({**cli.OPTIONS, **owners.OPTIONS, **options}, supports_check_mode=True)
    view = status(module)
    if view.get("standby") and view.get("site"):
        module.exit_json(changed=prepare_standby_site(module, view))
    if view.get("standby"):
        module.warn("a standby cluster takes no backups; run site.yml again after its promotion")
        module.exit_json(changed=False)
    awaits_second = module.params["second"] and not ready(view, second=True)
    changed = not ready(view) or awaits_second
    if module.check_mode:
        module.exit_json(changed=changed)
    if not view.get("backup"):
        enable(module)
    if not ready(view):
        first_backup(module, module.params["timeout"])
    if awaits_second:
        enable_second(module, status(module))
        first_backup(module, module.params["timeout"], second=True)
    code, checks, stderr = cli.run(module, "backup", "check")
    if code != 0:
        module.fail_json(msg=stderr, rc=code, checks=checks)
    module.exit_json(changed=changed)


if __name__ == "__main__":
    main()
