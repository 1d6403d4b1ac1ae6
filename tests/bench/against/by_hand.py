"""PostgreSQL's own limit: a script runs its tools with no detection, no agreement, no fencing and no checks."""

import shutil
import signal
import sys
import time
from concurrent.futures import ThreadPoolExecutor

from appliance.cluster.dsn import CLIENT_PATIENCE
from appliance.postgres.client.conninfo import keywords
from tests.bench.against.systems import LIMIT_S, wait_synchronous, with_application
from tests.harness.old_clusters import HBA, OldCluster, append
from tests.harness.processes import send


class ByHand(OldCluster):
    label = "PostgreSQL's tools"
    checkpoints = 1
    """before the stop of a switchover"""

    def __init__(self, parameters=None):
        super().__init__(on_disk=True)
        self._parameters = parameters or {}

    def form(self):
        first, *others = self
        self.run("initdb", "-D", first.data_dir, "-k", "-U", "postgres", "-E", "UTF8", "--locale", "C.UTF-8")
        shared = {"listen_addresses": "127.0.0.1", "wal_keep_size": "2GB" if self._parameters else "128MB", "ssl": "on"}
        append(
            first.data_dir / "postgresql.conf", {**shared, "synchronous_standby_names": "ANY 1 (*)", **self._parameters}
        )
        (first.data_dir / "pg_hba.conf").write_text("\n".join(HBA) + "\n")
        self._start(first)
        first.order("SET synchronous_commit = local; CREATE ROLE replicator LOGIN SUPERUSER REPLICATION PASSWORD 'x'")
        with ThreadPoolExecutor() as pool:
            list(pool.map(lambda node: self._clone(node, first), others))
        wait_synchronous(self)

    def settle(self):
        primary = self.primary()
        for node in self:
            if node.postmaster is None:
                primary.order("CHECKPOINT")
                self.boot(node)
        wait_synchronous(self)
        return with_application(self, primary)

    def switch(self, old, target):
        for _ in range(self.checkpoints):
            old.order("CHECKPOINT")
        send(old.postmaster, signal.SIGINT)
        _poll(lambda: old.postmaster is None)
        self._promote(old, target)
        self._start(old, target)

    def react(self, old):
        """Promote the standby with the most WAL."""
        standbys = [node for node in self if node is not old]
        self._promote(old, max(standbys, key=lambda n: n.order("SELECT pg_last_wal_receive_lsn() - '0/0'")[0][0]))

    def boot(self, node):
        primary = self.primary()
        for lock in (node.data_dir / "postmaster.pid", *node.socket_dir.glob("*.lock")):
            lock.unlink(missing_ok=True)  # a killed postmaster may still be a zombie
        source = f"--source-server={_source(primary)} dbname=postgres options=-cjit=off"
        try:
            self.run("pg_rewind", "-D", node.data_dir, source)
            self._start(node, primary)
        except AssertionError as error:  # nothing here checks that a rewind is possible
            log = (node.directory / "old.log").read_text()[-600:]
            print(f"{self.label}: {node.name} needs a base backup: {error}{log}", file=sys.stderr)
            shutil.rmtree(node.data_dir)
            self._clone(node, primary)

    def _clone(self, node, primary):
        self.run("pg_basebackup", "-D", node.data_dir, "-d", _source(primary), "-c", "fast")
        self._start(node, primary)

    def dsn(self, nodes):
        return f"{super().dsn(nodes)} {keywords(CLIENT_PATIENCE)}"

    def _promote(self, old, target):
        target.order("SELECT pg_promote(false)")
        _poll(lambda: not (target.data_dir / "standby.signal").exists())
        _poll(lambda: not target.order("SELECT pg_is_in_recovery()")[0][0])
        for node in set(self) - {old, target}:
            append(node.data_dir / "postgresql.conf", {"primary_conninfo": _source(target)})
            send(node.postmaster, signal.SIGHUP)

    def _start(self, node, primary=None):
        tls = node.config["tls"]
        own = {"port": node.place.postgres_port, "unix_socket_directories": node.socket_dir, "cluster_name": node.name}
        upstream = {"primary_conninfo": _source(primary) if primary else ""}
        append(
            node.data_dir / "postgresql.conf",
            {**own, **upstream, "ssl_cert_file": tls["cert"], "ssl_key_file": tls["key"]},
        )
        if primary is not None:
            (node.data_dir / "standby.signal").touch()
        self.run("pg_ctl", "start", "-D", node.data_dir, "-l", node.directory / "old.log")


def _poll(predicate):
    until_s = time.monotonic() + LIMIT_S
    while not predicate():
        assert time.monotonic() < until_s, "PostgreSQL did not change its state"
        time.sleep(0.005)


def _source(node):
    return f"host=127.0.0.1 port={node.place.postgres_port} user=replicator password=x"
