"""Clusters with backups: their repository, and restores made without the appliance."""

import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.harness.certificates import write
from tests.harness.cluster import START_LIMIT_S, Cluster
from tests.harness.node import Document, Node
from tests.harness.outsider import Outsider
from tests.harness.places import free_ports, give

LIMIT_S = 120.0
CIPHER_PASS = "cipher #pass='7f3a' $x"
NO_SCHEDULE = {"full": "off", "incremental": "off", "drill": "off"}
"""A default time must not pass during a test."""


def new_repository(cluster: Cluster, name: str = "repository") -> Path:
    (path := cluster.directory / name).mkdir()
    give(path)
    return path


def with_repository(cluster: Cluster, repository: Document, secrets: str = f'cipher_pass: "{CIPHER_PASS}"\n') -> None:
    """Give every node the section `backup`. Call it before they start."""
    for node in cluster:
        write(node.directory / "backup.secrets", secrets.encode())
        section = {"repository": repository, "secrets_file": str(node.directory / "backup.secrets")}
        node.config["backup"] = {**section, "port": free_ports(1)[0]}


def with_backups(cluster: Cluster, repository: Path | None = None, **settings: object) -> Path:
    """Enable backups from the bootstrap on; return the repository."""
    repository = repository or new_repository(cluster)
    with_repository(cluster, {"path": str(repository)})
    for node in cluster:
        node.config["bootstrap"]["config"]["backup"] = {"enabled": True, **NO_SCHEDULE, **settings}
    return repository


def up(cluster: Cluster) -> Node:
    """Start and bootstrap; return the primary once the first backup exists and the cluster is healthy."""
    cluster.start()
    cluster.wait_until(lambda: cluster["n1"].view()["format"] >= 2, START_LIMIT_S, "all nodes have reported")
    cluster.bootstrap()
    return settled(cluster)


def wait_restorable(cluster: Cluster) -> None:
    """Wait until no task runs, and a moment after the last backup can be restored."""

    def idle() -> bool:
        view = cluster.primary().view()["backup"]
        return view["running"] is None and view["windows"][-1]["end_s"] > view["backups"][-1]["finished_s"] + 1

    cluster.wait_until(idle, LIMIT_S, "a backup can be restored")


def settled(cluster: Cluster) -> Node:
    """Wait until the last backup is restorable and the cluster is healthy."""
    wait_restorable(cluster)
    return cluster.wait_whole(LIMIT_S)


def backups(node: Node) -> Document:
    return node.view()["backup"]


def run(node: Node, *words: str, code: int = 0) -> str:
    """Run a command, check its exit code, and return all that it printed."""
    done = node.command(*words, limit_s=2 * LIMIT_S)
    assert done.returncode == code, done
    return done.stdout + done.stderr


def switch_wal(primary: Node) -> str:
    return primary.order("SELECT pg_walfile_name(pg_switch_wal())")[0][0]


def stored(repository: Path, segment: str) -> list[Path]:
    return [file for file in repository.glob(f"archive/*/*/*/{segment}-*") if file.suffix != ".tmp"]


def pgbackrest(node: Node, *words: str) -> str:
    """Run pgBackRest by hand, with the configuration that the node has generated."""
    config = f"--config={node.directory}/backup/pgbackrest.conf"
    done = subprocess.run(
        ["pgbackrest", config, *words], user=_owner(node), cwd="/", capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done
    return done.stdout


def _owner(node: Node) -> int:
    return node.directory.stat().st_uid


@contextmanager
def plainly_restored(cluster: Cluster, node: Node, *options: str) -> Iterator[Outsider]:
    """A server from `pgbackrest restore`, which has finished recovery. `options` choose the target."""
    with Outsider(cluster.directory) as server:
        stanza, place = f"--stanza={backups(node)['stanza']}", f"--pg1-path={server.data_dir}"
        pgbackrest(node, "restore", stanza, place, "--archive-mode=off", *options)
        server.start()
        cluster.wait_until(lambda: server.sql("SELECT NOT pg_is_in_recovery()")[0][0], LIMIT_S, "recovery has ended")
        yield server
    shutil.rmtree(server.directory)
