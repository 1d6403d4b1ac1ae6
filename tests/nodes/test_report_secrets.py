"""`appliance report` with the log of a real PostgreSQL."""

import zipfile

import psycopg
import pytest

from tests.harness.cluster import Cluster
from tests.harness.operating import do

FAILING = (
    "ALTER ROLE missing PASSWORD E'made-up-1'",
    "ALTER ROLE missing PASSWORD $$made-up-2$$",
    "ALTER ROLE missing PASSWORD 'it''s-made-up-3'",
    "ALTER SUBSCRIPTION missing CONNECTION 'dbname=d password=''made-up-4'''",
    "DO $$BEGIN EXECUTE format('ALTER ROLE missing PASSWORD %L', 'made-up-5'); END$$",
    "ALTER ROLE missing PASSWORD\n'x\nLOG:  made-up-6'",
    'ALTER ROLE missing PASSWORD "made-up-7"',
    "ALTER ROLE missing PASSWORD 'a\" made-up-8\n",
    "DO $$BEGIN RAISE 'weak %', 'made-up-9' USING HINT = 'made-up-10'; END$$",
    "CREATE TEMP TABLE t (a text CHECK (a = '')); INSERT INTO t VALUES ('made-up-11')",
    "SELECT '{made-up-12'::json",
    "CREATE SUBSCRIPTION s CONNECTION 'password=a made-up-13' PUBLICATION p",
)


def report(node, file, *options):
    assert node.command("report", "--file", str(file), *options).returncode == 0
    with zipfile.ZipFile(file) as bundle:
        return b"".join(map(bundle.read, bundle.namelist())).decode()


def test_statements_are_in_a_report_only_on_request(tmp_path):
    with Cluster(1) as cluster:
        node = cluster.up().primary()
        for verbosity, prefix in (("terse", "%t "), ("verbose", ""), ("default", "%m [%p] %q%u@%d ")):
            given = (f"log_error_verbosity={verbosity}", f"log_line_prefix='{prefix}'", "log_statement=ddl")
            do(node, "config", "set", *(f"postgresql.parameters.{each}" for each in given))
            do(node, "reload")
            for statement in FAILING:
                with pytest.raises(psycopg.Error):
                    node.order(statement)
        text = report(node, tmp_path / "plain.zip")
        assert [line for line in text.splitlines() if "made-up" in line] == []
        assert "ERROR:  role [HIDDEN] does not exist" in text
        assert "ready to accept" in text
        assert FAILING[1] in report(node, tmp_path / "full.zip", "--with-statements")
