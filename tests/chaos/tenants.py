"""Clients that keep their own role and settings behind a router, and check them in every transaction.

Each transaction also checks that its backend has no session state but the client's own.
"""

import time
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from random import Random

import psycopg

from tests.chaos.clients import Client, Lists, Role, appends, inserts, reads, retried_inserts, transfers
from tests.chaos.field import Field
from tests.chaos.session_state import LISTEN, PROBE
from tests.chaos.state_checks import (
    Session,
    SessionTally,
    check_contents,
    check_error,
    check_notifications,
    check_pin,
    check_session,
)
from tests.chaos.tables import Tables
from tests.harness.network import CLIENT
from tests.harness.router import Router, current_pgbouncer

ROLES = ("tenant_a", "tenant_b", "tenant_c")
ZONES = ("Asia/Tokyo", "America/Lima", "Europe/Oslo", "UTC")
LAST_WRITE = "app.last_write"
PIN_PARAMETER = "appliance.pinned"
LISTEN_NOTICE = "this client keeps its server connection while it listens"
"""The session module sends it instead of the parameter."""


class Tenant(Client):
    """Sets its state once for each connection. Each transaction changes one setting, which a rollback must undo."""

    def __init__(self, role, directory, *, settings, tally):
        super().__init__(role, directory)
        self._settings = settings
        self._tally = tally
        self._expected = {}
        self._member = None
        self._session = Session()
        self._pin = ""
        """the reason that the server must report"""
        self._listen_pinned = False
        self._notified = []

    def connect(self):
        self._session = Session()
        self._pin = ""
        self._listen_pinned = False
        self._notified.clear()
        connection = super().connect()
        connection.add_notice_handler(self._note_pin)
        connection.add_notify_handler(lambda notification: self._notified.append(notification.channel))
        self._expected = {**self._settings, LAST_WRITE: "none"}
        self._member = None
        try:
            connection.execute("; ".join(f"SET {name} = '{value}'" for name, value in self._expected.items()))
        except psycopg.Error:
            connection.close()
            raise
        return connection

    def execute(self, connection, request):
        columns = ", ".join(f"current_setting('{name}', true)" for name in ("cluster_name", *self._expected))
        change = f"SET {LAST_WRITE} = '{request.operation.id}'"
        cursor = connection.execute(f"{PROBE}; SELECT {columns}; {change}; {request.statement}")
        self._expect_session(cursor.fetchone())
        self._expect_pin(connection)
        self._expect_notifications([])
        cursor.nextset()
        member, *values = cursor.fetchone()
        found = dict(zip(self._expected, values, strict=True))
        assert found == self._expected, f"it found {found} on {member}, and not its own {self._expected}"
        self._expected[LAST_WRITE] = str(request.operation.id)
        self._tally.checked += 1
        self._tally.moved += self._member not in {None, member}
        self._member = member
        cursor.nextset()
        cursor.nextset()
        return cursor.fetchone()

    def _expect_session(self, row):
        backend, objects = row
        found = Session(backend, frozenset(objects))
        expect_none(check_session(self._session, found))
        return found

    def _expect_pin(self, connection):
        """The report follows the answer, so it has certainly arrived only one transaction after the state was taken."""
        reported = LISTEN.reason if self._listen_pinned else connection.info.parameter_status(PIN_PARAMETER)
        expect_none(check_pin(self._pin, reported or ""))

    def _expect_notifications(self, channels):
        expect_none(check_notifications(channels, self._notified))
        self._notified.clear()

    def _note_pin(self, notice):
        self._listen_pinned |= notice.message_primary == LISTEN_NOTICE


class UnnamedTenant(Tenant):
    """Before each operation, it parses an unnamed statement and runs it in a later round trip, as lib/pq does."""

    def execute(self, connection, request):
        id_ = request.operation.id
        _succeeded(connection.pgconn.prepare(b"", f"SELECT {id_}".encode()))
        self.between(connection)
        result = _succeeded(connection.pgconn.exec_prepared(b"", []))
        expect_none(check_contents("unnamed statement", id_, [(int(result.get_value(0, 0)),)]))
        self._tally.unnamed += 1
        return super().execute(connection, request)

    def between(self, _connection):
        """Give other clients time to take the server connection, if it is free."""
        time.sleep(0.02)


def _succeeded(result):
    if result.status == psycopg.pq.ExecStatus.FATAL_ERROR:
        error = psycopg.errors.error_from_result(result)
        expect_none(check_error(error.sqlstate, str(error)))
        raise error
    return result


def expect_none(violations: Iterable[str]) -> None:
    found = list(violations)
    assert not found, "; ".join(found)


def settings_of(name: str, number: int) -> dict[str, str]:
    return {
        "role": ROLES[number % len(ROLES)],
        "app.tenant": name,
        "search_path": f"schema_{number}",
        "TimeZone": ZONES[number % len(ZONES)],
        "synchronous_commit": "off" if name.startswith("reader") else "on",
    }


@contextmanager
def routed(field: Field) -> Iterator[dict[str, Router]]:
    """Run a router on the clients' host and on each data node's, and create the roles that tenants switch to."""
    primary = field.cluster.primary()
    for role in ROLES:
        primary.order(f"CREATE ROLE {role} IN ROLE pg_read_all_data, pg_write_all_data ROLE app")
        primary.order(f"GRANT TEMPORARY ON DATABASE app TO {role}")
    router = partial(Router, field.cluster, network=field.network, pgbouncer=current_pgbouncer())
    hosts = (CLIENT, *(node.name for node in field.cluster.data()))
    with ExitStack() as stack:
        yield {host: stack.enter_context(router(host=host)) for host in hosts}


def tenants(router: Router, tables: Tables, lists: Lists, rng: Random, tally: SessionTally) -> list[Role]:
    """A reader on the port for writes turns `synchronous_commit` off, which must reach no writer."""
    work = {
        "tenant-insert": ("writes", inserts(tables), {}),
        "tenant-impatient": ("writes", retried_inserts(tables), {"impatient": True, "limit_s": 1.5}),
        "tenant-bank": ("writes", transfers(tables, Random(rng.random())), {}),
        "tenant-append": ("writes", appends(tables, lists), {}),
        "tenant-session": ("sessions", appends(tables, lists), {}),
        "tenant-unnamed-1": ("writes", inserts(tables), {}),
        "tenant-unnamed-2": ("writes", inserts(tables), {}),
        "reader-writes": ("writes", reads(tables, lists), {}),
        "reader-reads": ("reads", reads(tables, lists), {}),
    }
    roles = []
    for number, (name, (port, requests, options)) in enumerate(work.items()):
        kind = UnnamedTenant if name.startswith("tenant-unnamed") else Tenant
        client = partial(kind, settings=settings_of(name, number), tally=tally)
        roles.append(Role(name, router.dsn(port), requests, 0.05, router.enter, client=client, **options))
    return roles
