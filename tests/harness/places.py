"""Where a test's cluster lives: a directory of its own that the nodes' user may enter, and ports that nobody uses."""

import os
import random
import socket
import tempfile
from itertools import cycle, islice
from pathlib import Path

from appliance.node.runtime.privileges import run_user
from tests.suite.plugin import SCRATCH

PORTS = range(20000, 32000)
"""below the range that the kernel gives to outgoing connections: a port of a dead node must stay free"""
WORKER = "PYTEST_XDIST_WORKER"
DISK = "/var/tmp"


def fresh_directory(*, on_disk: bool = False) -> Path:
    """Create a directory with a path that is short enough for unix sockets and open to the nodes' user.

    Under pytest it is in memory where that is possible, so that one worker's fsync does not delay the other's.
    """
    parent = DISK if on_disk else os.environ.get(SCRATCH, DISK)
    directory = Path(tempfile.mkdtemp(prefix="pga-", dir=parent))
    give(directory)
    return directory


def give(path: Path) -> None:
    """To the user that nodes run as."""
    if os.geteuid() == 0:
        user = run_user()
        os.chown(path, user.pw_uid, user.pw_gid)


def free_ports(count: int) -> list[int]:
    """Neighbours, free at this moment.

    A member that is down is still called. So each of pytest's workers has a share of its own, and goes through all of
    it before it gives a port out again.
    """
    for _ in range(100):
        ports = list(islice(_next_ports, count))
        if ports == sorted(ports) and all(map(_free, ports)):
            return ports
    raise RuntimeError(f"no {count} free ports in a row between {PORTS.start} and {PORTS.stop}")


def _share() -> list[int]:
    """From anywhere on: two runs may be under way."""
    of = max(4, int(os.environ.get(f"{WORKER}_COUNT", "1")))
    size, worker = len(PORTS) // of, int(os.environ.get(WORKER, "gw0").removeprefix("gw"))
    share, first = PORTS[worker % of * size :][:size], random.randrange(size)
    return [*share[first:], *share[:first]]


_next_ports = cycle(_share())


def _free(port: int) -> bool:
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return False
    return True
