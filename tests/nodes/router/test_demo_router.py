"""`demo up --router`, through a killed router, a second start and a killed supervisor."""

import os
import signal
import socket
from contextlib import ExitStack, suppress
from urllib.parse import urlsplit

import psycopg
import pytest

from tests.nodes import test_demo
from tests.nodes.test_demo import appliance, processes_below, status, until

directory = test_demo.directory


@pytest.mark.timeout(480)
def test_the_demo_keeps_its_router_until_it_is_removed(directory):
    def run(*words):
        done = appliance(*words, "--dir" if words[0] == "demo" else "--config", directory)
        assert done.returncode == 0, done.stderr
        return done.stdout.strip()

    with ExitStack() as taken:
        with suppress(OSError):
            taken.enter_context(socket.create_server(("127.0.0.1", 6544)))
        banner = run("demo", "up", "--router", "--nodes", "1", "--detach")
    uri, first = run("dsn", "--via", "router"), status(directory)["router"]
    session_uri = run("dsn", "--via", "router", "--role", "session")
    assert f"router  {session_uri}\npooled  {uri}\n" in banner
    assert (first["session_dsn"], first["dsn"]) == (session_uri, uri)
    assert urlsplit(uri).query == "sslmode=disable"
    assert urlsplit(uri).port > 6544
    with psycopg.connect(uri, autocommit=True) as connection:
        os.kill(first["pid"], signal.SIGKILL)
        until(lambda: (directory / "router/router.log").read_text().count("router: ready") == 2)
        connection.execute("CREATE TABLE kept AS SELECT 7")

    run("demo", "down", "--keep")
    assert processes_below(directory) == []
    assert f"router  {session_uri}\npooled  {uri}\n" in run("demo", "up", "--detach")
    assert len(run("router", "list").splitlines()) == 2, "it uses the same token"
    with psycopg.connect(run("dsn", "--via", "router", "--role", "ro")) as connection:
        assert connection.execute("TABLE kept").fetchall() == [(7,)]

    found = status(directory)
    os.kill(found["supervisor_pid"], signal.SIGKILL)
    os.kill(found["router"]["pid"], signal.SIGKILL)
    run("demo", "down")
    assert (processes_below(directory), directory.exists()) == ([], False)
