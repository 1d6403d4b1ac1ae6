"""Measure this host: memory and cores within the limits of its cgroup, the WAL disk, and the instances on it."""

from pathlib import Path

from appliance.cluster.addresses import is_loopback, split_address
from appliance.cluster.state import ClusterState
from appliance.cluster.values import NodeRole
from appliance.config.instances import installed
from appliance.config.model import NodeConfig
from appliance.config.neighbors import neighbors
from appliance.features.tune.rules.formulas import Host
from appliance.postgres.util import disk_space
from appliance.postgres.util.cgroups import (
    MEMORY_FILES,
    cgroups,
    host_cores,
    host_memory_bytes,
    limits_in,
    physical_memory_bytes,
    quota_cores,
)


def measure(config: NodeConfig, state: ClusterState, root: Path = Path("/")) -> Host:
    """Raises OSError."""
    memory, cores = [host_memory_bytes(root) >> 20], [host_cores(root)]
    own_memory, own_cores = [config.postgresql.memory_mb] if config.postgresql.memory_mb else [], list[int]()
    for group in cgroups(root):
        is_own = group.match("appliance*.service")
        for file in MEMORY_FILES:
            limits = [limit >> 20 for limit in limits_in(group / file) if limit < physical_memory_bytes()]
            (own_memory if is_own else memory).extend(limits)
        (own_cores if is_own else cores).extend(quota_cores(group))
    wal_dir = config.postgresql.wal_dir or config.postgresql.data_dir / "pg_wal"
    disk = disk_space.measure(disk_space.nearest(wal_dir))
    return Host(
        min(memory),
        min(cores),
        disk.total_bytes >> 20,
        disk.free_bytes >> 20,
        _instances(config, state),
        min(own_memory, default=None),
        min(own_cores, default=None),
        segment_mb=config.initdb.wal_segsize,
    )


def _instances(config: NodeConfig, state: ClusterState) -> int:
    """Count an installed node whose node.yml is unreadable as one with PostgreSQL."""
    witnesses = sum(other.role is NodeRole.WITNESS for other in neighbors(config).values())
    hosts = {
        name: "" if is_loopback(member.postgres) else split_address(member.postgres)[0]
        for name, member in state.members.items()
        if member.postgres and member.role is not NodeRole.WITNESS
    }
    members_here = sum(host == hosts.get(config.name) for host in hosts.values())
    return max(len(installed()) - witnesses, members_here, 1 if state.initialised else config.bootstrap.instances)
