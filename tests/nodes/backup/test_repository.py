"""Enabling backups on a running cluster: a wrong repository is refused, and S3 keys and the passphrase stay secret."""

import json
import shutil
import signal
import subprocess
import threading
import zipfile
from pathlib import Path

import pytest

from tests.harness import backups
from tests.harness.backups import CIPHER_PASS, run, settled
from tests.harness.certificates import write
from tests.harness.cluster import Cluster
from tests.harness.findings import await_finding
from tests.harness.s3 import S3_KEY, S3_SECRET, s3_server
from tests.nodes.backup.rows import expect_everywhere, insert, now, rows

pytestmark = pytest.mark.timeout(600)
ENABLE = ("config", "set", "backup.enabled=true", *(f"backup.{name}=off" for name in backups.NO_SCHEDULE), "--yes")


def restart_node(cluster, node):
    node.end(signal.SIGTERM)
    node.start()
    cluster.wait_whole()


def enable(cluster):
    primary = cluster.primary()
    run(primary, *ENABLE)
    await_finding(cluster, primary, "backup.not_archiving")
    cluster.wait_until(lambda: all(m["pending_restart"] for m in primary.view()["members"]), 30, "a restart is due")
    run(primary, "restart", "--pending", "--rolling", "--yes")
    return settled(cluster)


def test_a_wrong_repository_is_refused_with_its_cause_and_a_right_one_is_enabled_and_disabled():
    with Cluster(2) as cluster:
        repository = backups.new_repository(cluster)
        backups.with_repository(cluster, {"path": str(repository)})
        first, second = cluster["n1"], cluster["n2"]
        right = second.config.pop("backup")
        cluster.up()
        version = first.view()["config_version"]

        def refused(cause):
            assert cause in run(first, *ENABLE, code=4)
            assert (first.view()["config_version"], list(repository.glob("*/*"))) == (version, [])

        refused("has no section `backup`")
        second.config["backup"] = {**right, "repository": {"path": str(backups.new_repository(cluster, "own"))}}
        restart_node(cluster, second)
        refused("the repository is not shared")
        old = cluster.directory / "pgbackrest"
        old.write_text("#!/bin/sh\necho pgBackRest 2.33\n")
        old.chmod(0o755)
        second.config["backup"] = {**right, "program": str(old)}
        restart_node(cluster, second)
        refused("pgBackRest 2.33 is too old")
        second.config["backup"] = right
        restart_node(cluster, second)
        secrets = Path(right["secrets_file"])
        text = secrets.read_bytes()
        write(secrets, b"cipher_pass: another\n")
        refused("cipher_pass")
        write(secrets, text)
        secrets.chmod(0o644)
        refused("chmod 600")
        secrets.chmod(0o600)
        repository.chmod(0)
        refused("make the repository accessible")
        repository.chmod(0o750)
        both = (*ENABLE, "postgresql.parameters.archive_command=true")
        assert "archive_command: is set by the appliance" in run(first, *both, code=4)

        primary = enable(cluster)
        run(primary, "config", "set", "backup.enabled=false", "--yes")
        cluster.wait_until(lambda: primary.order("SHOW archive_command") == [("true",)], 20, "archiving has stopped")
        primary.order("CREATE TABLE unarchived ()")
        done = primary.data_dir / f"pg_wal/archive_status/{backups.switch_wal(primary)}.done"
        cluster.wait_until(done.exists, 20, "WAL does not pile up")
        assert "not enabled" in run(primary, "backup", "now", code=4)


@pytest.fixture
def command_lines():
    """Every command line that is seen while the test runs."""
    seen, over = set(), threading.Event()

    def watch():
        while not over.wait(0.02):
            seen.update(
                subprocess.run(["ps", "-eww", "-o", "args"], capture_output=True, check=True).stdout.splitlines()
            )

    thread = threading.Thread(target=watch)
    thread.start()
    yield seen
    over.set()
    thread.join()


def test_encrypted_backups_on_s3_are_restored_and_no_secret_is_shown(command_lines):
    with Cluster(2) as cluster, s3_server(cluster.directory) as s3:
        secrets = f's3_key: {S3_KEY}\ns3_secret: {S3_SECRET}\ncipher_pass: "{CIPHER_PASS}"\n'
        backups.with_repository(cluster, {"s3": {**s3, "prefix": "postgres/shop"}}, secrets)
        primary = cluster.up().primary()
        file = primary.directory / "backup.secrets"
        write(file, secrets.replace(S3_SECRET, "wrong").encode())
        refusal = run(primary, *ENABLE, code=4)
        assert "check s3_key and s3_secret" in refusal
        write(file, secrets.encode())

        primary = enable(cluster)
        primary.order("CREATE TABLE kept (n int)")
        insert(primary)
        before, moment = rows(primary), now(primary)
        insert(primary)
        run(primary, "config", "set", "backup.from=standby", "--yes")
        run(primary, "backup", "now")
        run(primary, "restore", "--to", moment, "--yes")
        primary = settled(cluster)
        expect_everywhere(cluster, before)

        report = cluster.directory / "report.zip"
        run(primary, "report", "--file", str(report))
        with zipfile.ZipFile(report) as bundle:
            shown = [refusal.encode(), *command_lines, *map(bundle.read, bundle.namelist())]
        routes = [
            path for path, methods in primary._ask("GET", "/openapi.json").body["paths"].items() if "get" in methods
        ]
        routes = [path for path in routes if "{" not in path and not path.endswith(("stream", "feed"))]
        shown += [primary._said("GET", path)[1] for path in (*routes, "/metrics", "/config", "/cluster", "/patroni")]
        for node in cluster:
            holders = {node.directory / "backup.secrets", node.directory / "backup/pgbackrest.conf"}
            assert {path.stat().st_mode & 0o777 for path in holders} == {0o600}
            files = (path for path in node.directory.rglob("*") if path.is_file() and path not in holders)
            shown += [path.read_bytes() for path in files if not {"base", "pg_wal"} & set(path.parts)]
        assert any(b"pgbackrest" in line and b" backup " in line for line in command_lines)
        assert "/api/v1/backups" in routes
        for secret in (S3_KEY, S3_SECRET, CIPHER_PASS, json.dumps(CIPHER_PASS)[1:-1]):
            assert not [text[:200] for text in shown if secret.encode() in text]


def test_a_stanza_that_has_disappeared_is_reported_and_not_created_again():
    with Cluster(1) as cluster:
        repository = backups.with_backups(cluster)
        node = backups.up(cluster)
        for folder in list(repository.iterdir()):
            shutil.rmtree(folder)  # as an empty mount point looks
        run(node, "backup", "check", code=4)
        node.end(signal.SIGTERM)
        node.start()
        # Until it is promoted, it may report a standby's check. Only a primary's listing could create the stanza.
        cluster.wait_until(
            lambda: "is it mounted?" in await_finding(cluster, node, "backup.repository")["message"],
            60,
            "the primary has listed the repository",
        )
        assert not list(repository.glob("*/*"))
