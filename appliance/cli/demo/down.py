"""`demo down`: stop all of a demo's processes and remove its files."""

import contextlib
import shutil
import signal
import sys

import psutil

from appliance.cli.client.demo_layout import MANIFEST, Layout, chosen, is_demo, supervisor_log
from appliance.cli.demo.processes import end_leftovers, noted, send, wait_gone
from appliance.cli.demo.router import stop_router
from appliance.cli.term.exits import Code, CommandError
from appliance.cli.term.output import say
from appliance.words import counted

SUPERVISOR_LIMIT_S = 100.0


def down(directory: str, *, keep: bool) -> None:
    place = chosen(directory)
    if not is_demo(place):
        say(sys.stderr, f"no demo in {place}: nothing to stop")
        return
    layout = Layout.load(place)
    try:
        _end(layout)
        if not keep:
            _remove(layout)
    except (psutil.AccessDenied, PermissionError):
        owner = place.owner()
        message = f"the demo in {place} belongs to {owner}; run this as root or {owner}"
        raise CommandError(Code.NOT_ALLOWED, message) from None
    say(sys.stdout, f"kept {place}" if keep else f"removed {place}")


def _end(layout: Layout) -> None:
    supervisor = noted(layout.supervisor_file)
    if supervisor is not None:
        send([supervisor], signal.SIGTERM)
        if not wait_gone([supervisor], SUPERVISOR_LIMIT_S):
            send([supervisor], signal.SIGKILL)
        say(sys.stdout, f"stopped the supervisor (pid {supervisor.pid}) and its nodes")
    # A supervisor that was killed leaves its router and its nodes behind.
    stop_router(layout)
    nodes = [process for node in layout.all_nodes if (process := noted(node.pid_file)) is not None]
    send(nodes, signal.SIGINT)
    wait_gone(nodes, SUPERVISOR_LIMIT_S)
    killed = end_leftovers(layout.all_nodes)
    if nodes or killed:
        say(sys.stdout, f"stopped {counted(len(nodes), 'node')} without a supervisor; processes killed: {killed}")


def _remove(layout: Layout) -> None:
    """Remove only the demo's own files. The manifest goes last, so that an interrupted removal can be repeated."""
    parts = {node.directory.parent for node in layout.all_nodes if node.site or node.group} | {layout.router.directory}
    for directory in (*(node.directory for node in layout.all_nodes), *parts, layout.certificates, layout.repository):
        with contextlib.suppress(FileNotFoundError):
            shutil.rmtree(directory)
    for file in (supervisor_log(layout.directory), layout.supervisor_file, layout.ready_file, layout.bundle):
        file.unlink(missing_ok=True)
    for file in (*layout.directory.glob("appliance_commit_wait-*"), *layout.directory.glob("appliance_sessions-*")):
        file.unlink()
    (layout.directory / MANIFEST).unlink()
    try:
        layout.directory.rmdir()  # only if it is empty
    except OSError as error:
        say(sys.stderr, f"{layout.directory} was not removed: {(error.strerror or str(error)).lower()}")
