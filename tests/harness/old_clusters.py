"""Real clusters under their old managers, on loopback, in the directories of nodes that have not been started yet."""

import fcntl
import getpass
import json
import os
import subprocess
import sys
import threading
import urllib.error
import urllib.request
from contextlib import suppress
from pathlib import Path

import psycopg
import yaml

from appliance.cluster.config import merged
from appliance.postgres.util.binaries import find
from tests.harness.cluster import HEAL_LIMIT_S, Cluster
from tests.harness.ledger import Ledger
from tests.harness.node import APPLICATION
from tests.harness.places import free_ports, give

PASSWORD = "the application's password"
AS_POSTGRES = {"user": "postgres", "group": "postgres", "extra_groups": []} if os.geteuid() == 0 else {}
HBA = (
    "local all all trust",
    "local replication all trust",
    "host replication replicator 127.0.0.1/32 scram-sha-256",
    "host all all 127.0.0.1/32 scram-sha-256",
)
PARAMETERS = {"max_connections": 137, "work_mem": "7MB", "app.region": "01234", "log_line_prefix": "%t [%p] "}
_HAPROXY = """
defaults
    mode tcp
    timeout client 30m
    timeout connect 4s
    timeout server 30m
    timeout check 5s
listen primary
    bind 127.0.0.1:{port}
    option httpchk OPTIONS /primary
    http-check expect status 200
    default-server {checks} on-marked-down shutdown-sessions
{servers}
"""
_HTTP = urllib.request.build_opener(urllib.request.ProxyHandler({}))


class OldCluster(Cluster):
    """Subclasses implement `build`, which starts the servers, and `source`, the arguments of `adopt plan`."""

    def __init__(self, size=3, **arguments):
        super().__init__(size, **arguments)
        self.binaries = find()
        self.children = []
        self.proxy_port = None
        self.over = threading.Event()
        for node in self:
            node.socket_dir = node.directory / "run"
            node.socket_dir.mkdir()
            give(node.socket_dir)
            (node.directory / "application.password").write_text(PASSWORD)

    def __exit__(self, *arguments):
        self.over.set()
        super().__exit__(*arguments)
        for child in self.children:
            child.kill()
            child.wait(10)

    @property
    def servers(self):
        """The nodes whose hosts have a server before the adoption."""
        return list(self)

    def spawn(self, argv, directory, log, **options):
        with (directory / log).open("ab") as output:
            streams = {"stdin": subprocess.DEVNULL, "stdout": output, "stderr": output}
            self.children.append(subprocess.Popen(argv, cwd=directory, start_new_session=True, **streams, **options))
        return self.children[-1]

    def run(self, *argv, check=True, **variables):
        environment = {"PATH": f"{self.binaries.directory}:/usr/bin:/bin", "HOME": str(self.directory), **variables}
        done = subprocess.run(
            list(map(str, argv)), cwd="/", env=environment, capture_output=True, text=True, timeout=90, check=False,
            **AS_POSTGRES,
        )  # fmt: skip
        assert not (check and done.returncode), done.stdout + done.stderr
        return done

    def supervise(self, node, file, start):
        """Start a daemon, and again when `adopt undo` has put its configuration back, as an operator would."""

        def watch():
            while not self.over.wait(0.05):
                if not file.exists():
                    while not file.exists() and not self.over.wait(0.05):
                        pass
                    if not self.over.is_set():
                        start(node)

        start(node)
        threading.Thread(target=watch, daemon=True).start()

    def writable_node(self):
        found = [node for node in self if _is_primary(node)]
        return found[0] if len(found) == 1 else None

    def primary(self):
        """By PostgreSQL's own answer, whichever manager is in charge."""
        return self.wait_until(self.writable_node, HEAL_LIMIT_S, "exactly one server is writable")

    def create_application(self, node):
        node.order(f"SET synchronous_commit = local; CREATE ROLE {APPLICATION} LOGIN PASSWORD $${PASSWORD}$$")
        node.order(f"CREATE DATABASE {APPLICATION} OWNER {APPLICATION}")

    def streaming(self):
        """Return the `sync_state` of each standby of the primary, by application name."""
        query = "SELECT application_name, sync_state FROM pg_stat_replication WHERE state = 'streaming'"
        return dict(self.primary().order(query))

    def start_proxy(self, checks="inter 3s fastinter 1s downinter 250ms fall 3 rise 1"):
        """From now on, clients connect through HAProxy. The default checks are those of Patroni's documentation."""
        (self.proxy_port,) = free_ports(1)
        lines = (f"    server {n.name} 127.0.0.1:{n.place.postgres_port} check port {n.place.http_port}" for n in self)
        text = _HAPROXY.format(port=self.proxy_port, checks=checks, servers="\n".join(lines))
        (self.directory / "haproxy.cfg").write_text(text)
        self.spawn(["haproxy", "-db", "-f", str(self.directory / "haproxy.cfg")], self.directory, "haproxy.log")

    def dsn(self, nodes):
        ports = [self.proxy_port] if self.proxy_port else [node.place.postgres_port for node in nodes]
        place = {"host": ",".join(["127.0.0.1"] * len(ports)), "port": ",".join(map(str, ports)), "connect_timeout": 2}
        login = {"user": APPLICATION, "dbname": APPLICATION, "password": PASSWORD}
        return psycopg.conninfo.make_conninfo(**place, **login, target_session_attrs="read-write")

    # The adoption

    def plan(self):
        """Write a node.yml as `appliance init` would, and let `adopt plan` add the server to it."""
        for node in self:
            node.config["bootstrap"].pop("application")
            if node in self.servers:
                del node.config["postgresql"]
                node.config_file.write_text(yaml.safe_dump(node.config))
                expect(node.command("adopt", "plan", *self.source(node)))
                reread(node)
        return self

    def watch(self):
        self.start()
        members = len(self.nodes)
        self.wait_until(lambda: all(len(n.view()["members"]) == members for n in self), 40, "all nodes have registered")
        self.wait_until(lambda: all(node.view()["format"] > 1 for node in self), 20, "the state format is raised")
        return self

    def in_order(self, nodes=None):
        primary = self.primary()
        return sorted(nodes or self.servers, key=lambda node: node is not primary)

    def release(self, *options):
        for node in self.in_order():
            expect(node.command("adopt", "release", "--yes", *options, limit_s=120))
            reread(node)

    def adopt(self):
        return expect(self["n1"].command("adopt", "--yes", "--timeout", "90s", limit_s=120))

    def undo(self):
        for node in self.in_order(list(self)):
            done = expect(node.command("adopt", "undo", "--yes", limit_s=200))
            assert "cannot restore this server's slots" not in done.stderr
            assert not node.running

    def adoption(self):
        return next(node for node in self if node.running).view()["adoption"] or {}

    def evidence(self):
        logs = [log for name in ("patroni.log", "old.log", "repmgrd.log") for log in self.directory.glob(f"*/{name}")]
        return [*super().evidence(), *((str(log), log.read_text(errors="replace")[-5000:]) for log in logs)]


