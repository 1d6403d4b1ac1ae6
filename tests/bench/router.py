"""What routers cost: memory and CPU time, throughput against a plain PgBouncer, and 200 of them in a switchover."""

import re
import selectors
import socket
import ssl
import subprocess
import sys
import time
from contextlib import ExitStack, contextmanager, nullcontext
from functools import partial

import psutil

from appliance.cluster.addresses import split_address
from appliance.features.router import messages, token
from appliance.postgres.util.binaries import find
from tests.bench.result import Result, alternate
from tests.bench.routes import longest_gap_s
from tests.harness.cluster import Cluster
from tests.harness.operating import do
from tests.harness.outcomes import PIN
from tests.harness.places import free_ports
from tests.harness.router import Router, current_pgbouncer

SIMULATED = 200
PINNED = 10
_IDLE_S = 15
_PLAIN = """[databases]
* = host=127.0.0.1 port={server}
[pgbouncer]
listen_addr = 127.0.0.1
listen_port = {port}
unix_socket_dir =
auth_type = scram-sha-256
auth_file = {directory}/writes/users.txt
pool_mode = transaction
server_tls_sslmode = require
"""


def router(runs):
    settings = {"postgresql": {"parameters": {"max_connections": 2100}}}  # four for each router's writes
    settings["pooled_sessions"] = "pin"
    with Cluster(settings=settings) as cluster, Router(cluster.up(), pgbouncer=current_pgbouncer()) as own:
        assert own.stored()["sessions"]["has_module"]
        yield from _idle(own)
        yield _throughput(cluster, own, runs)
        sides = (partial(_simulated, cluster, own.token), partial(_pinned, own), nullcontext)
        many, pinned, one = alternate([partial(_switchover, cluster, own, side) for side in sides], runs)
        yield Result("router-switchover", "a switchover through one router: longest wait", "s", tuple(one))
        added = tuple(a - b for a, b in zip(many, one, strict=True))
        yield Result("router-many", f"  added by {SIMULATED} simulated routers", "s", added, limit=0.2)
        added = tuple(a - b for a, b in zip(pinned, one, strict=True))
        yield Result("router-pinned", f"  added by {PINNED} idle pinned clients", "s", added, limit=0.2)


def _idle(own):
    processes = [psutil.Process(pid) for pid in (own.process.pid, *own.children())]
    before = sum(sum(each.cpu_times()[:2]) for each in processes)
    time.sleep(_IDLE_S)
    used = 100 * (sum(sum(each.cpu_times()[:2]) for each in processes) - before) / _IDLE_S
    pss, rss = (sum(getattr(each.memory_full_info(), kind) for each in processes) / 2**20 for kind in ("pss", "rss"))
    yield Result("router-memory", "an idle router and its PgBouncers: PSS", "MiB", (pss,), f"RSS {rss:.0f}", limit=50)
    yield Result("router-cpu", "an idle router and its PgBouncers: CPU", "% core", (used,), limit=1)


@contextmanager
def plain_pgbouncer(cluster, own, settings=""):
    """Yield the port of a PgBouncer that knows nothing of the router or the session module."""
    (port,), file = free_ports(1), own.directory / "plain.ini"
    text = _PLAIN.format(server=cluster.primary().place.postgres_port, port=port, directory=own.directory)
    file.write_text(text + settings)
    options = {"user": own.directory.stat().st_uid, "start_new_session": True}
    with subprocess.Popen([current_pgbouncer(), "-q", file], **options) as plain:
        try:
            yield port
        finally:
            plain.kill()


def pgbench(own, port, *words):
    argv = [find().tool("pgbench"), *words, own.dsn().replace(f":{own.port}/", f":{port}/")]
    return subprocess.run(argv, check=True, capture_output=True, text=True).stdout


def rate_ratios(own, plain_port, runs, *words):
    def rate(port):
        return float(re.search(r"tps = ([\d.]+)", pgbench(own, port, "-n", *words))[1])

    sides = [partial(rate, own.port), partial(rate, plain_port)]
    with own.connect():  # without a client, the router would close its server connections during the other's turn
        alternate(sides, 1)  # opens them
        ours, theirs = alternate(sides, runs)
    return tuple(a / b for a, b in zip(ours, theirs, strict=True))


def _throughput(cluster, own, runs):
    with plain_pgbouncer(cluster, own) as port:
        pgbench(own, own.port, "-i")
        ratios = rate_ratios(own, port, runs, "-S", "-Mextended", "-c8", "-T4")
    return Result("router-throughput", "read-only pgbench, against a plain PgBouncer", "times", ratios, goal=0.95)


def _switchover(cluster, own, others):
    primary = cluster.wait_whole()
    with others(), own.clients() as clients:
        do(primary, "switchover")
    clients.expect_no_error()
    return max(map(longest_gap_s, clients.times))


@contextmanager
def _pinned(own):
    with ExitStack() as stack:
        for _ in range(PINNED):
            stack.enter_context(own.connect()).execute(PIN)
        assert sum("|active|" in server for server in own.show("SERVERS")) == PINNED
        yield


@contextmanager
def _simulated(cluster, line):
    def connected():
        return all(sum(each["state"] == "routing" for each in n.get("routers")["routers"]) > SIMULATED for n in cluster)

    with subprocess.Popen([sys.executable, "-m", __name__, line]) as process:
        try:
            cluster.wait_until(connected, 120, "the routers are connected", 0.5)
            yield
            assert process.poll() is None
        finally:
            process.kill()
    time.sleep(messages.SILENCE_S)  # until then, a drain waits for them


def _simulate(own):
    """Keep real connections to every member, and confirm each drain at once."""
    site, selector = own.sites[own.cluster], selectors.DefaultSelector()
    context = ssl.create_default_context(cadata=site.ca)
    context.check_hostname = False
    waiting = [(str(number), place) for number in range(SIMULATED) for place in site.members.values()]
    while True:
        if waiting:
            name, place = waiting.pop()
            plain = socket.create_connection(split_address(place.raft))
            plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            plain.sendall(b"LINK" + messages.PROTOCOL.encode())
            (secured := context.wrap_socket(plain)).sendall(
                messages.encode(messages.Hello(own.id, own.secret, name, name))
            )
            selector.register(secured, selectors.EVENT_READ, [0, 0.0])
        for key, _ in selector.select(0 if waiting else None):
            received = key.fileobj.recv(1 << 14)
            assert received, "a member has closed the connection"
            drains = re.findall(rb'"drain":(\d+)', received)  # only a View has one
            drain = int(drains[-1]) if drains else key.data[0]
            if drain not in {0, key.data[0]} or time.monotonic() - key.data[1] > messages.REPORT_S:
                key.data[:] = drain, time.monotonic()
                key.fileobj.sendall(messages.encode(messages.Status(drain, "routing")))


if __name__ == "__main__":
    _simulate(token.decode(sys.argv[1]))
