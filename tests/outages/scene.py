"""A cluster with the default timeouts, and the faults that make an outage long. Needs root."""

import signal
import subprocess
import time
from contextlib import ExitStack, closing
from dataclasses import dataclass
from pathlib import Path

from tests.harness.cluster import Cluster
from tests.harness.consumers import wait_ready
from tests.harness.disk import Disk
from tests.harness.ledger import Ledger
from tests.harness.node import APPLICATION
from tests.harness.places import give
from tests.harness.slow_postgres import Delay, SlowPostgres
from tests.harness.throttle import throttled

LIMIT_S = 40.0
"""Every fault lasts longer, so writes that resume by then have not waited for its end."""
DIRTY_MIB = 150
_PAGES = f"""CREATE TABLE pages WITH (fillfactor = 10, autovacuum_enabled = off) AS
  SELECT 0 AS n, repeat('x', 400) AS filler FROM generate_series(1, {DIRTY_MIB * 128})"""
CLIENTS = {
    "writes": "file = tempfile.TemporaryFile()\nwhile True: os.pwrite(file.fileno(), bytes(8192), 0); time.sleep(0.01)",
    "computes": "while True: sum(range(100000)); time.sleep(0.001)",
    "sleeps": "time.sleep(3600)",
}
"""PL/Python checks for no interrupts."""


@dataclass(frozen=True)
class Outcome:
    stop_s: float
    """the longest time without a commit, or without one on the new primary after `failover`"""
    primary: str
    """empty if writes did not resume within LIMIT_S"""
    exit_code: int | None
    message: str