def _is_primary(node):
    with suppress(psycopg.Error):
        return not node.order("SELECT pg_is_in_recovery()")[0][0]


def expect(done, code=0):
    assert done.returncode == code, f"{done.args}: exit code {done.returncode}\n{done.stdout}{done.stderr}"
    return done


def reread(node):
    """The harness writes node.yml at each start, so it must have what the commands have written."""
    node.config = yaml.safe_load(node.config_file.read_text())


def older_patroni(version):
    """Install a release from PyPI beside the current one, whose dependencies it uses. Return its PYTHONPATH."""
    place = Path(sys.prefix, f"patroni-{version}")
    with Path(sys.prefix, "patroni.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (place / "complete").exists():
            install = [sys.executable, "-m", "pip", "install", "--quiet", "--no-deps", "--upgrade", "--target", place]
            subprocess.run([*install, f"patroni=={version}.*"], check=True, timeout=200, umask=0o022)
            (place / "complete").touch()
    return str(place)


class PatroniCluster(OldCluster):
    def build(self, version="", callback="", local=None, by_role=None, **dynamic):
        """Patroni's shortest timings, and one etcd. `local` has additions to the members' files."""
        self.variables = {"OF_THE_UNIT": "kept", **({"PYTHONPATH": older_patroni(version)} if version else {})}
        client, peer = (f"http://127.0.0.1:{port}" for port in free_ports(2))
        etcd = ["etcd", "--data-dir", str(self.directory / "etcd"), "--initial-cluster", f"default={peer}"]
        etcd += ["--listen-client-urls", client, "--advertise-client-urls", client]
        self.spawn(
            [*etcd, "--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer], self.directory, "etcd.log"
        )
        postgresql = {"use_pg_rewind": True, "parameters": PARAMETERS, "pg_hba": list(HBA)}
        postgresql |= {"callbacks": {"on_role_change": callback}} if callback else {}
        postgresql = merged(postgresql, by_role or {})
        self.dynamic = {"ttl": 20, "loop_wait": 2, "retry_timeout": 9, "postgresql": postgresql, **dynamic}
        self.patroni = {}
        for node in self:
            settings = self._settings(node, client.removeprefix("http://"))
            self.file(node).write_text(yaml.safe_dump(merged(settings, (local or {}).get(node.name, {}))))
            self.supervise(node, self.file(node), self.start_patroni)
            if node.name == "n1":
                self.wait_until(lambda: self.members()["n1"]["role"] == "leader", 60, "Patroni has bootstrapped")
        self.wait_healthy()
        assert self.ask(self["n1"], "/patroni")["patroni"]["version"].startswith(version or "5.")
        self.create_application(self["n1"])
        return self

    def _settings(self, node, etcd):
        api, postgres = f"127.0.0.1:{node.place.http_port}", f"127.0.0.1:{node.place.postgres_port}"
        own = {"shared_buffers": "48MB"} if node.name == "n3" else {}
        return {
            "scope": "tested",
            "name": node.name,
            "restapi": {"listen": api, "connect_address": api, "authentication": {"username": "a", "password": "b"}},
            "etcd3": {"host": etcd},
            "bootstrap": {"dcs": self.dynamic, "initdb": ["no-sync", {"encoding": "UTF8"}, {"locale": "C.UTF-8"}]},
            "postgresql": {
                "listen": postgres,
                "connect_address": postgres,
                "data_dir": str(node.data_dir),
                "bin_dir": str(self.binaries.directory),
                "pgpass": str(node.directory / "patroni.pgpass"),
                "authentication": {
                    "superuser": {"username": "postgres", "password": "old superuser"},
                    "replication": {"username": "replicator", "password": "old replication"},
                },
                "parameters": {"unix_socket_directories": str(node.socket_dir), **own},
                "basebackup": {"checkpoint": "fast"},
            },
            "watchdog": {"mode": "off"},
            "tags": {"rack": f"r-{node.name}"},
        }

    def file(self, node):
        return node.directory / "patroni.yml"

    def source(self, node):
        return "--patroni", str(self.file(node))

    def start_patroni(self, node):
        argv = [str(Path(sys.executable).with_name("patroni")), str(self.file(node))]
        environment = {"PATH": "/usr/bin:/bin", "HOME": str(node.directory), **self.variables}
        self.patroni[node.name] = self.spawn(argv, node.directory, "patroni.log", env=environment, **AS_POSTGRES)
        return self.patroni[node.name]

    def ask(self, node, path, body=None, method=None):
        data = None if body is None else json.dumps(body).encode()
        url, login = f"http://127.0.0.1:{node.place.http_port}{path}", {"authorization": "Basic YTpi"}
        with _HTTP.open(urllib.request.Request(url, data, login, method=method), timeout=60) as response:
            text = response.read()
        return json.loads(text) if text.startswith(b"{") else text.decode()

    def members(self):
        for node in self:
            with suppress(urllib.error.URLError, ConnectionError):
                if "implementation" not in self.ask(node, "/patroni")["patroni"]:
                    return {member["name"]: member for member in self.ask(node, "/cluster")["members"]}
        return {}

    def wait_healthy(self):
        """Patroni is not paused, all standbys stream with its role, and it has chosen its synchronous standbys."""
        wanted = {True: "sync_standby", "quorum": "quorum_standby"}.get(self.dynamic.get("synchronous_mode"), "replica")

        def healthy():
            members = self.members()
            states = sorted(member["state"] for member in members.values())
            leader = next(self[name] for name, member in members.items() if member["role"] == "leader")
            roles = leader.order("SELECT usename FROM pg_stat_replication WHERE state = 'streaming'")
            settled = states == ["running", *["streaming"] * (len(self.nodes) - 1)]
            synchronous = wanted in {member["role"] for member in members.values()}
            paused = self.ask(leader, "/cluster").get("pause")
            return (
                settled and synchronous and not paused and roles == [("replicator",)] * (len(self.nodes) - 1) and leader
            )

        return self.wait_until(healthy, 90, "Patroni is healthy")

    def switch_over(self):
        """Let Patroni move the primary; return the new one."""
        old, members = self.wait_healthy(), self.members()
        target = max((m for m in members.values() if m["role"] != "leader"), key=lambda m: m["role"] != "replica")
        self.ask(old, "/switchover", {"leader": old.name, "candidate": target["name"]})
        self.wait_until(lambda: self.wait_healthy().name == target["name"], 90, "Patroni has switched over")
        return self[target["name"]]


class PlainCluster(OldCluster):
    """Servers that were set up by hand and are started with pg_ctl: n1 is the primary."""

    def build(self, synchronous="", libraries=""):
        first = self["n1"]
        self.run("initdb", "-D", first.data_dir, "--no-sync", "-U", "postgres", "-E", "UTF8", "--locale", "C.UTF-8")
        settings = {**PARAMETERS, "synchronous_standby_names": synchronous, "shared_preload_libraries": libraries}
        append(first.data_dir / "postgresql.conf", {**settings, "listen_addresses": "127.0.0.1"})
        (first.data_dir / "pg_hba.conf").write_text("\n".join(self.hba()) + "\n")
        self.start_server(first)
        first.order("SET synchronous_commit = local; CREATE ROLE replicator LOGIN REPLICATION PASSWORD 'old'")
        self.add_standbys()
        self.wait_until(lambda: len(self.streaming()) == len(self.servers) - 1, 30, "the standbys stream")
        self.create_application(first)
        return self

    def hba(self):
        return HBA

    def add_standbys(self):
        for node in self.servers[1:]:
            login = f"host=127.0.0.1 port={self['n1'].place.postgres_port} user=replicator password=old"
            options = ["-R", "-C", "-S", f"old_{node.name}", "-c", "fast", "--no-sync"]
            self.run("pg_basebackup", "-D", node.data_dir, "-d", f"{login} application_name={node.name}", *options)
            self.start_server(node)

    def start_server(self, node):
        place = {"port": node.place.postgres_port, "unix_socket_directories": node.socket_dir}
        append(node.data_dir / "postgresql.conf", place)
        self.run("pg_ctl", "start", "-D", node.data_dir, "-l", node.directory / "old.log")

    def source(self, node):
        return "--pgdata", str(node.data_dir)


def append(file, settings):
    with file.open("a") as text:
        text.writelines(f"{name} = '{value}'\n" for name, value in settings.items())


class RepmgrCluster(PlainCluster):
    def build(self):
        super().build("ANY 1 (n1, n2, n3)", "repmgr")
        for node in self:
            self.supervise(node, self.file(node), self.start_daemon)
        self.wait_healthy()
        return self

    def _waited_for(self, sync, others):
        """A node with `failover=manual` does not become a synchronous standby."""
        return super()._waited_for(sync, [member for member in others if not member["tags"].get("nofailover")])

    def hba(self):
        return ("host replication,repmgr repmgr 127.0.0.1/32 trust", *HBA)

    def file(self, node):
        return node.directory / "repmgr.conf"

    def source(self, node):
        return "--repmgr", str(self.file(node))

    def repmgr(self, node, *words, check=True):
        return self.run("repmgr", "-f", self.file(node), *words, check=check)

    def add_standbys(self):
        first = self["n1"]
        for number, node in enumerate(self, 1):
            command = f"{self.binaries.directory}/repmgr -f {self.file(node)} standby"
            settings = {
                "node_id": number,
                "node_name": node.name,
                "conninfo": f"host=127.0.0.1 port={node.place.postgres_port} user=repmgr dbname=repmgr",
                "data_directory": node.data_dir,
                "pg_bindir": self.binaries.directory,
                "use_replication_slots": "yes",
                "failover": "automatic",
                "promote_command": f"{command} promote",
                "follow_command": f"{command} follow --upstream-node-id=%n",
                "reconnect_attempts": 4,
                "reconnect_interval": 1,
                "monitor_interval_secs": 1,
                "repmgrd_pid_file": node.directory / "repmgrd.pid",
            }
            append(self.file(node), settings)
        first.order("SET synchronous_commit = local; CREATE ROLE repmgr LOGIN SUPERUSER")
        first.order("SET synchronous_commit = local; ALTER ROLE repmgr SET synchronous_commit = local")
        self.run("createdb", "-h", first.socket_dir, "-p", first.place.postgres_port, "-U", "repmgr", "repmgr")
        self.repmgr(first, "primary", "register")
        source = ["-h", "127.0.0.1", "-p", first.place.postgres_port, "-U", "repmgr", "-d", "repmgr"]
        for node in self.servers[1:]:
            self.repmgr(node, *source, "standby", "clone", "--fast-checkpoint")
            self.start_server(node)
            self.repmgr(node, "standby", "register")
        first.order("ALTER ROLE repmgr RESET synchronous_commit")

    def start_daemon(self, node):
        """repmgrd exits if its server is down, or is not registered in its present role."""
        role = "SELECT active AND (type = 'standby') = pg_is_in_recovery() FROM repmgr.nodes WHERE node_name = '{}'"
        place = ["-h", node.socket_dir, "-p", node.place.postgres_port, "-d", "repmgr", "-XAtc", role.format(node.name)]

        def is_registered():
            return self.run("psql", *place, check=False).stdout == "t\n"

        # A test may leave the server stopped. A timeout in the supervising thread would then fail a later test.
        self.wait_until(lambda: self.over.is_set() or is_registered(), 120, "the server is registered")
        if self.over.is_set():
            return None
        argv = [str(self.binaries.directory / "repmgrd"), "-f", str(self.file(node)), "--daemonize=false"]
        return self.spawn(argv, node.directory, "repmgrd.log", env={"HOME": str(node.directory)}, **AS_POSTGRES)

    def wait_healthy(self):
        def healthy():
            rows = [line.split(",") for line in self.repmgr(self["n1"], "service", "status", "--csv").stdout.split()]
            running = all(row[3:5] == ["1", "1"] and row[6] == "0" for row in rows)
            consistent = self.repmgr(self["n1"], "cluster", "show").returncode == 0
            return len(rows) == len(self.nodes) and running and consistent and len(self.streaming()) == 2

        def monitors_primary(node):
            """repmgrd exits if the primary is lost before it has noticed its new upstream."""
            sql = "SELECT repmgr.get_upstream_node_id() = node_id FROM repmgr.nodes WHERE type = 'primary'"
            return node.order(sql, "repmgr")

        self.wait_until(healthy, 60, "repmgr is healthy and not paused")
        standbys = [node for node in self.servers if node is not self.primary()]
        self.wait_until(lambda: all(monitors_primary(each) == [(True,)] for each in standbys), 60, "repmgrd follows")
        return self.primary()


class DebianCluster(OldCluster):
    """A cluster from pg_createcluster on n1, configured outside its data directory. n2 and n3 are empty."""

    @property
    def servers(self):
        return [self["n1"]]

    def build(self):
        node, self.version = self["n1"], str(self.binaries.major)
        root = self.directory / "etc"
        root.mkdir()
        give(root)
        self.variables = {"PG_CLUSTER_CONF_ROOT": str(root)}
        self.etc = root / self.version / "main"
        options = [f"--pgoption={name}={value}" for name, value in PARAMETERS.items()]
        options += [f"--pgoption=external_pid_file={node.directory}/main.pid"]
        places = [
            "-d",
            node.data_dir,
            "-p",
            node.place.postgres_port,
            "-s",
            node.socket_dir,
            "-l",
            node.directory / "old.log",
        ]
        self.run("pg_createcluster", self.version, "main", *places, *options, "--locale=C.UTF-8", **self.variables)
        own = f"local all postgres peer map=admins\nlocal all {APPLICATION} scram-sha-256\n"
        (self.etc / "pg_hba.conf").write_text(own + (self.etc / "pg_hba.conf").read_text())
        (self.etc / "pg_ident.conf").write_text(f"admins postgres postgres\nadmins {getpass.getuser()} postgres\n")
        (self.etc / "conf.d" / "tuning.conf").write_text("maintenance_work_mem = 77MB\n")
        self.run("pg_ctlcluster", "--skip-systemctl-redirect", self.version, "main", "start", **self.variables)
        self.create_application(node)
        return self

    def source(self, node):
        return "--debian", f"{self.version}/main"


class Writers(Ledger):
    """Also records each `synchronous_standby_names` under which a commit was acknowledged, and each lost session."""

    def __init__(self, cluster):
        super().__init__(cluster)
        self.synchronous = set()
        self._ended = []

    def _commits(self, connection):
        try:
            for row in super()._commits(connection):
                yield row
                self.synchronous.add(connection.execute("SHOW synchronous_standby_names").fetchone()[0])
        except psycopg.Error as error:
            self._ended.append((threading.current_thread(), str(error)))
            raise

    def outages(self):
        """Return the errors that ended the first writer's sessions."""
        return [error for thread, error in self._ended if thread is self._threads[0]]
