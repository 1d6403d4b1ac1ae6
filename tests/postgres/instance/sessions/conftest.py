"""One real server with the session module, behind the router's own endpoints and a real PgBouncer."""

import json
import time
from contextlib import ExitStack, closing
from dataclasses import replace

import psycopg
import pytest

from appliance import frozen
from appliance.features.router.process.config import Route
from appliance.features.router.process.endpoint import Endpoint
from appliance.features.router.process.store import Options
from appliance.features.router.rules.routing import ENDPOINTS
from appliance.node.routing.console import Console
from appliance.node.routing.logins import read_verifiers
from appliance.node.routing.sessions import Sessions
from appliance.postgres.config import modules
from appliance.postgres.config.ssl import Certificate
from tests.harness import commit_wait as built
from tests.harness.certificates import Certificates
from tests.harness.places import free_ports
from tests.harness.wire import Wire
from tests.lab.host import wait_until
from tests.suite.debian import newest_program, stable_pgbouncer

_PROGRAMS = {"1.24": stable_pgbouncer, "newest": lambda: newest_program("pgbouncer"), "installed": lambda: "pgbouncer"}


@pytest.fixture(scope="session")
def libraries(server):
    """Compiled with warnings as errors."""
    built.build_all([server.directory])
    return [
        modules.module_path(name, server.major, built.DIRECTORY) for name in (modules.SESSIONS, modules.COMMIT_WAIT)
    ]


@pytest.fixture(scope="session", params=["1.24", pytest.param("newest", marks=pytest.mark.slow)])
def pgbouncer(request):
    with built.as_root():
        return str(_PROGRAMS[request.param]())


class Rig:
    def __init__(self, server, libraries, program, ca, stack):
        self.server, self._libraries, self._stack = server, libraries, stack
        (directory := server.root / "r").mkdir()
        self.options = Options(str(directory), "127.0.0.1", free_ports(3)[0], "", 10, 30, program)
        self.endpoints = {}
        self.start(with_module=True)
        server.sql("CREATE ROLE app LOGIN PASSWORD 'secret'")
        address = f"127.0.0.1:{server.port}"
        self.route = Route(address, ca, self.verifiers(), connections=3, sessions=Sessions("refuse", has_module=True))

    def start(self, *, with_module, variables=()):
        environment = dict(variables)
        for library in self._libraries[0 if with_module else 1 :]:
            environment = modules.preloaded(environment, library)
        self.server.start(environment=environment)

    def verifiers(self):
        return read_verifiers(self.server.monitor)

    def endpoint(self, name="writes"):
        if name not in self.endpoints:
            self.endpoints[name] = Endpoint(name, self.options, lambda: None)
            self._stack.callback(self.endpoints[name].stop, keep=False)
            self.follow()
        return self.endpoints[name]

    def follow(self, **changes):
        self.route = frozen.replace(self.route, **changes)
        for endpoint in self.endpoints.values():
            endpoint.follow(self.route)
            wait_until(lambda endpoint=endpoint: endpoint.applied == self.route, 30, "the route is in force")

    def reconnect(self):
        self.follow(settings=str(time.monotonic()))

    def restart(self, *, with_module=True, tell_router=True, variables=()):
        """Replace every server process, as a switchover does."""
        self.follow(paused_until_s=time.monotonic() + 60)
        self.server.stop()
        self.start(with_module=with_module, variables=variables)
        has_module = with_module if tell_router else self.route.sessions.has_module
        self.follow(paused_until_s=0.0, sessions=Sessions(self.route.sessions.mode, has_module))

    def dsn(self, name="writes"):
        port = self.server.port if name == "direct" else self.options.port + ENDPOINTS.index(self.endpoint(name).name)
        return f"host=127.0.0.1 port={port} dbname=postgres user=app password=secret sslmode=disable"

    def client(self, name="writes", **options):
        return self._stack.enter_context(closing(psycopg.connect(self.dsn(name), autocommit=True, **options)))

    def wire(self, name="writes", **options):
        return self._stack.enter_context(Wire(self.dsn(name), timeout_s=30, **options))

    def pins(self):
        """Return the reason of each pinned client."""
        return [reason for *_, reason in json.loads(self.server.value("SHOW appliance.session_clients"))["pinned"]]

    def console(self, name="writes"):
        return Console(self.server.root / "r" / name, self.options.port + ENDPOINTS.index(name))

    def administer(self, statements):
        with psycopg.connect(host=self.server.root, port=self.server.port, user="postgres", autocommit=True) as own:
            own.execute(statements)


@pytest.fixture
def rig(copies, libraries, pgbouncer, root):
    tls = Certificates(root / "tls").member("pg1")
    server = copies("pg1", certificate=Certificate.found(tls.ca, tls.cert, tls.key))
    server.settings = replace(server.settings, hba=("host all all 127.0.0.1/32 scram-sha-256",))
    with ExitStack() as stack:
        yield Rig(server, libraries, pgbouncer, tls.ca.read_text(), stack)


def pytest_itemcollected(item):
    """A router does not keep the Popen of a PgBouncer, which may outlive it."""
    item.add_marker(pytest.mark.filterwarnings("ignore:subprocess .* is still running:ResourceWarning"))
