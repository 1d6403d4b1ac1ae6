"""New passwords reach who was away, and replication goes on with them."""

import json
import signal

import psycopg
import pytest

from tests.harness.operating import do


def test_a_member_that_was_away_fetches_the_new_passwords(cluster):
    primary, (away, other) = cluster.primary(), cluster.standbys()
    before, application = (primary.directory / "pgpass").read_text(), primary.password()
    elsewhere = other.command("passwords", "rotate", "--yes")
    assert (elsewhere.returncode, f"host of {primary.name}" in elsewhere.stderr) == (4, True)
    assert primary.command("passwords", "rotate").returncode == 4
    away.end(signal.SIGINT)
    password = json.loads((primary.directory / "credentials.json").read_text())["replication"]
    login = {"host": primary.place.host, "port": primary.place.postgres_port, "user": "appliance_replication"}
    former_host = psycopg.connect(**login, password=password, replication="true", autocommit=True)

    done = primary.command("passwords", "rotate", "--yes", "--timeout", "3s")
    assert (done.returncode, away.name in done.stderr) == (5, True), done
    with former_host, pytest.raises(psycopg.OperationalError):
        former_host.execute("IDENTIFY_SYSTEM")
    away.start()
    cluster.wait_whole()

    (after,) = {(node.directory / "pgpass").read_text() for node in cluster}
    assert (after != before, away.password()) == (True, application)
    do(primary, "switchover", "--to", away.name)
    assert cluster.wait_whole() is away
