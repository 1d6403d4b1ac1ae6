"""A real router, and applications that use it with the option that `dsn` prints for a pooled port."""

import json
import signal
import subprocess
import threading
import time
from contextlib import closing, suppress
from itertools import count

import psycopg

from appliance.features.router.process.child import kill, pid_at
from appliance.node.routing.console import Console
from appliance.postgres.util.binaries import find
from tests.harness.network import CLIENT
from tests.harness.places import free_ports, give
from tests.lab.host import wait_until
from tests.suite.debian import newest_program, stable_pgbouncer

ENDPOINTS = ("writes", "reads", "sessions")
TABLE = "CREATE TABLE IF NOT EXISTS written (id uuid PRIMARY KEY DEFAULT gen_random_uuid())"
WRITE = "INSERT INTO written DEFAULT VALUES RETURNING id::text"
READ = "SELECT host(inet_server_addr()) || ':' || inet_server_port()"
_numbers = count(1)


def current_pgbouncer():
    return str(newest_program("pgbouncer"))


def invite(node, *words):
    done = node.command("router", "invite", "--user", "app", *words)
    assert done.returncode == 0, done.stderr
    return done.stdout.strip()


def address(node):
    return f"{node.place.host}:{node.place.postgres_port}"


class Router:
    def __init__(self, cluster, *options, network=None, host=CLIENT, token=None, pgbouncer=None, installation=None):
        pgbouncer = pgbouncer or str(stable_pgbouncer())
        node = cluster.primary()
        node.sql(TABLE)
        self.directory, self.port = cluster.directory / f"router{next(_numbers)}", free_ports(3)[0]
        self.directory.mkdir()
        give(self.directory)
        self.token, self.password = token or invite(node), node.password()
        self.enter = network.enter(host) if network else lambda: None
        self.network = network
        self.host = host
        self.installation = installation or node.installation
        self._options = ["--listen", f"127.0.0.1:{self.port}", "--pgbouncer", pgbouncer, *options]

    def __enter__(self):
        return self.start(self.token)

    def __exit__(self, kind, *_):
        self.process.kill()
        self.process.wait()
        for name in ENDPOINTS:
            kill(self.console(name).file)
        if kind is not None:
            print(self.log()[-12000:])

    def launch(self, *words):
        there = ["nsenter", f"--net=/run/netns/{self.network.namespace(self.host)}"] if self.network else []
        argv = [*there, *self.installation.command, "router", "run", "--dir", self.directory, *self._options, *words]
        with (self.directory / "log").open("ab") as log:
            return subprocess.Popen(
                argv, cwd="/", env=self.installation.environment, stdout=log, stderr=log, start_new_session=True
            )

    def start(self, *words):
        starts, self.process = self.log().count("router: ready"), self.launch(*words)
        wait_until(lambda: self.log().count("router: ready") > starts or self.process.poll(), 60, "the router starts")
        assert self.process.poll() is None, self.log()
        return self

    def end(self, number=signal.SIGTERM):
        self.process.send_signal(number)
        return self.process.wait(30)

    def log(self):
        return file.read_text() if (file := self.directory / "log").exists() else ""

    def stored(self):
        return json.loads((self.directory / "router.json").read_text())

    def console(self, name):
        return Console(self.directory / name, self.port + ENDPOINTS.index(name))

    def show(self, what, name="writes"):
        place = f"host={self.directory / name} port={self.port + ENDPOINTS.index(name)} user=pgbouncer"
        argv = [find().tool("psql"), "-XAt", place, "-c", f"SHOW {what}"]
        return subprocess.check_output(argv, cwd="/", user=self.directory.stat().st_uid, text=True).splitlines()

    def setting(self, key, name="writes"):
        return dict(line.split("|")[:2] for line in self.show("CONFIG", name))[key]

    def children(self):
        return [pid_at(self.console(name).file) for name in ENDPOINTS]

    def dsn(self, name="writes"):
        return f"postgresql://app:{self.password}@127.0.0.1:{self.port + ENDPOINTS.index(name)}/app"

    def connect(self, name="writes"):
        def work():
            return closing(psycopg.connect(self.dsn(name), autocommit=True, prepare_threshold=None))

        return self.network.at(self.host, work) if self.network else work()

    def server(self, name="writes"):
        with suppress(psycopg.OperationalError), self.connect(name) as connection:
            return connection.execute(READ).fetchone()[0]

    def clients(self, name="writes", **options):
        statement = READ if name == "reads" else WRITE
        return Clients(self.dsn(name), statement, self.enter, **options)


