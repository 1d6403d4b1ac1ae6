"""Clients that keep their own role and settings behind a router, and check them in every transaction."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from random import Random

import psycopg

from tests.chaos.clients import Client, Lists, Role, appends, inserts, reads, retried_inserts, transfers
from tests.chaos.field import Field
from tests.chaos.tables import Tables
from tests.harness.router import Router, current_pgbouncer

ROLES = ("tenant_a", "tenant_b", "tenant_c")
ZONES = ("Asia/Tokyo", "America/Lima", "Europe/Oslo", "UTC")
LAST_WRITE = "app.last_write"


@dataclass(slots=True)
class SessionTally:
    checked: int = 0
    """transactions that found the settings of their client"""
    moved: int = 0
    """those of them that ran on another member than the previous one of the same connection"""


class Tenant(Client):
    """Sets its state once for each connection. Each transaction changes one setting, which a rollback must undo."""

    def __init__(self, role, directory, *, settings, tally):
        super().__init__(role, directory)
        self._settings = settings
        self._tally = tally
        self._expected = {}
        self._member = None

    def connect(self):
        connection = super().connect()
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
        cursor = connection.execute(f"SELECT {columns}; {change}; {request.statement}")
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


@contextmanager
def routed(field: Field) -> Iterator[Router]:
    """Run a router on the clients' host, and create the roles that its clients switch to."""
    primary = field.cluster.primary()
    for role in ROLES:
        primary.order(f"CREATE ROLE {role} IN ROLE pg_read_all_data, pg_write_all_data ROLE app")
    with Router(field.cluster, network=field.network, pgbouncer=current_pgbouncer()) as router:
        yield router


def tenants(router: Router, tables: Tables, lists: Lists, rng: Random, tally: SessionTally) -> list[Role]:
    """A reader on the port for writes turns `synchronous_commit` off, which must reach no writer."""
    work = {
        "tenant-insert": ("writes", inserts(tables), {}),
        "tenant-impatient": ("writes", retried_inserts(tables), {"impatient": True, "limit_s": 1.5}),
        "tenant-bank": ("writes", transfers(tables, Random(rng.random())), {}),
        "tenant-append": ("writes", appends(tables, lists), {}),
        "tenant-session": ("sessions", appends(tables, lists), {}),
        "reader-writes": ("writes", reads(tables, lists), {}),
        "reader-reads": ("reads", reads(tables, lists), {}),
    }
    roles = []
    for number, (name, (port, requests, options)) in enumerate(work.items()):
        settings = {
            "role": ROLES[number % len(ROLES)],
            "app.tenant": name,
            "search_path": f"schema_{number}",
            "TimeZone": ZONES[number % len(ZONES)],
            "synchronous_commit": "off" if name.startswith("reader") else "on",
        }
        client = partial(Tenant, settings=settings, tally=tally)
        roles.append(Role(name, router.dsn(port), requests, 0.05, router.enter, client=client, **options))
    return roles
