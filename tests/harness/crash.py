"""Crash a primary so that a standby takes over."""

import os
import signal

from tests.harness.cluster import Cluster, view_of
from tests.harness.node import Node
from tests.harness.places import give
from tests.harness.processes import send


def crash_and_fail_over(cluster: Cluster, primary: Node) -> None:
    """Kill the postmaster, and delay its restart until another member is elected.

    A primary that restarts before the election ends can win it. A starting postmaster writes postmaster.opts, and
    blocks while that is a FIFO without a reader.
    """
    options = primary.data_dir / "postmaster.opts"
    original = options.rename(primary.data_dir.parent / options.name)
    os.mkfifo(options, 0o600)
    give(options)
    others = {node.name for node in cluster} - {primary.name}
    send(primary.postmaster, signal.SIGKILL)
    try:
        cluster.wait_until(lambda: view_of(primary).get("primary") in others, 10, "a standby is elected")
    finally:
        with open(os.open(options, os.O_RDONLY | os.O_NONBLOCK), "rb") as pipe:
            original.rename(options)
            os.set_blocking(pipe.fileno(), True)
            pipe.read()
