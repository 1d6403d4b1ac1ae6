"""What the session module costs, and how fast a busy router gets the connections of idle and dead ones."""

import signal
import subprocess
import time
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path

from appliance.features.router.process.child import kill
from appliance.postgres.util.binaries import find
from tests.bench.result import Result, alternate
from tests.bench.router import pgbench, plain_pgbouncer, rate_ratios
from tests.harness.cluster import Cluster
from tests.harness.router import ENDPOINTS, Clients, Router, current_pgbouncer

OTHER_ROUTERS = 50
_OWN_SETTINGS = """\
\\if :is_new
SET app.tenant = 'tenant :client_id';
SET search_path = tenant_:client_id, public;
\\set is_new 0
\\endif
"""
_SMALL_POOL = "default_pool_size = 8\n"
"""With twice as many clients, nearly every transaction needs a handover."""


def sessions(runs):
    settings = {"pooled_sessions": "pin"}
    with Cluster(settings=settings) as cluster, Router(cluster.up(), pgbouncer=current_pgbouncer()) as own:
        assert own.stored()["sessions"]["has_module"]
        yield from _own_settings(cluster, own, runs)
        yield _among_others(cluster, own, runs)
    yield _direct(runs)


def _own_settings(cluster, own, runs):
    """A read-only transaction is one short query, so the handover is a much larger part of it."""
    (local := own.directory / "local.ini").write_text(_SMALL_POOL)
    script = own.directory / "own_settings.sql"
    with plain_pgbouncer(cluster, own, _SMALL_POOL) as port:
        pgbench(own, own.port, "-i", "-s8")
        for builtin, name, what, goal in (
            ("tpcb-like", "sessions-settings", "pgbench with other settings for each client", 0.7),
            ("select-only", "sessions-settings-reads", "  the same, read-only", None),
        ):
            argv = [find().tool("pgbench"), "--show-script", builtin]
            script.write_text(_OWN_SETTINGS + subprocess.run(argv, capture_output=True, text=True, check=True).stderr)
            ratios = rate_ratios(own, port, runs, "-f", script, "-s8", "-Dis_new=1", "-c16", "-T4")
            yield Result(name, what, "times", ratios, goal=goal)
    local.unlink()


def _fifth_second(own):
    """Return the queries that 48 new clients complete in their fifth second."""
    began_s = time.monotonic()
    with Clients(own.dsn(), "SELECT 1 FROM pg_sleep(0.1)", busy=48, idle=0, pause_s=0) as clients:
        time.sleep(max(0.0, began_s + 5 - time.monotonic()))
    clients.expect_no_error()
    return sum(4 <= each - began_s < 5 for times in clients.times for each in times)


def _among_others(cluster, own, runs):
    alone = _fifth_second(own)
    with ExitStack() as stack:
        new = partial(Router, cluster, token=own.token, pgbouncer=current_pgbouncer())
        others = [stack.enter_context(new()) for _ in range(OTHER_ROUTERS)]
        for dead in others[::2]:
            dead.server()
            dead.end(signal.SIGKILL)
            for name in ENDPOINTS:
                kill(dead.console(name).file)
        ratios = []
        for _ in range(runs):
            cluster.wait_until(lambda: int(own.setting("default_pool_size")) < 3, 60, "it has returned its connections")
            assert all(idle.server() and idle.server("sessions") for idle in others[1::2])
            ratios.append(_fifth_second(own) / alone)
    what = f"a busy router among {OTHER_ROUTERS} idle or dead ones, after 5 s"
    return Result("sessions-share", what, "times", tuple(ratios), f"alone {alone} queries/s", goal=0.9)


def _direct(runs):
    """Alternate in short turns, because a difference of 1% is far below the noise of a longer one."""
    with ExitStack() as stack:
        sides = []
        for mode in ("pin", "off"):
            primary = stack.enter_context(Cluster(1, settings={"pooled_sessions": mode})).up().primary()
            assert primary.metrics()["appliance_session_module"] == (mode != "off")
            sides.append(primary)
        ratios = tuple(_cpu_ratio(sides) for _ in range(runs))
    return Result(
        "sessions-direct", "CPU time of a direct connection, with and without the module", "times", ratios, limit=1.01
    )


def _cpu_ratio(primaries):
    """Use many connections, so that no single process decides the result."""
    totals = [0, 0]
    for _ in range(20):
        with closing(primaries[0].superuser()) as loaded, closing(primaries[1].superuser()) as plain:
            found = alternate([partial(_cpu_ns, loaded), partial(_cpu_ns, plain)], 10)
        totals = [total + sum(times) for total, times in zip(totals, found, strict=True)]
    return totals[0] / totals[1]


def _cpu_ns(connection):
    statistics = Path(f"/proc/{connection.info.backend_pid}/schedstat")
    before = int(statistics.read_text().split()[0])
    for _ in range(50):
        for statement in (
            b"BEGIN",
            b"SET LOCAL work_mem = '8MB'",
            b"SELECT relname FROM pg_class WHERE oid = 1259",
            b"END",
        ):
            connection.pgconn.exec_(statement)
    return int(statistics.read_text().split()[0]) - before
