"""Clusters that can be upgraded to another major version, and a way to hold an upgrade in any phase."""

import json
import os
import signal
import subprocess
from contextlib import ExitStack, contextmanager

import psycopg
from psycopg.conninfo import make_conninfo

from appliance.postgres.util.binaries import find
from tests.harness.cluster import Cluster
from tests.harness.consumers import release
from tests.harness.node import APPLICATION
from tests.harness.places import free_ports
from tests.postgres.instance.bouncer import Bouncer, printed
from tests.suite.servers import DEBIAN

LIMIT_S = 90.0
HOLDS = {
    "prepare": ("n1", "initdb", "*.upgrade/new*"),
    "stop": ("n1", "before_stop", "*"),
    "convert": ("n1", "pg_restore", "*.upgrade/new*"),
    "linked": ("n1", "pg_resetwal", "-o*.upgrade/new*"),
    "carry": ("n2", "sync", "*.upgrade/new*"),
    "switched": ("n2", "postgres", "*/data?-c?data_directory*"),
    "open": ("n1", "vacuumdb", "*--analyze-only*"),
}
"""By name: the node, and the program that waits before it runs if its arguments match. n1 is the primary."""
SURVIVED = ("prepare", "stop", "carry", "switched", "open")
"""An upgrade goes on if a node process restarts at these points within PATIENT's timeouts."""
PATIENT = {"ttl": "30s", "failure_timeout": "12s"}
_LEFT = (".upgrade", ".rehearsal")
_WRAPPER = """#!/bin/sh
case "$*" in {pattern}) while [ -e '{hold}' ]; do : > '{hold}.reached'; sleep 0.05; done;; esac
exec '{real}' "$@"
"""


