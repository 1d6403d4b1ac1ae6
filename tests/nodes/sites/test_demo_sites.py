"""A demo with two sites: up, a writer through a site switchover and a crash, a restart, and down without a trace."""

import json
import shutil
import signal
import subprocess
import tempfile
from pathlib import Path

import psycopg
import pytest

from tests.nodes.test_demo import PLACE, appliance, command, primary, processes_below, status, until


@pytest.fixture
def directory():
    """The run user cannot enter pytest's directory for root."""
    base = Path(tempfile.mkdtemp(prefix="appliance-test-", dir="/var/tmp"))
    base.chmod(0o755)
    yield base / "demo"
    appliance("demo", "down", "--dir", base / "demo")
    shutil.rmtree(base)


def do(*arguments):
    done = appliance(*arguments, limit_s=300)
    assert done.returncode == 0, done
    return done.stdout.strip()


def writer_of(dsn):
    """Return the primary's port and the rows of the load, or None without a primary."""
    try:
        with psycopg.connect(dsn) as connection:
            assert connection.pgconn.ssl_in_use
            rows = connection.execute("select count(*) from demo_load").fetchone()[0]
            return connection.info.port, rows
    except (psycopg.OperationalError, psycopg.errors.UndefinedTable):
        return None


def wait_for_writes(dsn, port):
    counts = set()

    def grows():
        if (found := writer_of(dsn)) is not None and found[0] == port:
            counts.add(found[1])
        return len(counts) > 1

    until(grows)


@pytest.mark.timeout(900)
def test_two_sites_from_up_to_down(directory):
    start = ("demo", "up", "--dir", directory, "--detach", "--timeout", "240s")
    assert "site switchover --to west" in do(*start, "--sites", 2, "--nodes", 1)
    east, west = (node["postgres_port"] for node in json.loads((directory / "demo.json").read_text())["nodes"])
    for place, expected in {"": ("east", "primary"), "east": ("east", "primary"), "west": ("west", "standby")}.items():
        view = json.loads(do("status", "--config", directory / place, "-o", "json"))
        assert (view["name"], view["site"]["role"]) == expected

    bundle = directory.parent / "both.crt"
    dsn = do("dsn", "--all-sites", "--write-ca", bundle, "--config", directory / "west")
    assert "sslmode=verify-full" in dsn
    assert dsn == do("dsn", "--all-sites", "--ca", bundle, "--config", directory / "east")

    words = command("demo", "load", "--dir", directory, "-o", "json")
    with subprocess.Popen(words, **PLACE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as load:
        try:
            wait_for_writes(dsn, east)
            do("site", "switchover", "--to", "west", "--yes", "--config", directory)
            wait_for_writes(dsn, west)
            assert (status(directory)["primary_site"], primary(directory)["site"]) == ("west", "west")
            crashed = primary(directory)["postmaster_pid"]
            assert f"primary n2, pid {crashed}" in do("demo", "kill-primary", "--dir", directory)
            wait_for_writes(dsn, west)
            load.send_signal(signal.SIGINT)
            result = json.loads(load.communicate(timeout=60)[0])
        finally:
            load.kill()
    assert (load.returncode, result["lost"]) == (0, 0)

    do("demo", "down", "--keep", "--dir", directory)
    assert processes_below(directory) == []
    do(*start)
    port, rows = writer_of(dsn)
    assert (port, rows >= result["acknowledged"]) == (west, True)
    do("site", "switchover", "--to", "east", "--yes", "--config", directory / "west")
    assert writer_of(dsn) == (east, rows)

    do("demo", "down", "--dir", directory / "west")
    assert not directory.exists()
    assert processes_below(directory) == []