class Scene(ExitStack):
    def __init__(self, installation):
        super().__init__()
        self.installation = installation
        self.message = ""
        self._command = None

    def start(
        self, size=3, *, disk="", own_wal=True, own_state=True, own_journal=True, witness=False, prepare=id, **settings
    ):
        """Start the cluster, after `prepare` has changed it. The member `disk` has its data on a loop disk."""
        self._is_asynchronous = settings.get("synchronous_mode") == "off"
        settings["postgresql"] = {
            "parameters": {"shared_buffers": "256MB", "wal_level": "logical"},
            "pg_hba": ["local all all scram-sha-256", "hostssl all,replication all all scram-sha-256"],
        }
        self.cluster = self.enter_context(Cluster(size, settings=settings, roles={"n3": "witness"} if witness else {}))
        for node in self.cluster:
            node.installation = self.installation
            del node.config["bootstrap"]["config"]["ttl"], node.config["bootstrap"]["config"]["failure_timeout"]
        if disk:
            node = self.cluster[disk]
            self._slow = SlowPostgres.of(node)
            place = Disk(node.directory / "disk" if own_state else node.directory, 4096).place
            node.data_dir = place / "data"
            node.config["postgresql"]["data_dir"] = str(node.data_dir)
            if own_journal:
                (journal := self.cluster.directory / "journal").mkdir()
                give(journal)
                node.config["raft"]["dir"] = str(journal)
            if own_wal:
                node.config["postgresql"]["wal_dir"] = str(Disk(self.cluster.directory / "wal", 4096).place / "wal")
        prepare(self.cluster)
        self.primary = self.cluster.up().primary()
        self.cluster.wait_until(
            lambda: size == 1 or self.cluster.raft_leader() not in {None, self.primary}, 30, "a standby leads Raft"
        )
        if disk:
            self.primary.sql(_PAGES)
            self._checkpoint(self.cluster.data())
            self.primary.sql("UPDATE pages SET n = 1")
            self._checkpoint([] if disk == self.primary.name else [self.primary])
            self.cluster.wait_whole()
        self.ledger = self.enter_context(Ledger(self.cluster, retry_s=0.1, pause_s=0.05))
        self._faults = self.enter_context(ExitStack())
        return self.cluster

    def _checkpoint(self, nodes):
        for node in nodes:
            node.order("CHECKPOINT")
            self._await_replay()
        self._await_replay()

    def _await_replay(self):
        ((end,),) = self.primary.order("SELECT pg_current_wal_flush_lsn()")
        replayed = f"SELECT bool_and(replay_lsn >= '{end}') FROM pg_stat_replication"
        self.cluster.wait_until(lambda: self.primary.order(replayed)[0][0], 60, "the standbys have replayed", 0.2)

    def throttle(self, node, *, checkpoint):
        self._faults.enter_context(throttled(self.cluster, 1, [node]))
        if checkpoint:
            self.send(node, "CHECKPOINT")

    def slow_restartpoint(self, node):
        """Keep the checkpointer writing for minutes, on a disk that still serves other processes."""
        self._slow.set(Delay.PAGE_WRITE, 0.01)
        self._faults.callback(self._slow.reset)
        self.send(node, "CHECKPOINT")

    def send(self, node, statement):
        """Start a statement without waiting for it, and return the pid of its session."""
        session = self._faults.enter_context(closing(node.superuser(APPLICATION)))
        session.pgconn.send_query(statement.encode())
        return session.info.backend_pid

    def stuck_client(self, kind):
        self.primary.order("CREATE EXTENSION plpython3u", APPLICATION)
        self.client = self.send(
            self.primary, f"DO LANGUAGE plpython3u $$\nimport os, tempfile, time\n{CLIENTS[kind]}$$"
        )
        time.sleep(1.0)

    def frozen_consumer(self, program, *arguments, rows=20000):
        """Suspend a replication client. By default, enough WAL follows to fill its socket."""
        primary = self.primary
        path = Path(f"/proc/{primary.postmaster}/exe").resolve().with_name(program)
        primary.order(
            "CREATE ROLE consumer LOGIN REPLICATION PASSWORD 'secret'; GRANT CONNECT ON DATABASE app TO consumer"
        )
        login = f"host={primary.place.host} port={primary.place.postgres_port} user=consumer password=secret dbname=app"
        process = self._faults.enter_context(subprocess.Popen([path, "--dbname", login, *arguments]))
        self._faults.callback(process.kill)
        streams = "SELECT FROM pg_stat_replication WHERE usename = 'consumer' AND state = 'streaming'"
        self.cluster.wait_until(lambda: primary.order(streams), 30, "the consumer streams", 0.2)
        if "--create-slot" in arguments:  # before PostgreSQL 16, the standbys restart to get their copies
            wait_ready(self.cluster, "changes")
        process.send_signal(signal.SIGSTOP)
        primary.sql(f"CREATE TABLE bulk AS SELECT repeat('x', 1000) FROM generate_series(1, {rows})")
        self._await_replay()
        time.sleep(1.0)

    def command(self, *words):
        """Start a command on a standby's host, and return when its operation has begun."""
        node = self.cluster["n3"]
        self._command = self._faults.enter_context(node.begin(*words, "--yes"))
        self._faults.callback(self._command.kill)

        def has_begun():
            return self._command.poll() is not None or any(
                each["kind"] == words[0] for each in node.get("operations")["operations"]
            )

        self.cluster.wait_until(has_begun, LIMIT_S, "the operation has begun", 0.1)

    def outcome(self, *names, from_now=False):
        """Wait for commits on one of these members, end the faults, and check that none is lost."""
        began_s = time.monotonic()
        try:
            row = self.ledger.wait_for_writes(LIMIT_S, [self.cluster[name] for name in names])
        except AssertionError:
            return Outcome(LIMIT_S, "", None, self.cluster.status())
        time.sleep(2.0)
        self.ledger.wait_for_writes(LIMIT_S)
        if self._command is not None:
            self.message += "".join(self._command.communicate(timeout=LIMIT_S))
        self._faults.close()
        self.ledger.stop()  # a writer may have waited for the throttled disk
        audit = self.ledger.audit(self.cluster[row.node])
        if self._is_asynchronous and self._command is None:
            audit.expect_loss_only_after(began_s - 1.0, 2.0)
        else:
            audit.expect_no_loss()
        stop_s = max(audit.longest_gap_s(), row.acked_s - began_s if from_now else 0.0)
        return Outcome(stop_s, row.node, self._command and self._command.returncode, self.message)
