DOCUMENTATION = """
module: status
short_description: Report the cluster status as this host's node sees it
description:
  - Returns C(view), the output of C(appliance status -o json). It is empty if the node does not respond.
  - Returns C(major), the PostgreSQL major version of the primary or the standby leader, or 0.
author: The pg-appliance authors
options:
  node_file:
    description: The node.yml that selects the cluster.
    type: path
    default: /etc/appliance/node.yml
  wait_for:
    description:
      - V(members) waits until there is a quorum and every Raft peer has registered as a member.
      - V(whole) protects the quorum. It waits until every member is up, standbys stream, and the primary is settled.
        No restore, reinit, repair, extract or restart may be running.
      - V(routed) also waits for virtual IPs and PgBouncer, and warns about each remaining problem.
        Of those operations, it waits only for a restore.
      - V(citus) waits for the members, and until the primary has set up Citus.
      - V(registered) also waits until the coordinator has current rows for this Citus group.
    type: str
    choices: [nothing, members, whole, routed, citus, registered]
    default: nothing
  without:
    description: A member that may be offline.
    type: str
    default: ""
  fit:
    description: Also wait until this member has passed its fitness checks. Fail at once if it has a fault.
    type: bool
    default: false
  synchronous:
    description: Also wait for this many synchronous standbys.
    type: int
    default: 0
  timeout:
    description: Seconds to wait. The task then fails and reports what is missing.
    type: int
    default: 30
  since_progress:
    description: Count O(timeout) from the last progress of a copy, a recovery or similar work.
    type: bool
    default: false
"""

import time

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.pg_appliance.cluster.plugins.module_utils import cli
from ansible_collections.pg_appliance.cluster.plugins.module_utils.discreet import hidden

FRESH_S = 2.0


def missing(view, wait_for, without):
    if not view["quorum"]:
        yield f"no quorum {view['waiting_for']}".strip()
    members = {member["name"]: member for member in view["members"]}
    yield from (
        f"{name} has not registered with the cluster"
        for name in view["raft"]["members"]
        if name not in (*members, without)
    )
    if wait_for in {"citus", "registered"}:
        yield from _missing_for_citus(view, registered=wait_for == "registered")
    if wait_for not in {"whole", "routed"}:
        return
    if standby := view.get("standby"):
        if standby["stage"] != "following" or view["operation"]:
            yield f"the standby cluster is not stable yet: {view['summary']}"
    elif not view["primary"] or view["operation"] or not view["sync"]["settled"]:
        yield f"the primary or its synchronous standbys are not stable yet: {view['summary']}"
    yield from (f"{name} {why}" for name in members if name != without and (why := _not_ready(members[name])))
    if (upgrade := view.get("upgrade")) and upgrade["phase"] == "unfinished" and upgrade["kept"] != without:
        yield "a major upgrade is unfinished: run upgrade_postgres.yml with appliance_upgrade_step=finish or rollback"
    if wait_for == "routed":
        yield from (problem["message"] for problem in view["problems"] if problem["code"] == "routing.failed")


def running_work(operations, without, wait_for="whole"):
    """Members can look healthy between the steps of these operations. Only a restore keeps clients out."""
    kinds = {"restore", "reinit", "repair", "extract", "restart"} if wait_for == "whole" else {"restore"}
    for each in operations:
        running = each["phase"] not in {"scheduled", "done", "failed", "cancelled"}
        ignored = each["kind"] == "reinit" and {step["member"] for step in each["steps"]} == {without}
        if running and each["kind"] in kinds and not ignored:
            yield f"{each['kind']} {each['id']} is in progress"


def _missing_for_citus(view, *, registered):
    if not (citus := view.get("citus")):
        yield "the cluster configuration has no section citus"
        return
    own = next(group for group in citus["groups"] if group["group"] == citus["group"])
    if not own["primary"] or any(problem["code"] == "citus.not_ready" for problem in view["problems"]):
        pending = any(member["pending_restart"] for member in view["members"])
        yield "Citus is not set up yet" + (": allow a restart with appliance_restart_pending=true" if pending else "")
    elif registered and own["registration"] != "current":
        yield f"its rows in pg_dist_node are {own['registration']}: run `appliance citus status` at the coordinator"
    else:
        return
    yield from (problem["message"] for problem in view["problems"])


def _missing_for_service(module, view):
    if module.params["fit"]:
        own = next((member for member in view["members"] if member["name"] == view["node"]), {})
        if own.get("faults"):
            module.fail_json(msg=f"{view['node']} is unfit: {'; '.join(own['faults'])}; run `appliance doctor`")
        if not own.get("fit"):
            yield f"{view['node']} has not finished its fitness checks"
    if (wanted := module.params["synchronous"]) and len(view["sync"]["members"]) < wanted:
        yield f"fewer than {wanted} standbys are synchronous"


def _not_ready(member):
    if member["reported_age_s"] is None or member["reported_age_s"] > FRESH_S:
        return "is not reporting"
    if member["kind"] != "learner" and member["raft"]["role"] != "voter":
        return "is not a Raft voter yet"
    well = {"running"} if member["role"] == "primary" else {"streaming", "in archive recovery"}
    return "" if member["kind"] == "witness" or member["state"] in well else f"is {member['state']} ({member['doing']})"


def firewalls(module):
    """Name a running firewall of the distribution. By default, these block all ports between the members."""
    for name in ("firewalld", "ufw"):
        if module.run_command(["systemctl", "is-active", "--quiet", name])[0] == 0:
            yield f"{name} runs on this host: check that it opens the Raft, PostgreSQL and HTTP ports"


def hide_secrets(view):
    """The command line runs as root, so its status has the values of all parameters."""
    for member in view.get("members", ()):
        for name, values in member["pending_restart"].items():
            values.update({key: hidden(value, f"parameters.{name}") for key, value in values.items()})
        for line in member["drift"]:
            line["value"] = hidden(line["value"], f"parameters.{line['name']}")


def main():
    options = {
        "wait_for": {"choices": ["nothing", "members", "whole", "routed", "citus", "registered"], "default": "nothing"},
        "without": {"default": ""},
        "fit": {"type": "bool", "default": False},
        "synchronous": {"type": "int", "default": 0},
        "timeout": {"type": "int", "default": 30},
        "since_progress": {"type": "bool", "default": False},
    }
    module = AnsibleModule({**cli.OPTIONS, **options}, supports_check_mode=True)
    wait_for, until_s = module.params["wait_for"], time.monotonic() + module.params["timeout"]
    while True:
        _, view, stderr = cli.run(module, "status")
        reasons = list(missing(view, wait_for, module.params["without"])) if view else [stderr]
        reasons += _missing_for_service(module, view) if view else ()
        if wait_for in {"whole", "routed"} and not reasons:
            code, operations, stderr = cli.run(module, "operations", "list")
            reasons += [stderr] if code else running_work(operations, module.params["without"], wait_for)
        if wait_for == "nothing" or not reasons:
            break
        if module.params["since_progress"] and view and view.get("progressing"):
            until_s = time.monotonic() + module.params["timeout"]
        if time.monotonic() > until_s:
            module.fail_json(msg=f"the cluster is not ready: {'; '.join((*reasons, *firewalls(module)))}")
        time.sleep(0.5)
    for problem in view["problems"] if wait_for == "routed" else ():
        module.warn(f"{problem['code']}: {problem['message']}; {problem['hint']}")
    hide_secrets(view or {})
    module.exit_json(changed=False, view=view or {}, major=cli.running_major(view or {}))


if __name__ == "__main__":
    main()
