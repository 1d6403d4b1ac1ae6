"""The two managed systems under comparison, behind one interface.

Both have three members on disk, quorum commit, data checksums, and TLS with SCRAM for clients.
"""

import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import psycopg
import yaml

from appliance.cluster.dsn import CLIENT_PATIENCE
from appliance.postgres.client.conninfo import keywords
from tests.bench.against.starved import enter
from tests.harness.cluster import Cluster
from tests.harness.node import APPLICATION
from tests.harness.old_clusters import HBA, PatroniCluster
from tests.harness.places import free_ports

FASTEST = {"ttl": 20, "loop_wait": 1, "retry_timeout": 3, "primary_start_timeout": 0}
"""The lowest values that Patroni accepts. The last one makes it fail over at once after a crash."""
LIMIT_S = 120.0
_SYNCHRONOUS = "SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming' AND sync_state = 'quorum'"


class Appliance(Cluster):
    label = "pg-appliance"

    def __init__(self, parameters=None, **settings):
        super().__init__(on_disk=True, settings={"postgresql": {"parameters": parameters or {}}, **settings})
        self.cgroups = {}

    def form(self):
        for node in self:
            self.boot(node)
        self.wait_until(self._bootstrapped, LIMIT_S, "the bootstrap is accepted", 0.05)
        wait_synchronous(self)

    def _bootstrapped(self):
        return len(self["n1"].view()["members"]) == len(self.nodes) and self["n1"].post("bootstrap").status < 300

    def settle(self):
        """Return the primary, once a failure of it would be an ordinary one."""
        primary = self.wait_whole(LIMIT_S)
        self.wait_until(lambda: self.raft_leader() not in {None, primary}, LIMIT_S, "the Raft leader is a standby")
        return primary

    def switch(self, old, target):
        _finish(self, old, old.begin("switchover", "--to", target.name, "--yes", "--timeout", "4min"))

    def boot(self, node):
        node.start()
        enter(self, node, node.pid)


class Patroni(PatroniCluster):
    """Each host runs Patroni and one member of etcd."""

    label = "Patroni"

    def __init__(self, parameters=None, timings=FASTEST):
        super().__init__(on_disk=True)
        ports = iter(free_ports(2 * len(self.nodes)))
        self._etcd = {name: (f"127.0.0.1:{next(ports)}", f"127.0.0.1:{next(ports)}") for name in self.nodes}
        postgresql = {"use_pg_rewind": True, "parameters": parameters or {}, "pg_hba": list(HBA)}
        self.dynamic = {**timings, "synchronous_mode": "quorum", "postgresql": postgresql}
        self.patroni, self.variables, self.cgroups = {}, {}, {}
        for node in self:
            settings, tls = self._settings(node, ""), node.config["tls"]
            settings["etcd3"] = {"hosts": [client for client, _ in self._etcd.values()]}
            settings["bootstrap"]["initdb"] = ["data-checksums", {"encoding": "UTF8"}, {"locale": "C.UTF-8"}]
            own = {"ssl": "on", "ssl_cert_file": tls["cert"], "ssl_key_file": tls["key"]}
            settings["postgresql"]["parameters"] = {"unix_socket_directories": str(node.socket_dir), **own}
            self.file(node).write_text(yaml.safe_dump(settings))

    def form(self):
        for node in self:
            self.boot(node)
        wait_synchronous(self)

    def settle(self):
        primary = self.wait_healthy()
        wait_synchronous(self)
        return with_application(self, primary)

    def switch(self, old, target):
        command = [Path(sys.executable).with_name("patronictl"), "-c", self.file(old), "switchover", "--force"]
        command += ["--leader", old.name, "--candidate", target.name]
        output = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
        _finish(self, old, subprocess.Popen(command, start_new_session=True, **output))

    def boot(self, node):
        client, peer = (f"http://{address}" for address in self._etcd[node.name])
        peers = ",".join(f"{name}=http://{address}" for name, (_, address) in self._etcd.items())
        etcd = ["etcd", "--name", node.name, "--data-dir", str(node.directory / "etcd"), "--initial-cluster", peers]
        etcd += ["--listen-client-urls", client, "--advertise-client-urls", client]
        etcd += ["--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer]
        enter(self, node, self.spawn(etcd, node.directory, "etcd.log").pid)
        enter(self, node, self.start_patroni(node).pid)

    def dsn(self, nodes):
        return f"{super().dsn(nodes)} {keywords(CLIENT_PATIENCE)}"


def _finish(system, node, command):
    """Wait for a command that runs on the node's host."""
    with command:
        try:
            enter(system, node, command.pid)
            output = command.communicate(timeout=2 * LIMIT_S)
        finally:
            command.kill()
    assert command.returncode == 0, output


def with_application(system, primary):
    """Create the application's role and database unless they exist. Return the primary."""
    if not primary.order(f"SELECT 1 FROM pg_database WHERE datname = '{APPLICATION}'"):
        system.create_application(primary)
    return primary


def wait_synchronous(system):
    """Wait until PostgreSQL itself counts both standbys toward its quorum."""

    def counts(node):
        with suppress(psycopg.Error):
            return node.order(_SYNCHRONOUS)[0][0] == len(system.nodes) - 1

    system.wait_until(lambda: any(map(counts, system)), LIMIT_S, "both standbys are synchronous")
