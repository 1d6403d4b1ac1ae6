"""Start a real cluster from the directories that `appliance init` writes, with the steps that it prints."""

import os
import shutil
import ssl
import subprocess
import urllib.request

import psycopg
import pytest
import yaml

from appliance.postgres.config.modules import VARIABLE
from tests.harness.cluster import START_LIMIT_S, Cluster
from tests.harness.installation import UNDER_TEST
from tests.harness.node import Node, Place
from tests.harness.places import free_ports
from tests.harness.protections import expect_protected

HOSTS = {"n1": "127.0.0.11", "n2": "::1", "n3": "127.0.0.13"}


@pytest.mark.timeout(500)
def test_the_generated_directories_start_a_cluster_with_tls_on_every_port(tmp_path):
    raft, http, postgres = free_ports(3)
    out, path = tmp_path / "shop", tmp_path / "bin"
    path.mkdir()
    (path / "appliance").write_text(f'#!/bin/sh\nexec {" ".join(UNDER_TEST.command)} "$@"\n')
    (path / "appliance").chmod(0o755)
    environment = UNDER_TEST.environment | {"PATH": f"{path}:{os.environ['PATH']}"}

    def run(*command):
        done = subprocess.run(command, env=environment, cwd="/", capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stderr
        return done

    with Cluster(size=0) as cluster:
        environment[VARIABLE] = str(cluster.directory / "modules")
        members = [f"{name}=[{host}]:{raft}" for name, host in HOSTS.items()]
        ports = [f"--http-port={http}", f"--postgres-port={postgres}"]
        state = f"--state-dir={cluster.directory}/{{name}}"
        run(
            "appliance",
            "init",
            "--cluster=shop",
            *members,
            "--witness=n3",
            "--synchronous-mode-strict",
            *ports,
            state,
            f"--out={out}",
        )
        for name, host in HOSTS.items():
            file = cluster.directory / name / "node.yml"
            installed = run("sh", out / name / "install.sh", file)
            assert (f"is valid: node {name}" in installed.stdout, installed.stderr) == (True, "")
            shutil.rmtree(out / name)
            cluster.nodes[name] = Node(file.parent, Place(host, raft, http, postgres), yaml.safe_load(file.read_text()))
            cluster[name].environment[VARIABLE] = environment[VARIABLE]
        cluster["n1"].config["postgresql"]["memory_mb"] = 512
        cluster["n2"].config["postgresql"]["memory_mb"] = 256

        cluster.start()
        cluster.wait_until(lambda: len(cluster["n1"].view()["members"]) == 3, START_LIMIT_S, "all nodes are up")
        assert cluster["n1"].command("bootstrap").returncode == 0
        assert cluster.wait_whole() is cluster["n1"]
        assert cluster["n1"].command("switchover", "--yes").returncode == 0
        assert cluster.wait_whole() is cluster["n2"]

        ca = str(out / "ca.crt")
        for member in cluster["n1"].view()["members"]:
            assert member["api_url"].startswith("https://")
            trusted = ssl.create_default_context(cafile=ca)
            with urllib.request.build_opener(
                urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=trusted)
            ).open(f"{member['api_url']}/liveness") as answer:
                assert answer.status == 200
            assert ssl.get_server_certificate((HOSTS[member["name"]], raft), ca_certs=ca)
        with psycopg.connect(cluster.dsn(cluster.data()), sslmode="verify-full", sslrootcert=ca) as connection:
            assert connection.execute("SELECT pg_is_in_recovery()").fetchall() == [(False,)]
            assert connection.execute("SHOW shared_buffers").fetchall() == [("32MB",)]
        assert "nothing to change" in cluster["n1"].command("config", "tune", "--yes").stdout
        assert cluster["n2"].command("certs", "renew").returncode == 0
        expect_protected(cluster)
