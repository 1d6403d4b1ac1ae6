"""Read the limits that the host and its control groups put on this process."""

import re
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

MEMORY_FILES = ("memory.max", "memory.high", "memory.limit_in_bytes")


def spare_memory_bytes(root: Path = Path("/")) -> int:
    """Return the available memory, at most half of a group's limit; 0 if it is unknown."""
    try:
        available = re.search(r"^MemAvailable: +(\d+)", (root / "proc/meminfo").read_text(), re.MULTILINE)
        limits = [limit // 2 for group in cgroups(root) for file in MEMORY_FILES for limit in limits_in(group / file)]
    except OSError:
        return 0
    return min([int(available[1]) << 10, *limits]) if available else 0


def cgroups(root: Path) -> Iterator[Path]:
    """Yield this process's groups of version 1 and 2, and their parents. A container sees its own group as the top."""
    with suppress(FileNotFoundError):
        for line in (root / "proc/self/cgroup").read_text(errors="surrogateescape").splitlines():
            _, controllers, path = line.split(":", 2)
            group = Path(path.lstrip("/"))
            yield from (root / "sys/fs/cgroup" / controllers / each for each in (group, *group.parents))


def limits_in(*files: Path) -> list[int]:
    """Return nothing if there is no limit, which is written as `max` or -1."""
    try:
        words = [word for file in files for word in file.read_text().split()]
    except FileNotFoundError:
        return []
    return [int(word) for word in words] if all(word.isdecimal() for word in words) else []
