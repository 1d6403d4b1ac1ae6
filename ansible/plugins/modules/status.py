DOCUMENTATION = """
module: status
short_description: How the cluster is, as the node of this host sees it
description: Returns C(view), which is what C(appliance status -o json) prints; empty where no node answers.
author: The pg-appliance authors
options:
  wait_for:
    description:
      - V(members) waits until there is a quorum and every replica's node has announced itself.
      - V(whole) is the quorum guard. Every member is there and streams, and nothing is under way.
      - V(routed) also waits for virtual IPs and PgBouncer, and warns of every problem that is left.
    type: str
    choices: [nothing, members, whole, routed]
    default: nothing
  without:
    description: A member that need not be there.
    type: str
    default: ""
  timeout:
    description: In seconds; then the task fails with what is missing.
    type: int
    default: 30
"""

import time

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.pg_appliance.cluster.plugins.module_utils import cli

FRESH_S = 2.0


def missing(view, wait_for, without):
    if not view["quorum"]:
        yield f"no quorum {view['waiting_for']}".strip()
    members = {member["name"]: member for member in view["members"]}
    yield from (f"{name} has not come" for name in view["raft"]["members"] if name not in (*members, without))
    if wait_for == "members":
        return
    if not view["primary"] or view["operation"] or not view["sync"]["settled"]:
        yield f"the roles are not settled: {view['summary']}"
    yield from (f"{name} {why}" for name in members if name != without and (why := _unwell(members[name])))
    if wait_for == "routed":
        yield from (problem["message"] for problem in view["problems"] if problem["code"] == "routing.failed")


def _unwell(member):
    if member["reported_age_s"] is None or member["reported_age_s"] > FRESH_S:
        return "is silent"
    if member["kind"] != "learner" and member["raft"]["role"] != "voter":
        return "has no vote yet"
    well = {"running"} if member["role"] == "primary" else {"streaming", "in archive recovery"}
    return "" if member["kind"] == "witness" or member["state"] in well else f"is {member['state']} ({member['doing']})"


def main():
    options = {
        "wait_for": {"choices": ["nothing", "members", "whole", "routed"], "default": "nothing"},
        "without": {"default": ""},
        "timeout": {"type": "int", "default": 30},
    }
    module = AnsibleModule(options, supports_check_mode=True)
    wait_for, until_s = module.params["wait_for"], time.monotonic() + module.params["timeout"]
    while True:
        _, view, said = cli.run(module, "status")
        reasons = list(missing(view, wait_for, module.params["without"])) if view else [said]
        if wait_for == "nothing" or not reasons:
            break
        if time.monotonic() > until_s:
            module.fail_json(msg=f"the cluster is not ready: {'; '.join(reasons)}")
        time.sleep(0.5)
    for problem in view["problems"] if wait_for == "routed" else ():
        module.warn(f"{problem['code']}: {problem['message']}; {problem['hint']}")
    module.exit_json(changed=False, view=view or {})


if __name__ == "__main__":
    main()
