"""The checksum of a data page."""

import struct
import sys
from functools import reduce
from operator import xor

# The parameters of the page checksum, which PostgreSQL defines in src/include/storage/checksum_impl.h.
SEEDS = struct.pack(
    "=32I",
    0x5B1F36E9, 0xB8525960, 0x02AB50AA, 0x1DE66D2A, 0x79FF467A, 0x9BB9F8A3, 0x217E7CD2, 0x83E13D2C,
    0xF8D4474F, 0xE39EB970, 0x42C6AE16, 0x993216FA, 0x7B093B5D, 0x98DAFF3C, 0xF718902A, 0x0B1C9CDB,
    0xE58F764B, 0x187636BC, 0x5D7B3BB1, 0xE73DE7DE, 0x92BEC979, 0xCCA6C0B2, 0x304A0979, 0x85AA43D4,
    0x783125BB, 0x6CA8EAA2, 0xE407EAC6, 0x4B5CFC3E, 0x9FBF8C76, 0x15CA20BE, 0xF2CA9FD3, 0x959BD756,
)  # fmt: skip
PRIME = 16777619
_LANES = sum(0xFFFFFFFF << 64 * lane for lane in range(32))


def checksum(page: bytes, block: int) -> int:
    """Compute the 32 partial sums together, each in 64 bits of one integer. `block` counts within the relation."""
    rows, sums = page[:8] + bytes(2) + page[10:] + bytes(256), _spread(SEEDS)
    for start in range(0, len(rows), 128):
        sums ^= _spread(rows[start : start + 128])
        sums = (sums * PRIME ^ sums >> 17) & _LANES
    return int(reduce(xor, struct.unpack("<32Q", sums.to_bytes(256, "little")), block)) % 65535 + 1


def _spread(row: bytes) -> int:
    """Keep the even words in place, and move the odd ones above them."""
    words = int.from_bytes(row, sys.byteorder)
    return (words | words << 31 * 32) & _LANES
