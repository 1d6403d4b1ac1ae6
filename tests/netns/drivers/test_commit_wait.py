"""Clients interrupt their commits on a partitioned primary. Only the module keeps them from seeing lost rows."""

import asyncio
import os
import subprocess
from contextlib import ExitStack, suppress
from pathlib import Path

import psycopg
import pytest
from psycopg.conninfo import make_conninfo

from appliance.postgres.util.binaries import find
from tests.harness.cluster import Cluster
from tests.harness.network import CLIENT, Network
from tests.harness.routes import POOLER_PORT
from tests.netns.drivers.programs import java
from tests.postgres.instance.bouncer import Bouncer, printed
from tests.suite import servers

SERVERS = [find(Path(each) if each else None) for each in os.environ.get(servers.VARIABLE, "").split(":")]
SETTINGS = {"ttl": "12s", "failure_timeout": "6s", "postgresql": {"parameters": {"max_prepared_transactions": 5}}}
INSERT = "INSERT INTO t VALUES ('{0}')"
STATEMENTS = {
    "cancel": INSERT,
    "terminate": INSERT,
    "psycopg": INSERT,
    "procedure": f"DO $$ BEGIN {INSERT}; COMMIT; END $$",
    "transaction_timeout": INSERT,
    "prepared": "COMMIT PREPARED '{0}'",
}
WAITING = "SELECT {} FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND strpos(query, '{}') > 0"


class Attempt:
    def __init__(self, kind, route, primary):
        self.kind, self.name, self.primary, self.acknowledged = kind, f"{kind} {route}", primary, False

    async def connect(self, dsn):
        self.first, self.second = [await psycopg.AsyncConnection.connect(dsn, autocommit=True) for _ in range(2)]
        if self.kind == "prepared":
            await self.first.execute(f"BEGIN; {INSERT}; PREPARE TRANSACTION '{{0}}'".format(self.name))

    async def write(self, connection, statement):
        with suppress(psycopg.OperationalError, psycopg.errors.ReadOnlySqlTransaction):
            await connection.execute(statement.format(self.name))
            self.acknowledged = True

    async def run(self):
        statement = STATEMENTS[self.kind]
        if self.kind == "transaction_timeout":
            statement = f"BEGIN; SET LOCAL transaction_timeout = 800; {statement}; COMMIT"
        write = asyncio.create_task(self.write(self.first, statement))
        await asyncio.sleep(1)
        if self.kind in {"cancel", "prepared"}:
            await self.first.cancel_safe()
        elif self.kind == "terminate":
            assert self.primary.order(WAITING.format("pg_terminate_backend(pid)", self.name)) == [(True,)]
        elif self.kind == "psycopg":
            write.cancel()  # as asyncio.timeout does
        await self.write(self.second, f"{INSERT} ON CONFLICT DO NOTHING")
        await asyncio.gather(write, return_exceptions=True)
        await asyncio.gather(self.first.close(), self.second.close())


async def interrupt(attempts, partition, primary):
    """Return what a reader has seen before the primary was fenced."""
    for attempt, dsn in attempts.items():
        await attempt.connect(dsn)
    with primary.superuser("app") as reader:
        partition()
        tasks, read = asyncio.gather(*(attempt.run() for attempt in attempts)), set()
        with suppress(psycopg.OperationalError):
            while True:
                read |= {name for (name,) in reader.execute("SELECT name FROM t")}
                await asyncio.sleep(0.1)
    await tasks
    return read


@pytest.mark.sampled(2)
@pytest.mark.timeout(240)
@pytest.mark.parametrize("setting", ["auto", "off"])
@pytest.mark.parametrize("server", SERVERS, ids=lambda each: each.major)
def test_r5b_what_clients_were_told_or_have_read_survives(server, setting):
    network, config = Network(name="wait"), {"pgbouncer": {"port": POOLER_PORT}}
    settings = {**SETTINGS, "commit_wait": setting}
    with Cluster(network=network, settings=settings, config=config) as cluster, ExitStack() as stack:
        for node in cluster:
            node.config["postgresql"]["bin_dir"] = str(server.directory)
        cluster.start()
        cluster.bootstrap()
        for node in cluster:
            text, enter = printed(node), network.enter(node.name)
            stack.callback(Bouncer(node.directory / "pgbouncer", POOLER_PORT, text, enter).stop)
        (old := cluster.wait_whole()).sql("CREATE TABLE t (name text PRIMARY KEY)")
        cluster.lead(old)  # the next Raft leader must know of the module too
        old.order(f"CREATE ROLE hasty LOGIN IN ROLE app PASSWORD '{old.password()}'")
        old.order("ALTER ROLE hasty SET statement_timeout = 800")
        assert old.view()["sync"]["commit_wait"] == (setting == "auto")
        host, ports = old.place.host, {"directly": old.place.postgres_port, "pooled": POOLER_PORT}
        attempts = {
            Attempt(kind, route, old): make_conninfo(
                host=host,
                port=port,
                dbname="app",
                password=old.password(),
                user="hasty" if kind == "procedure" else "app",
            )
            for route, port in ports.items()
            for kind in STATEMENTS
            if kind != "transaction_timeout" or server.major >= 17
        }
        command = java("Impatient.java", "postgresql")
        for route, port in ports.items():
            command += [f"PgJDBC {route}", f"jdbc:postgresql://{host}:{port}/app?user=app&password={old.password()}"]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
        jdbc = stack.enter_context(network.at(CLIENT, lambda: subprocess.Popen(command, **pipes)))
        stack.callback(jdbc.kill)
        assert jdbc.stdout.readline() == "ready\n"

        def partition():
            network.part(old.name, [node.name for node in cluster if node is not old])
            jdbc.stdin.close()

        read = network.at(CLIENT, lambda: asyncio.run(interrupt(attempts, partition, old)))
        told = {each.name for each in attempts if each.acknowledged} | set(jdbc.stdout.read().splitlines())
        new = cluster.primary()
        assert new is not old
        assert new.sql("SELECT name FROM t") == []
        reason = new.view()["last_change"]["reason"]
        assert "no acknowledged commit lost" in reason
        assert ("unless a cancel" in reason) == (setting == "off")
        # PostgreSQL turns transaction_timeout off before it commits.
        lost = {each.name for each in attempts if each.kind != "transaction_timeout"} | {f"PgJDBC {r}" for r in ports}
        assert told == read == (lost if setting == "off" else set())
        if setting == "off":
            network.heal()
            counted = f"{old.name}: at least {len(lost)} commits"
            cluster.wait_until(lambda: counted in str(new.view()["notices"]), 60, counted, 0.5)
