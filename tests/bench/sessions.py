"""What the session module costs, and how fast a busy router gets the connections of idle and dead ones."""

import signal
import subprocess
import time
from contextlib import ExitStack, closing, suppress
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
_SECURED = """
SET ROLE app;
CREATE FUNCTION tenant() RETURNS int STABLE LANGUAGE plpgsql AS $$BEGIN RETURN current_setting('app.tenant'); END$$;
CREATE TABLE orders AS SELECT id, id % 100 AS tenant FROM generate_series(1, 10000) id;
CREATE TABLE lines AS SELECT id AS order_id, tenant, amount FROM orders, generate_series(1, 5) amount;
CREATE INDEX ON orders (id); CREATE INDEX ON lines (order_id); ANALYZE orders, lines;
ALTER TABLE orders ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
ALTER TABLE lines ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY own ON orders USING (tenant = tenant()); CREATE POLICY own ON lines USING (tenant = tenant())
"""
_SECURED_JOIN = """\
\\set id random(1, 10000)
BEGIN;
SET LOCAL app.tenant = 7;
SELECT sum(amount) FROM orders JOIN lines ON order_id = id WHERE id = :id / 100 * 100 + 7;
COMMIT;
"""
_SMALL_POOL = "default_pool_size = 8\n"
"""With twice as many clients, nearly every transaction needs a handover."""


def sessions(runs):
    settings = {"pooled_sessions": "pin"}
    with Cluster(settings=settings) as cluster, Router(cluster.up(), pgbouncer=current_pgbouncer()) as own:
        assert own.stored()["sessions"]["has_module"]
        yield from _own_settings(cluster, own, runs)
        yield _row_security(cluster, own, runs)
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


def _row_security(cluster, own, runs):
    """Count the CPU time of the backends, against those of a plain PgBouncer."""

    def cpu_s(port):
        backends = "SELECT pid FROM pg_stat_activity WHERE usename = 'app'"
        pids = [pid for (pid,) in primary.order(backends)]
        before = _cpu_of(pids)
        pgbench(own, port, "-n", "-f", script, "-Mextended", "-c4", "-t500")
        after = _cpu_of(pid for (pid,) in primary.order(backends))
        return sum(used - before.get(pid, 0) for pid, used in after.items())

    primary, script = cluster.primary(), own.directory / "row_security.sql"
    primary.order(_SECURED, "app")
    script.write_text(_SECURED_JOIN)
    with plain_pgbouncer(cluster, own) as port, own.connect():
        sides = [partial(cpu_s, own.port), partial(cpu_s, port)]
        alternate(sides, 1)  # opens the server connections
        ours, theirs = alternate(sides, runs)
    ratios = tuple(a / b for a, b in zip(ours, theirs, strict=True))
    return Result("sessions-row-security", "CPU time of a row-security join with SET LOCAL", "times", ratios, limit=1.2)


def _cpu_of(pids):
    found = {}
    for pid in pids:
        with suppress(FileNotFoundError):
            found[pid] = int(Path(f"/proc/{pid}/schedstat").read_text().split()[0])
    return found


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
