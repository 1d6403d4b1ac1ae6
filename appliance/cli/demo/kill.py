"""`demo kill-primary`: simulate a crash of the primary or its host."""

import sys
import time

import psutil

from appliance.cli.client.demo_layout import DemoNode, Layout, chosen, write
from appliance.cli.client.target import GROUP
from appliance.cli.demo.processes import kill_all, postmaster
from appliance.cli.demo.status import member_roles
from appliance.cli.term.exits import Code, CommandError
from appliance.cli.term.output import say

HOST_AWAY_S = 5.0


def kill_primary(directory: str, *, host: bool) -> None:
    layout = Layout.load(chosen(directory))
    node = _primary(layout)
    try:
        if host:
            _kill_host(node)
        else:
            _kill_postmaster(node)
    except (psutil.AccessDenied, PermissionError):
        owner = layout.directory.owner()
        message = f"this demo runs as user {owner}; run this as root or {owner}"
        raise CommandError(Code.NOT_ALLOWED, message) from None


def _primary(layout: Layout) -> DemoNode:
    nodes = layout.entry_nodes if GROUP.selection is None else layout.group(GROUP.selection.number)
    roles = member_roles(layout)
    if not roles:
        raise CommandError(Code.UNREACHABLE, "no node answers; is the demo up? see `appliance demo status`")
    node = next((node for node in nodes if roles.get(node.name) == "primary"), None)
    if node is None:
        raise CommandError(Code.FAILED, "there is currently no primary; see `appliance status`")
    return node


def _kill_postmaster(node: DemoNode) -> None:
    process = postmaster(node)
    if process is None:
        raise CommandError(Code.FAILED, f"PostgreSQL is not running in {node.data_dir}")
    process.kill()
    say(sys.stdout, f"killed the postmaster of primary {node.name}, pid {process.pid}")


def _kill_host(node: DemoNode) -> None:
    """Kill all of a node's processes. Write the hold file first, so that the supervisor delays the restart."""
    write(node.hold, f"{time.clock_gettime(time.CLOCK_BOOTTIME) + HOST_AWAY_S}")
    count = kill_all(node)
    say(sys.stdout, f"killed all {count} processes of primary {node.name}; the node restarts in {HOST_AWAY_S:g} s")
