"""Create a cluster with an earlier release, using only that release's own commands, and give it a past."""

import shutil
import ssl
import subprocess
import tempfile
from dataclasses import dataclass
from pathlib import Path

import httpx2

from appliance.node.runtime.state_machine import ClusterMachine
from raft import read_copy
from raft.storage.journal import FILE_NAME
from tests.compatibility.releases import Release
from tests.harness.cluster import HEAL_LIMIT_S, NAME, Cluster
from tests.harness.crash import crash_and_fail_over
from tests.harness.installation import Installation
from tests.harness.ledger import Audit, Ledger
from tests.harness.node import Node
from tests.harness.operating import do, shown
from tests.harness.places import give

COMPACTION_BYTES = 8 << 20
"""A replica of 0.1.0 writes a snapshot when its journal has grown by this much."""
BALLAST_BYTES = 60_000
"""Just below the limit of a request body."""


@dataclass(frozen=True, slots=True)
class OldCluster:
    cluster: Cluster
    release: Release
    installation: Installation
    token: str
    """with the scope `operate`"""
    restart: str
    """ID of the scheduled restart"""
    written: Audit

    def remote(self, node: Node, *words: str, token: str | None = None) -> subprocess.CompletedProcess[str]:
        """Run the old command line as on a workstation: over HTTPS, with the token."""
        variables = {"APPLIANCE_API": shown(node)["api_url"], "APPLIANCE_CA": node.config["tls"]["ca"]}
        return _run(self.installation, *words, **variables, APPLIANCE_TOKEN=token or self.token)

    def http(self, node: Node) -> httpx2.Client:
        return httpx2.Client(
            base_url=shown(node)["api_url"],
            verify=ssl.create_default_context(cafile=node.config["tls"]["ca"]),
            headers={"authorization": f"Bearer {self.token}"},
            timeout=30,
        )


def create(cluster: Cluster, release: Release, installation: Installation) -> OldCluster:
    _issue_certificates(cluster, installation)
    for node in cluster:
        node.installation = installation
        node.config["http"]["tls"] = True
    cluster["n2"].config["tags"] = {"custom": {"rack": "r2"}}
    first = cluster.up().primary()
    assert {member["version"] for member in first.view()["members"]} == {release.version}

    do(
        first,
        "config",
        "set",
        "postgresql.parameters.work_mem=7MB",
        "maximum_lag_on_failover=2MB",
        "--reason",
        "tuning",
    )
    do(first, "members", "tag", "n3", "noloadbalance=true")
    created = first.command("tokens", "create", "deploy", "--scope", "operate")
    assert created.returncode == 0, created
    with Ledger(cluster) as ledger:
        crash_and_fail_over(cluster, first)
        ledger.wait_for_writes(30, [node for node in cluster if node is not first])
        _force_snapshot(cluster)
        # From here on, entries are in the journal and not in its snapshot.
        second = cluster.wait_whole()
        second.lose_host()
        ledger.wait_for_writes(30, [node for node in cluster if node is not second])
        second.start()
        written = ledger.audit(third := cluster.wait_whole())
    written.expect_no_loss()
    assert len(written.epochs()) >= 3
    restart = do(third, "restart", "--all", "--at", "+12h", "-o", "name").strip()
    return OldCluster(cluster, release, installation, created.stdout.strip(), restart, written)


def _issue_certificates(cluster: Cluster, installation: Installation) -> None:
    directory = cluster.directory / "issued"
    commands = [("init", "--cluster", NAME), *(("issue", node.name, "--host", node.place.host) for node in cluster)]
    for words in commands:
        done = _run(installation, "certs", *words, "--dir", str(directory))
        assert done.returncode == 0, done
    for path in (directory, *directory.iterdir()):
        give(path)
    for node in cluster:
        files = {"ca": "ca.crt", "cert": f"{node.name}.crt", "key": f"{node.name}.key"}
        node.config["tls"] = {key: str(directory / file) for key, file in files.items()}


def _force_snapshot(cluster: Cluster) -> None:
    """Grow the journal with large versions of the configuration until every replica has compacted it."""
    primary = cluster.wait_whole()

    def patch(document: dict[str, object]) -> None:
        """Repeat a request that timed out: this only prepares the cluster, and a patch is idempotent."""
        cluster.wait_until(lambda: primary.configure(document).status == 200, HEAL_LIMIT_S, "the patch is accepted")

    patch({"postgresql": {"parameters": {"test.ballast": "x" * BALLAST_BYTES}}})
    for number in range(COMPACTION_BYTES // BALLAST_BYTES + 1):
        patch({"primary_start_timeout": f"{100 + number}s"})
    patch({"postgresql": {"parameters": {"test.ballast": None}}})
    cluster.wait_until(lambda: all(map(_snapshot_index, cluster)), 30, "every replica has written a snapshot")


def _snapshot_index(node: Node) -> int:
    """Read a copy of the journal, because the replica locks its own."""
    with tempfile.TemporaryDirectory() as directory:
        shutil.copy(node.directory / "raft" / FILE_NAME, directory)
        return read_copy(Path(directory), ClusterMachine())[0].snapshot_index


def _run(installation: Installation, *words: str, **variables: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [*installation.command, *words],
        cwd=Path("/"),
        env=installation.environment | variables,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