class UpgradeCluster(Cluster):
    def __init__(self, old, new, size=3, *, holds=False, **options):
        """`old` and `new` are major versions, or directories of programs."""
        self.new = release(new) if isinstance(new, int) else find(new)
        # conda-forge lags behind Debian's updates, and can reject the schema of a later minor release.
        debian = self.new.directory.is_relative_to(DEBIAN)
        self.binaries = release(old, debian=debian) if isinstance(old, int) else find(old)
        super().__init__(size, **options)
        for node in self:
            directory = self._wrapped(node) if holds else self.new.directory
            node.config["postgresql"] |= {
                "bin_dir": str(self.binaries.directory),
                "bin_dirs": {self.new.major: str(directory)},
            }

    def _wrapped(self, node):
        (directory := node.directory / "bin").mkdir()
        others = {"sync": "/bin/sync", "before_stop": "/bin/true"}
        for point, (name, tool, pattern) in HOLDS.items():
            if name == node.name:
                real = others.get(tool, self.new.tool(tool))
                (directory / tool).write_text(_WRAPPER.format(pattern=pattern, hold=self.directory / point, real=real))
                (directory / tool).chmod(0o755)
        for real in self.new.directory.iterdir():
            if real.name.startswith(("p", "initdb", "vacuumdb")) and not (directory / real.name).exists():
                (directory / real.name).symlink_to(real)
        if (directory / "sync").exists():
            (node.directory / "path").mkdir()
            (directory / "sync").rename(node.directory / "path/sync")
            node.environment["PATH"] = f"{node.directory / 'path'}:{os.environ['PATH']}"
        if (directory / "before_stop").exists():
            node.config["postgresql"]["before_stop"] = str(directory / "before_stop")
        return directory

    def run(self, *options, code=0):
        """Run `appliance upgrade postgres`, check its exit code, and return all that it printed."""
        node = next(node for node in self if node.running)
        done = node.command("upgrade", "postgres", *options, "--yes", limit_s=4 * LIMIT_S)
        assert done.returncode == code, f"{done.stdout}{done.stderr}"
        return done.stdout + done.stderr

    def upgrade(self, *options, code=0):
        return self.run("--to", str(self.new.major), *options, code=code)

    @contextmanager
    def held(self, point, *options):
        """Start an upgrade, and yield its operation's ID while it waits at this point."""
        hold = self.directory / point
        hold.touch()
        try:
            operation = json.loads(self.upgrade("--no-wait", "-o", "json", *options, code=5))["id"]
            self.wait_until(hold.with_suffix(".reached").exists, LIMIT_S, f"the upgrade reaches {point}")
            yield operation
        finally:
            hold.unlink()
            hold.with_suffix(".reached").unlink(missing_ok=True)

    def disturbed(self, points, disturb, *options):
        """Run one upgrade, call `disturb` with the working node at each of these points, and return its ID."""
        first, *later = points
        for point in later:
            (self.directory / point).touch()
        with self.held(first, *options) as operation:
            disturb(self[HOLDS[first][0]])
        for point in later:
            hold = self.directory / point
            self.wait_until(hold.with_suffix(".reached").exists, LIMIT_S, f"the upgrade reaches {point}")
            disturb(self[HOLDS[point][0]])
            hold.unlink()
            hold.with_suffix(".reached").unlink()
        return operation

    def ended(self, operation):
        def result():
            found = next(node for node in self if node.running).get(f"operations/{operation}")
            return found if found["phase"] in {"done", "failed", "cancelled"} else None

        return self.wait_until(result, LIMIT_S, "the operation has ended")

    def wait_clean(self, major):
        """Wait until all members serve on this version, and nothing of an upgrade is left. Return the primary."""

        def clean(node):
            return node.view()["upgrade"] is None and not any(node.data_dir.with_suffix(end).exists() for end in _LEFT)

        self.wait_until(lambda: all(map(clean, self.data())), LIMIT_S, "the upgrade has left nothing behind")
        primary = self.wait_whole(LIMIT_S)
        assert {node.name: major_of(node) for node in self.data()} == {node.name: major for node in self.data()}
        return primary

    def on_kept(self, name):
        """Connect to the private server of a member that is kept current."""
        port = self[name].place.postgres_port
        host = str(self[name].directory / f"run/old{port}")
        return psycopg.connect(host=host, port=port, user="postgres", dbname=APPLICATION, autocommit=True)

    def amcheck(self):
        self.primary().order("CREATE EXTENSION IF NOT EXISTS amcheck", database=APPLICATION)
        for node in self.data():
            self.wait_until(lambda node=node: node.sql("SELECT 'verify_heapam'::regproc"), 30, "it is replayed")
            place = ("-h", node.directory / "run", "-p", str(node.place.postgres_port), "-U", "postgres")
            argv = [self.new.tool("pg_amcheck"), *place, "--heapallindexed", APPLICATION]
            done = subprocess.run(argv, capture_output=True, text=True, timeout=LIMIT_S, check=False)
            assert (done.returncode, done.stdout) == (0, ""), done


def restart(*nodes):
    for node in set(nodes):
        node.end(signal.SIGKILL)
        node.start()


def major_of(node):
    return int(node.order("SHOW server_version_num")[0][0]) // 10000


def relation_file(node, table):
    return node.data_dir / node.sql("SELECT pg_relation_filepath(%s)", table)[0][0]


def with_poolers(cluster):
    """Call this before the nodes start. Both timeouts are shorter than any upgrade."""
    for node, port in zip(cluster, free_ports(len(cluster.nodes)), strict=True):
        node.config["pgbouncer"] = {"port": port, "drain_timeout": "2s", "pause_timeout": "3s"}


@contextmanager
def poolers(cluster, program=None):
    """Run a PgBouncer beside each node, and yield them by their connection strings."""
    with ExitStack() as stack:
        found = {}
        for node in cluster:
            port, text = node.config["pgbouncer"]["port"], printed(node, program)
            bouncer = Bouncer(node.directory / "pgbouncer", port, f"{text}query_wait_timeout = 3\n", program=program)
            stack.callback(bouncer.stop)
            found[make_conninfo(cluster.dsn([node]), port=port)] = bouncer
        for dsn in found:
            cluster.wait_until(lambda dsn=dsn: psycopg.connect(dsn).close() or True, 30, "PgBouncer serves clients")
        yield found
