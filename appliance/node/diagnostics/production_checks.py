"""Check this host against docs/how-to/production.md. Every finding is advice, which changes no exit code."""

import re
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from appliance.cluster.state import ClusterState
from appliance.config.model import NodeConfig
from appliance.config.neighbors import file_systems
from appliance.node.tls.certificates import unlisted_hosts
from appliance.postgres.util import disk_space
from appliance.status.snapshot import HostCheck
from raft.certificates import CertificateError

_Found = Iterator[tuple[str, str, str]]


def production_checks(
    config: NodeConfig, root: Path = Path("/"), state: ClusterState | None = None
) -> Iterator[HostCheck]:
    has_issuer = state is not None and any(bound.ca for bound in state.access.keys.values())
    for code, detail, remedy in (
        *_disks(config, root),
        *_certificate(config, has_issuer=has_issuer),
        *_unit(root),
    ):
        yield HostCheck(code, False, detail, remedy, advice=True)


def _disks(config: NodeConfig, root: Path) -> _Found:
    data, repository = file_systems(config), config.backup.repository.path if config.backup else None
    with suppress(OSError):
        if disk_space.pool(config.raft.dir) in data:
            detail = f"raft.dir {config.raft.dir} shares a file system with PostgreSQL"
            yield "host.raft_disk", detail, "give raft.dir its own file system, so that a full data disk cannot stop it"
    with suppress(OSError):
        if repository is not None and not _is_remote(repository, root) and disk_space.pool(repository) in data:
            detail = f"the backup repository {repository} shares a file system with PostgreSQL"
            yield "host.backup_disk", detail, "move the repository to storage that survives the loss of this host"


def _is_remote(path: Path, root: Path) -> bool:
    """Decide by the mount table, because any access to an unreachable network file system blocks."""
    mounts = (line.split() for line in (root / "proc/self/mounts").read_text(errors="replace").splitlines())
    remote = ("nfs", "cifs", "smb", "ceph", "fuse.", "autofs")
    return any(kind.startswith(remote) and path.is_relative_to(place) for _, place, kind, *_ in mounts)


def _certificate(config: NodeConfig, *, has_issuer: bool) -> _Found:
    with suppress(OSError, CertificateError):  # `status` reports unusable files
        for line in unlisted_hosts(config):
            detail, _, remedy = line.rpartition("; ")
            yield "host.certificate_hosts", detail, remedy
        if config.tls is not None and not config.tls.issuing_key.exists() and not has_issuer:
            detail = "no member has the CA key, so this node cannot renew its certificate"
            yield (
                "host.renewal",
                detail,
                (
                    "reissue it in time with `appliance certs issue MEMBER --replace --dir DIR --host HOST`,"
                    " or set tls.ca_key"
                ),
            )


def _unit(root: Path) -> _Found:
    """Report nothing without systemd, as in a container."""
    with suppress(OSError):
        if not (root / "run/systemd/system").is_dir():
            return
        found = re.search(r"/([^/\n]+\.service)$", (root / "proc/self/cgroup").read_text(), re.MULTILINE)
        enabled = {link.name for link in root.glob("etc/systemd/system/*.target.*/*")}
        if found is None:
            yield (
                "host.unit",
                "the node process is not a systemd service",
                "run it as appliance.service, and enable that",
            )
        elif found[1] not in enabled:
            yield "host.unit", f"{found[1]} is not enabled to start at boot", f"run `systemctl enable {found[1]}`"
