"""A Citus demo: up, a distributed load, a worker's crash, a restart, and down without a trace."""

import json
import os

import psycopg
import pytest

from tests.nodes.sites.test_demo_sites import directory, do  # noqa: F401  # a fixture
from tests.nodes.test_demo import PLACE, processes_below, status
from tests.suite.servers import citus_bin_dir


def value(dsn, query):
    with psycopg.connect(dsn, connect_timeout=20) as connection:
        return connection.execute(query).fetchone()[0]


@pytest.mark.timeout(900)
def test_a_citus_demo_from_up_to_down(directory, monkeypatch):  # noqa: F811
    start = ("demo", "up", "--dir", directory, "--detach", "--timeout", "200s")
    with monkeypatch.context() as patch:  # the restart must find the same PostgreSQL without it
        patch.setitem(PLACE["env"], "PATH", f"{citus_bin_dir()}{os.pathsep}{os.environ['PATH']}")
        dsn = do(*start, "--citus", 2, "--nodes", 1).split()[1]
    assert value(dsn, "select array_agg(groupid order by groupid) from pg_dist_node") == [0, 1, 2]
    assert [(m["group"], m["role"]) for m in status(directory)["members"]] == [(n, "primary") for n in range(3)]
    assert value(do("dsn", "--group", 2, "--config", directory), "select groupid from pg_dist_local_group") == 2

    assert "primary n2" in do("demo", "kill-primary", "--group", 1, "--dir", directory)
    written = json.loads(do("demo", "load", "--seconds", 3, "--dir", directory, "-o", "json"))["acknowledged"]
    assert value(dsn, "select count(distinct groupid) from pg_dist_placement") == 2

    do("demo", "down", "--keep", "--dir", directory)
    assert do(*start).split()[1] == dsn
    assert value(dsn, "select count(*) from demo_load") >= written > 0
    do("demo", "load", "--seconds", 1, "--dir", directory)

    do("demo", "down", "--dir", directory)
    assert not directory.exists(), list(directory.rglob("*"))
    assert not processes_below(directory)
