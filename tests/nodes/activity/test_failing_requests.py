"""A dropped column on a real cluster: the finding, its hint, and what `doctor` says about a log that hides errors."""

import re
import shlex
import threading
from contextlib import suppress

import psycopg
import pytest

from tests.harness.cluster import Cluster
from tests.harness.findings import await_finding

pytestmark = pytest.mark.timeout(300)


def test_a_dropped_column_is_named_and_a_hidden_log_is_too():
    with Cluster() as cluster:
        primary = cluster.up().primary()
        primary.sql("CREATE TABLE users (id int)")
        dsn = f"postgresql://app:{primary.password()}@127.0.0.1:{primary.place.postgres_port}/app"
        over = threading.Event()

        def run():
            with psycopg.connect(dsn, autocommit=True) as connection:
                while not over.wait(0.05):
                    with suppress(psycopg.errors.UndefinedColumn):
                        connection.execute("SELECT email FROM users")

        thread = threading.Thread(target=run)
        thread.start()
        try:
            finding = await_finding(cluster, primary, "transactions.failing")
        finally:
            over.set()
            thread.join()
        assert "requests in database app fail: undefined_column" in finding["message"]
        assert "email" not in str(finding)
        command = shlex.split(re.search("`appliance (.*?)`", finding["hint"])[1])
        assert 'column "email" does not exist' in primary.command(*command).stdout

        primary.command("config", "set", "postgresql.parameters.log_min_messages=log", "--yes")
        cluster.wait_until(
            lambda: "log_min_messages is log" in " ".join(primary.command("doctor").stdout.split()), 60, "it is named"
        )
