"""A standby cluster on loopback, and the sources that it can follow."""

import itertools

from tests.harness.cluster import HEAL_LIMIT_S, Cluster, view_of
from tests.harness.node import APPLICATION
from tests.harness.old_clusters import PASSWORD, PlainCluster, append
from tests.harness.places import give

_REWIND_FUNCTIONS = (
    "pg_ls_dir(text, boolean, boolean)",
    "pg_stat_file(text, boolean)",
    "pg_read_binary_file(text)",
    "pg_read_binary_file(text, bigint, bigint, boolean)",
)
_ids = itertools.count()


def write(server, count=3):
    for _ in range(count):
        server.order(f"INSERT INTO notes VALUES ({next(_ids)})", APPLICATION)


def rows(server):
    return server.order("SELECT id FROM notes ORDER BY id", APPLICATION)


def prepare(primary):
    """Create the table of the tests, and a role for pg_rewind."""
    primary.order("CREATE TABLE notes (id integer PRIMARY KEY)", APPLICATION)
    primary.order("CREATE ROLE rewinder LOGIN PASSWORD 'a:b'")
    primary.order(f"GRANT EXECUTE ON FUNCTION {', '.join(_REWIND_FUNCTIONS)} TO rewinder")
    write(primary)


def address(servers):
    """Return `host` and `port` of the section `standby_cluster`."""
    ports = [server.place.postgres_port for server in servers]
    return {"host": ",".join(["127.0.0.1"] * len(ports)), "port": ports}


class PlainSource(PlainCluster):
    """PostgreSQL servers without a manager. The primary keeps WAL, and archives it if asked to."""

    def build(self, *, archive=False):
        self.archive = self.directory / "archive"
        self.archive.mkdir()
        give(self.archive)
        self._archives = archive
        super().build()
        prepare(self["n1"])
        return self

    def start_server(self, node):
        settings = {"wal_keep_size": "256MB", "wal_log_hints": "on", "shared_buffers": "16MB"}
        if self._archives:
            copy = f"cp %p {self.archive}/%f.new && mv {self.archive}/%f.new {self.archive}/%f"
            settings |= {"archive_mode": "on", "archive_command": copy}
        append(node.data_dir / "postgresql.conf", settings)
        super().start_server(node)

    def stop(self, node, mode="fast"):
        self.run("pg_ctl", "stop", "-D", node.data_dir, "-m", mode)

    def promote(self, node):
        self.run("pg_ctl", "promote", "-D", node.data_dir)
        node.order("CHECKPOINT")

    def follow(self, node, upstream):
        """Start a stopped server as a standby."""
        login = f"host=127.0.0.1 port={upstream.place.postgres_port} user=replicator password=old"
        settings = {"primary_conninfo": f"{login} application_name={node.name}", "primary_slot_name": ""}
        append(node.data_dir / "postgresql.auto.conf", settings)
        self.run("touch", node.data_dir / "standby.signal")
        self.start_server(node)


class StandbyCluster(Cluster):
    def __init__(self, section, *, password="old", rewind=True, binaries=None, roles=None, settings=None):
        super().__init__(settings={"standby_cluster": section, **(settings or {})}, roles=roles)
        for node in self:
            node.config["postgresql"] |= {"bin_dir": str(binaries.directory)} if binaries else {}
            passfile = node.directory / "source.passwords"
            passfile.write_text(f"*:*:*:replicator:{password}\n*:*:*:rewinder:a\\:b\n")
            passfile.chmod(0o600)
            give(passfile)
            login = {"user": "replicator", "passfile": str(passfile)}
            node.config["source_login"] = login | ({"rewind_user": "rewinder"} if rewind else {})
            del node.config["bootstrap"]["application"]
            (node.directory / "application.password").write_text(PASSWORD)

    def up(self):
        self.start()
        self.bootstrap()
        wait_following(self)
        return self


def leader(cluster):
    """Return the standby leader on which all running nodes agree, or None."""
    names = {(view_of(node).get("standby") or {}).get("leader") for node in cluster if node.running}
    return cluster[name] if len(names) == 1 and (name := names.pop()) else None


def wait_following(cluster, source=None, limit_s=2 * HEAL_LIMIT_S):
    """Wait until the standby cluster is healthy and every member has exactly the source's rows. Return the leader."""

    def follows():
        healthy = all(node.view()["verdict"] == "healthy" for node in cluster)
        same = source is None or all(rows(node) == rows(source) for node in cluster.data())
        return healthy and same and all(node.writable() is False for node in cluster.data()) and leader(cluster)

    return cluster.wait_until(follows, limit_s, "the standby cluster follows its source")


def jobs(cluster):
    """Return the kinds of the jobs that have succeeded since `mark_logs`, sorted."""
    return sorted(job for node in cluster for job, result in node.jobs() if result == "done")
