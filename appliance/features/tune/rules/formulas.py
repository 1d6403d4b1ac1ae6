"""Derive PostgreSQL's settings from a host's size. docs/how-to/tune.md has the source of each formula."""

from collections.abc import Collection

from appliance.frozen import frozen

_GB = 1024
_LOCKS_PER_MB = 8
"""A lock takes about 400 bytes of shared memory."""


@frozen
class Host:
    """A data member's resources. Its PostgreSQL gets an equal share with the host's other instances."""

    memory_mb: int
    cores: int
    wal_disk_mb: int
    wal_room_mb: int
    """the free space of that disk, plus the present size of pg_wal"""
    instances: int = 1
    memory_limit_mb: int | None = None
    """for this instance alone; it replaces the equal share"""
    core_limit: int | None = None
    major: int = 0
    segment_mb: int = 16
    has_lz4: bool = False

    @property
    def own_memory_mb(self) -> int:
        return min(self.memory_limit_mb or self.memory_mb // self.instances, self.memory_mb)

    @property
    def own_cores(self) -> int:
        return _within(1, self.core_limit or self.cores // self.instances, self.cores)


@frozen
class Value:
    amount: int | str
    reason: str
    unit: str = ""

    @property
    def text(self) -> str:
        return megabytes(int(self.amount)) if self.unit == "MB" else f"{self.amount}{self.unit}"


def derive(hosts: Collection[Host], connections: int = 100) -> dict[str, Value]:
    """Return settings that suit every one of these hosts, because each can become the primary."""
    memory, cores = _rounded(min(host.own_memory_mb for host in hosts)), min(host.own_cores for host in hosts)
    of_memory, of_cores = f"of {megabytes(memory)} of memory", f"of {cores} core{'s' * (cores != 1)}"
    share = 4 if memory >= _GB else 8
    buffers, processes = max(16, memory // share), max(8, cores + 4)
    sort = _within(4, (memory - buffers) // (6 * (connections + processes)), 256)
    disk = min(min(host.wal_disk_mb // 10, host.wal_room_mb // 4) // host.instances for host in hosts)
    wal = max(_rounded(min(disk, _within(_GB, memory, 64 * _GB)), 2), 6 * max(host.segment_mb for host in hosts))
    vacuums, parallel = _within(3, 3 + cores // 16, 5), min(cores // 2, 4)
    locks = _within(128, _rounded(memory * _LOCKS_PER_MB // connections, 1), 1024)
    return {
        "shared_buffers": Value(buffers, f"1/{share} {of_memory}", "MB"),
        "effective_cache_size": Value(max(16, memory * 3 // 4), f"3/4 {of_memory}", "MB"),
        "maintenance_work_mem": Value(_within(16, memory // 16, 2 * _GB), f"1/16 {of_memory}, up to 2GB", "MB"),
        "work_mem": Value(sort, f"half of the other memory, for 3 sorts in each of {connections} connections", "MB"),
        "max_wal_size": Value(wal, "grows with memory, within 1/10 of the WAL disk and 1/4 of its free space", "MB"),
        "checkpoint_timeout": (
            Value(15, "large buffers take minutes to write", "min")
            if min(buffers, wal) >= 8 * _GB
            else Value(5, "keeps crash recovery short", "min")
        ),
        "wal_compression": (
            Value("lz4", "less WAL to replicate and archive")
            if all(host.has_lz4 for host in hosts)
            else Value("off", "a member's PostgreSQL cannot use lz4, and pglz is slow")
        ),
        "autovacuum_max_workers": Value(vacuums, f"3, plus 1/16 {of_cores}, up to 5"),
        "autovacuum_vacuum_cost_limit": Value(200 * vacuums, "the workers share it, so 200 for each"),
        "max_locks_per_transaction": Value(
            locks * (2 if any(host.major >= 19 for host in hosts) else 1),
            f"room for {locks * connections:,} locks; a dump takes one for each table",
        ),
        "max_worker_processes": Value(processes, "one for each core and 4 for other workers, at least 8"),
        "max_parallel_workers": Value(min(cores, 1024), "one for each core"),
        "max_parallel_workers_per_gather": Value(parallel, f"half {of_cores}, up to 4"),
        "max_parallel_maintenance_workers": Value(parallel, f"half {of_cores}, up to 4"),
        "log_checkpoints": Value("on", "shows the cause and duration of each checkpoint"),
        "log_lock_waits": Value("on", "shows which session blocks another"),
    }


def megabytes(count: int) -> str:
    return f"{count // _GB}GB" if count and count % _GB == 0 else f"{count}MB"


def _within(least: int, value: int, most: int) -> int:
    return max(least, min(value, most))


def _rounded(value: int, bits: int = 5) -> int:
    """Keep the leading bits, so that a new kernel or a few more files rarely change the result."""
    dropped = max(0, value.bit_length() - bits)
    return value >> dropped << dropped
