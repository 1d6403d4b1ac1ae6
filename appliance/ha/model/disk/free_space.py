"""The free disk space that must remain. Jobs use this too, so it imports nothing."""

_LEAST_FLOOR_BYTES = 64 << 20
_MOST_FLOOR_BYTES = 1024 << 20
_SPARE_FLOORS = 1.5
_BEST_COMPRESSION = 32
"""Btrfs stores 128 KiB in no less than 4 KiB. ZFS can do better only on pages that are nearly empty."""


def floor_bytes(total_bytes: int) -> int:
    """Return the free space below which writes are refused: 2 % of the file system, at least 64 MiB, at most 1 GiB.

    It must hold what is still written afterwards: running transactions, checkpoints, autovacuum, a promotion, and an
    operator's cleanup. That hardly grows with the disk, hence the upper limit. The lower limit is four WAL segments,
    but the result never exceeds a tenth of the disk.
    """
    return min(max(total_bytes // 50, _LEAST_FLOOR_BYTES), _MOST_FLOOR_BYTES, total_bytes // 10)


def spare_after_copy(total_bytes: int) -> int:
    """Return what a second copy must leave free. On a full disk it would never stream, so the old one would stay."""
    return 2 * floor_bytes(total_bytes)


def kept_for_server(total_bytes: int) -> int:
    """Return what a job leaves free, so that a running server still accepts writes."""
    return int(_SPARE_FLOORS * floor_bytes(total_bytes))


def spare_bytes(free_bytes: int, total_bytes: int) -> int:
    return max(0, free_bytes - kept_for_server(total_bytes))


def least_stored_bytes(size_bytes: int, *, compresses: bool) -> int:
    """Return the least space that data can take. How well they compress is known only once they are written."""
    return size_bytes // _BEST_COMPRESSION if compresses and size_bytes > 0 else size_bytes


def most_data_bytes(space_bytes: int, *, compresses: bool) -> int:
    return space_bytes * _BEST_COMPRESSION if compresses else space_bytes
