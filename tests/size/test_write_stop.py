"""--max-stop refuses before the primary stops, also when only the checkpoints show how slow the disk is."""

from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import ExitStack

import psycopg
import pytest
from psycopg.conninfo import make_conninfo

from tests.harness.cluster import Cluster
from tests.harness.places import free_ports
from tests.harness.slow_postgres import Delay
from tests.postgres.instance.bouncer import Bouncer, printed
from tests.size.large import LIMIT_S, TIMEOUT

pytestmark = TIMEOUT


@pytest.mark.parametrize("words", [("switchover",), ("restart", "n1")], ids=["switchover", "restart"])
def test_a_long_write_stop_is_refused_after_the_checkpoints(start, words):
    large = start(Cluster(on_disk=True))
    primary = large.primary
    assert "writes stop for about" in primary.command(*words, "--dry-run").stdout
    large.slow_down(Delay.CHECKPOINT)

    done = primary.command(*words, "--max-stop", "3s", "--yes", limit_s=LIMIT_S)

    assert done.returncode == 1, done
    assert "raise --max-stop" in done.stderr
    assert any(line.startswith("  n1: ") and "checkpoint" in line for line in done.stderr.splitlines()), done
    assert primary.command(*words, "--max-stop", "3s", "--dry-run").returncode == 4
    assert "shutdown request" not in large.log(primary)


def test_unlogged_tables_count_toward_the_write_stop(start):
    cluster = Cluster(1, on_disk=True)
    cluster["n1"].config["postgresql"].setdefault("parameters", {})["shared_buffers"] = "256MB"
    large = start(cluster)
    large.primary.sql("CREATE UNLOGGED TABLE staging AS SELECT repeat('x', 1000) FROM generate_series(1, 200000)")
    large.wait(lambda: "unlogged tables" in large.primary.command("restart", "n1", "--dry-run").stdout, "they count")


def test_pooled_clients_wait_for_a_slow_shutdown(start):
    cluster, ports = Cluster(), free_ports(3)
    for node, port in zip(cluster, ports, strict=True):
        node.config["pgbouncer"] = {"port": port}

    def bootstrap_with_poolers(*arguments):  # the cluster is not healthy without them
        Cluster.bootstrap(cluster, *arguments)
        for node, port in zip(cluster, ports, strict=True):
            stack.callback(Bouncer(node.directory / "pgbouncer", port, printed(node)).stop)

    cluster.bootstrap = bootstrap_with_poolers
    with ExitStack() as stack:
        large = start(cluster)
        dsns = [make_conninfo(cluster.dsn([large.primary]), port=port) for port in ports]
        large.wait(lambda: [psycopg.connect(dsn).close() for dsn in dsns], "they accept clients")
        sessions = [stack.enter_context(psycopg.connect(dsn, autocommit=True, prepare_threshold=None)) for dsn in dsns]
        threads = stack.enter_context(ThreadPoolExecutor())
        for words in (("restart", "n1"), ("switchover",)):
            large.slow_down(Delay.SHUTDOWN, large.primary)
            command = threads.submit(large.run, *words)
            while not wait([command], 0.2).done:
                list(threads.map(lambda session: session.execute("SELECT txid_current()"), sessions))
            command.result()
            large.expect_intact()
    large.expect_slow_checkpoint(large.primary)
