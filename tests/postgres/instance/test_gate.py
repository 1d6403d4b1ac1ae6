"""The gate of a primary (R5a) on real PostgreSQL: a reload closes and opens it; a crash of one session ends all."""

import os
import signal
import socket
import struct
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

import psycopg
import pytest

from appliance.guard.linux import living
from appliance.node.instance.sessions import end_clients
from appliance.postgres.config.credentials import REPLICATION_ROLE, REWIND_ROLE

USER = "someone"


def gate(primary, *, opened):
    primary.settings = replace(primary.settings, admits=opened)
    primary.reload()
    return primary.until(lambda seen: seen.admits is opened)


def connect(primary, host, user=USER):
    return psycopg.connect(
        host=host, port=primary.port, user=user, password="secret", dbname="postgres", autocommit=True
    )


@pytest.fixture
def application(primary):
    primary.monitor.execute(f"CREATE ROLE {USER} LOGIN PASSWORD 'secret'")
    return primary


def test_a_closed_gate_lets_the_members_in_and_nobody_else(application):
    places = (str(application.root), "127.0.0.1")
    with connect(application, places[0]) as before:
        gate(application, opened=False)
        for place in places:
            with pytest.raises(psycopg.OperationalError, match="rejects connection"):
                connect(application, place)
        before.execute("SELECT 1")  # a reload ends nobody
        assert application.seen().applications == 1
        application.monitor.end_applications()
        application.until(lambda seen: not seen.applications)
        with pytest.raises(psycopg.OperationalError, match="terminating connection"):
            before.execute("SELECT 1")
        application.monitor.close()
        assert not application.seen().admits, "the appliance itself comes in"
        for role in (REPLICATION_ROLE, REWIND_ROLE):
            psycopg.connect(
                application.conninfo(role, application, dbname="postgres")
                + (" replication=true" if role == REPLICATION_ROLE else "")
            ).close()
        gate(application, opened=True)
        for place in places:
            connect(application, place).close()


@pytest.mark.parametrize("asked_for_password", [False, True])
def test_clients_that_are_authenticating_are_ended_and_background_workers_are_not(copies, asked_for_password):
    application = copies("pg1")
    application.start()
    application.monitor.execute(f"CREATE ROLE {USER} LOGIN PASSWORD 'secret'")
    application.monitor.execute("ALTER SYSTEM SET shared_preload_libraries = pg_prewarm")
    application.stop()
    application.start()
    postmaster = application.process.pid

    def workers():
        return [child.pid for child in living() if child.parent == postmaster and "autoprewarm leader" in title(child)]

    application.until(lambda _: workers())
    before = workers()
    with (
        socket.create_connection(("127.0.0.1", application.port), timeout=20) as slow,
        connect(application, "127.0.0.1") as session,
        psycopg.connect(application.conninfo(REWIND_ROLE, application, dbname="postgres")) as member,
    ):
        if asked_for_password:
            packet = struct.pack("!hh", 3, 0) + f"user\0{USER}\0database\0postgres\0\0".encode()
            slow.sendall(struct.pack("!i", len(packet) + 4) + packet)
            assert slow.recv(1000).startswith(b"R")
        gate(application, opened=False)

        end_clients(application.monitor, postmaster)

        with pytest.raises(psycopg.OperationalError):
            session.execute("SELECT 1")
        while slow.recv(1000):  # times out if the connection stays open
            pass
        assert member.execute("SELECT 1").fetchone() == (1,)
    assert workers() == before


def title(process):
    with suppress(OSError):
        return Path(f"/proc/{process.pid}/cmdline").read_text()
    return ""


def test_a_line_that_cannot_be_read_does_not_keep_it_from_closing(application):
    application.settings = replace(application.settings, hba=("junk",))
    gate(application, opened=False)
    with pytest.raises(psycopg.OperationalError, match="rejects connection"):
        connect(application, str(application.root))


def test_it_is_closed_from_the_very_start(application):
    application.stop()
    application.settings = replace(application.settings, admits=False)
    application.start()
    assert not application.seen().admits
    with pytest.raises(psycopg.OperationalError, match="rejects connection"):
        connect(application, str(application.root))


def test_a_session_that_crashes_ends_postgresql_whatever_alter_system_says(application):
    application.monitor.execute("ALTER SYSTEM SET restart_after_crash = on")
    application.reload()
    with connect(application, str(application.root)) as session:
        os.kill(session.info.backend_pid, signal.SIGKILL)
    assert application.process.wait(20) != 0