class Clients:
    """Busy connections that run short transactions, and idle ones that are checked at the end."""

    def __init__(self, dsn, statement=WRITE, enter=lambda: None, *, busy=4, idle=2, pause_s=0.02):
        self._dsn, self._statement, self._enter, self._pause_s = dsn, statement, enter, pause_s
        self._over, self.errors, self.broken, self.results = threading.Event(), [], [], []
        self.refused = []
        """The errors that were failed attempts to connect."""
        self.times = [[] for _ in range(busy)]
        self._connected = threading.Semaphore(0)
        self._idle = [threading.Thread(target=self._wait, daemon=True) for _ in range(idle)]
        self._busy = [threading.Thread(target=self._work, args=(own,), daemon=True) for own in self.times]

    def __enter__(self):
        for thread in (*self._idle, *self._busy):
            thread.start()
        assert all(self._connected.acquire(timeout=30) for _ in self._idle)
        self.await_progress()
        return self

    def __exit__(self, kind, *_):
        try:
            if kind is None:
                self.await_progress()
        finally:
            self._over.set()
        for thread in () if kind else (*self._idle, *self._busy):
            thread.join(30)
            assert not thread.is_alive(), "a client hangs"

    def await_progress(self, limit_s=90):
        before = [len(own) + 8 for own in self.times]
        wait_until(lambda: all(map(int.__gt__, map(len, self.times), before)), limit_s, "every client is served")

    def expect_no_error(self):
        assert (self.errors, self.broken) == ([], [])

    def expect_no_loss(self, primary):
        assert set(self.results) <= {row for (row,) in primary.sql("SELECT id::text FROM written")}

    def _wait(self):
        self._enter()
        with closing(psycopg.connect(self._dsn, autocommit=True)) as connection:
            connection.execute("SELECT 1")  # a pooler assigns a server connection only for the first statement
            self._connected.release()
            self._over.wait()
            try:
                connection.execute(self._statement)
            except psycopg.Error as error:
                self.broken.append(str(error))

    def _connect(self):
        try:
            return psycopg.connect(self._dsn, prepare_threshold=None)
        except psycopg.Error as error:
            self.refused.append(str(error))
            raise

    def _work(self, times):
        self._enter()
        while not self._over.wait(0.02):
            try:
                with closing(self._connect()) as connection:
                    while not self._over.wait(self._pause_s):
                        (result,) = connection.execute(self._statement).fetchone()
                        connection.commit()
                        self.results.append(result)
                        times.append(time.monotonic())
            except psycopg.Error as error:
                self.errors.append(f"{time.strftime('%T')} {error}")


def copy_behind_a_lock(dsn):
    """Return whether a COPY succeeds whose server reads nothing for 8 s."""
    with closing(psycopg.connect(dsn)) as holder, closing(psycopg.connect(dsn)) as loader:
        holder.execute("CREATE TABLE IF NOT EXISTS loaded (id uuid UNIQUE, filler text)")
        holder.commit()
        (taken,) = holder.execute("INSERT INTO loaded VALUES (gen_random_uuid()) RETURNING id").fetchone()
        (release := threading.Timer(8, holder.rollback)).start()
        try:
            with loader.cursor().copy("COPY loaded FROM STDIN") as copy:
                for number in range(600):
                    copy.write_row((None if number else taken, "x" * 100_000))
            loader.commit()
        except psycopg.OperationalError:
            return False
        finally:
            release.join()
    return True
