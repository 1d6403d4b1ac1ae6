"""A cluster that behaves like a large one, judged by PostgreSQL's logs and files and by a ledger."""

import os
import re
from contextlib import ExitStack, contextmanager

import pytest

from tests.harness import backups
from tests.harness.ledger import Ledger
from tests.harness.slow_postgres import Delay, SlowPostgres
from tests.harness.upgrades import relation_file

SLOW_S = float(os.environ.get("APPLIANCE_TEST_SLOW_S", "180"))
"""The duration of a slow checkpoint, recovery or replay."""
LIMIT_S = 5 * SLOW_S + 120
TIMEOUT = pytest.mark.timeout(3 * LIMIT_S)
BOTH_DELAYS = pytest.mark.parametrize("delay", [Delay.BACKLOG, Delay.SHUTDOWN], ids=["backlog", "shutdown"])
_KILL = re.compile(r"immediate shutdown request|terminated by signal|abnormal database system shutdown")


def kills(log):
    """Return the end of the log of each server that did not shut down cleanly. The last server may still run."""
    *ended, last = log.split("LOG:  starting PostgreSQL")
    unclean = [run for run in ended if _KILL.search(run) or "database system is shut down" not in run]
    return [run[-1500:] for run in unclean + [last] * bool(_KILL.search(last))]


def longest_checkpoint_s(log):
    return max(map(float, re.findall(r"(?:checkpoint|restartpoint) complete: .* total=([\d.]+) s", log)), default=0.0)


class Large:
    def __init__(self, cluster):
        self.cluster = cluster
        self.slow = {node: SlowPostgres.of(node) for node in cluster.data()}
        for node in cluster:
            node.prioritized = True
            settings = node.config["bootstrap"]["config"]
            del settings["ttl"], settings["failure_timeout"]
            settings["postgresql"] = {"parameters": {"log_checkpoints": "on"}}

    @contextmanager
    def running(self):
        cluster = self.cluster
        self.primary = backups.up(cluster) if "backup" in cluster["n1"].config else cluster.up().primary()
        self.standbys = cluster.standbys()
        self.primary.sql("CREATE TABLE ballast WITH (autovacuum_enabled = off) AS SELECT generate_series(1, 9000) n")
        self.checkpoint()
        cluster.mark_logs()
        with ExitStack() as stack:
            # An open file keeps its inode number from being reused by a copy.
            self._files = {node: stack.enter_context(relation_file(node, "ballast").open()) for node in self.slow}
            self._starts = {node: (node.directory / "postgres.log").stat().st_size for node in self.slow}
            self.ledger = stack.enter_context(Ledger(cluster, retry_s=1.0, pause_s=0.1))
            yield self

    def checkpoint(self):
        """Give each standby a checkpoint record, without which it skips its next restartpoint."""
        self.primary.order("CHECKPOINT")
        end = self.primary.order("SELECT pg_current_wal_flush_lsn()")[0][0]
        replayed = f"SELECT 1 WHERE pg_last_wal_replay_lsn() >= '{end}'"
        self.wait(lambda: all(node.order(replayed) for node in self.standbys), "the standbys have replayed")

    def slow_down(self, delay, *nodes):
        """Slow the checkpoints of the running servers of these members, or of all."""
        for node in nodes or self.slow:
            self.slow[node].limit_to(node.postmaster)
            self.slow[node].set(delay, SLOW_S)

    def wait(self, predicate, what):
        return self.cluster.wait_until(predicate, LIMIT_S, what, 0.5)

    def run(self, *words):
        """Run a command with its default timeout."""
        done = self.primary.command(*words, "--yes", limit_s=LIMIT_S)
        assert done.returncode == 0, f"exit code {done.returncode}: {done.stdout}{done.stderr}"

    def log(self, node):
        return (node.directory / "postgres.log").read_bytes()[self._starts[node] :].decode()

    def expect_slow_checkpoint(self, node):
        assert longest_checkpoint_s(self.log(node)) >= SLOW_S - 1, f"{node.name} completed no slow checkpoint"

    def expect_intact(self, *, crashed=(), replaced=()):
        """Return the primary once the cluster is healthy. Each entry of `crashed` permits one unclean stop."""
        primary = self.cluster.wait_whole(LIMIT_S, 2.0)
        for node, file in self._files.items():
            found = kills(self.log(node))
            assert len(found) <= crashed.count(node), f"PostgreSQL on {node.name} was killed:\n{found[-1]}"
            same = os.path.samestat(os.fstat(file.fileno()), relation_file(node, "ballast").stat())
            assert same or node in replaced, f"{node.name} was copied: {node.jobs()}"
        return primary

    def finish(self, *, crashed=()):
        """Check that nothing was killed, copied or lost, and return the audit."""
        primary = self.expect_intact(crashed=crashed)
        self.ledger.wait_for_writes(LIMIT_S)
        audit = self.ledger.audit(primary)
        audit.expect_no_loss()
        return audit
