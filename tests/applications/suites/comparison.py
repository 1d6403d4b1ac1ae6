"""Run a test suite on a plain server as the control, and through a pooled port that other clients share."""

import hashlib
import inspect
import json
from contextlib import closing
from dataclasses import replace
from itertools import pairwise
from pathlib import Path

import psycopg
from psycopg.conninfo import make_conninfo

from appliance.features.router.process.local_settings import LOCAL
from appliance.frozen import replace as replace_frozen
from appliance.postgres.config.settings import DEFAULTS
from appliance.postgres.util.files import write_atomically
from tests.applications.clients import Client, running
from tests.harness.commit_wait import as_root
from tests.suite.debian import CACHE

DATABASE = "regression"
_PARAMETERS = {"autovacuum": "off", "max_prepared_transactions": "10", "shared_buffers": "128MB", "max_wal_size": "1GB"}
"""Autovacuum would change plans at random moments."""
_CLUSTER = (
    "ALTER ROLE app NOINHERIT",
    "CREATE ROLE suite SUPERUSER ROLE app",
    "ALTER ROLE app SET role = suite",
    f"CREATE DATABASE {DATABASE} TEMPLATE template0",
)
"""The suites need a superuser, but a router lets none log in. The other clients must not inherit the tests' roles."""
_ROTATION = "server_round_robin = 1\nmin_pool_size = 3\n"
_POOL_SIZE = 8
_POOLED_DEFAULTS = "-c client_connection_check_interval=1s"
"""This ends a query whose client has left."""
_OWN_SETTINGS = """
SET ROLE NONE; SET search_path = neighbor; SET TimeZone = 'Etc/GMT+3'; SET work_mem = '5MB'; SET app.tenant = 'neighbor'
"""
_SESSION = """
SELECT (SELECT json_object_agg(name, setting) FROM pg_settings WHERE context <> 'internal' AND name NOT LIKE '%.%'),
  current_user, nullif(current_setting('app.tenant', true), ''),
  ARRAY(SELECT pg_listening_channels()),
  ARRAY(SELECT name FROM pg_cursors WHERE is_holdable),
  ARRAY(SELECT name FROM pg_prepared_statements),
  ARRAY(SELECT objid FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid()),
  ARRAY(SELECT objid FROM pg_depend WHERE refclassid = 'pg_namespace'::regclass AND refobjid = pg_my_temp_schema())
"""


class Neighbor(Client):
    """Expects all settings of a direct connection, and no state of another client."""

    def __init__(self, url, direct_url, statements):
        super().__init__(url)
        self.statements = statements
        with psycopg.connect(direct_url, autocommit=True) as connection:
            self.prepare(connection)
            self.expected = connection.execute(_SESSION).fetchone()

    def prepare(self, connection):
        connection.execute(self.statements)

    def step(self, connection):
        settings, *state = connection.execute(_SESSION).fetchone()
        expected_settings, *expected_state = self.expected
        assert state == expected_state

        # On PostgreSQL 14, a role that the suite has granted can reveal more settings.
        assert {name: settings.get(name) for name in expected_settings} == expected_settings


def _prepare(server):
    """Return the connection string of a direct connection."""
    for statement in _CLUSTER:
        server.sql(statement)
    return f"host=127.0.0.1 port={server.port} dbname={DATABASE} user=app password=secret sslmode=disable"


def _configure(server):
    server.settings = replace(server.settings, parameters={**server.settings.parameters, **_PARAMETERS})


def _run(suite, url, server):
    results = suite.run(url, server.root)
    log = server.log()
    crash = log.find("was terminated by signal")
    assert crash < 0, f"the server {server.name} has crashed:\n{log[max(crash - 1000, 0) : crash + 1000]}"
    return results


def control(suite, copies):
    """Return the suite's results on a server without our modules.

    They are kept, because only this code, the suite, and the server's build and settings determine them.
    """
    server = copies("control")
    _configure(server)
    inputs = (Path(__file__), Path(inspect.getfile(type(suite))), server.binaries.tool("postgres"), suite.directory)
    digest = hashlib.sha256(repr((dict(DEFAULTS), suite.directory.stat().st_mtime_ns)).encode())
    for file in inputs[:3]:
        digest.update(Path(file).read_bytes())
    kept = CACHE / f"control-{suite.directory.name}-{digest.hexdigest()[:16]}.json"
    if not kept.exists():
        server.start()
        server.sql("CREATE ROLE app LOGIN PASSWORD 'secret'")
        results = _run(suite, _prepare(server), server)
        server.stop()
        with as_root():
            write_atomically(kept, json.dumps(results))
            kept.chmod(0o644)
    return json.loads(kept.read_text())


def pooled(suite, rig):
    """Return the suite's results on a port that pins, and that changes the server connection after each transaction."""
    _configure(rig.server)
    rig.restart()
    direct = _prepare(rig.server)
    Path(rig.options.directory, LOCAL).write_text(_ROTATION)
    rig.follow(connections=_POOL_SIZE, sessions=replace_frozen(rig.route.sessions, mode="report"))
    url = make_conninfo(rig.dsn(), dbname=DATABASE)
    direct = make_conninfo(direct, options=_POOLED_DEFAULTS)
    with running([Neighbor(url, direct, statements) for statements in ("", _OWN_SETTINGS)]):
        _expect_rotation(url)
        results = _run(suite, url, rig.server)
        _expect_rotation(url)
    return results


def _expect_rotation(url):
    with closing(psycopg.connect(url, autocommit=True, prepare_threshold=None)) as connection:
        servers = [connection.execute("SELECT pg_backend_pid(), pg_sleep(0.01)").fetchone()[0] for _ in range(100)]
    assert sum(one != other for one, other in pairwise(servers)) > 50
