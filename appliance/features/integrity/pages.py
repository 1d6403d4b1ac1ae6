"""What one page shows, and what follows from its versions on several members (R29). No I/O.

The layout is in https://www.postgresql.org/docs/current/storage-page-layout.html.
"""

import hashlib
import struct
from collections.abc import Iterable, Mapping
from itertools import pairwise
from typing import Literal

from appliance.cluster.integrity.values import DamagedFile, Run
from appliance.frozen import frozen
from appliance.postgres.datadir.checksum import checksum

HEADER_BYTES = 24
_HEADER = struct.Struct("=IIHHHHH")
"""LSN in two halves, checksum, flags, pd_lower, pd_upper and pd_special"""
_LAYOUT_VERSION = 4
_FROZEN = 0x0300


@frozen
class Page:
    state: Literal["valid", "invalid", "zeroed", "missing"]
    lsn: int = 0
    """1 for a page that has items but no LSN; that of an invalid page may be wrong"""
    digest: str = ""
    xmin: int | None = None
    """of a table's first row, or 0 without rows; None in an index"""


def examined(content: bytes, block: int, page_bytes: int, *, checksums: bool = True) -> Page:
    if len(content) < page_bytes:
        return Page("missing")
    if content == bytes(page_bytes):
        return Page("zeroed")
    high, low, stored, flags, lower, upper, special = _HEADER.unpack_from(content)
    lsn = high << 32 | low or int(lower > HEADER_BYTES)
    sane = upper and lower <= upper <= special <= page_bytes and flags < 8
    if not sane or (checksums and stored != checksum(content, block)):
        return Page("invalid", lsn)
    items = struct.unpack_from(f"={max(0, lower - HEADER_BYTES) // 4}I", content, HEADER_BYTES)
    # The digest leaves out what may change without WAL. Only a table's page has no special space.
    if special < page_bytes:  # the last bytes of an index page are its flags
        pointers = struct.pack(f"={len(items)}I", *(item & ~0x18000 for item in items))
        return Page("valid", lsn, _digest(pointers, content[upper:-4]))
    rows = [row for item in items if len(row := content[item & 0x7FFF :][: item >> 17]) >= HEADER_BYTES - 1]
    frozen_rows = bytes(struct.unpack_from("=H", row, 20)[0] & _FROZEN == _FROZEN for row in rows)
    digest = _digest(content[HEADER_BYTES:lower], frozen_rows, *(row[:8] + row[22:] for row in rows))
    return Page("valid", lsn, digest, struct.unpack_from("=I", rows[0])[0] if rows else 0)


def _digest(*parts: bytes) -> str:
    return hashlib.sha256(b"".join(parts)).hexdigest()[:16]


def may_have_spread(page: Page, known: DamagedFile) -> bool:
    """Judge a primary's damaged page that no longer differs from the other members'.

    A change to it was made either to a sound buffer, or to the damaged version. PostgreSQL refuses a zeroed page of an
    index, and takes that of a table for empty, so an old row shows that it used the sound one.
    """
    if page.lsn <= known.baseline.horizon_lsn:
        exact = known.pages == sum(run.count for run in known.runs)
        return exact and page.lsn < known.baseline.sound_lsn
    has_old_row = page.xmin is None or (page.xmin and 0 < (known.baseline.next_xid - page.xmin) % 2**32 < 2**31)
    return "stale" in known.kinds or not has_old_row


def damage(own: Page, others: Iterable[Page], horizon_lsn: int) -> str:
    """Return the kind of damage, or an empty string. The member has written every change before `horizon_lsn`."""
    if own.state == "invalid":
        return own.state
    newer = (each for each in others if each.state == "valid" and own.lsn < each.lsn <= horizon_lsn)
    if not any(each.digest != own.digest for each in newer):
        return ""
    return "stale" if own.state == "valid" else own.state


def source(versions: Mapping[str, Page], unsound: Iterable[str], end_lsn: int) -> str:
    """Return the member with the best version, or an empty string. `end_lsn` is past the end of the WAL."""
    valid = {name: page for name, page in versions.items() if page.state == "valid" and page.lsn}
    if not (best := max(sorted(valid.keys() - set(unsound)), key=lambda name: valid[name].lsn, default="")):
        return ""
    doubtful = any(valid[best].lsn < page.lsn <= end_lsn for page in versions.values())
    return "" if doubtful and sum(page.digest == valid[best].digest for page in valid.values()) < 2 else best


def empty_page(block: int, page_bytes: int) -> bytes:
    """Return a page of a visibility map or a free space map that claims nothing."""
    page = bytearray(page_bytes)
    struct.pack_into("=4H", page, 12, HEADER_BYTES, page_bytes, page_bytes, page_bytes | _LAYOUT_VERSION)
    struct.pack_into("=H", page, 8, checksum(bytes(page), block))
    return bytes(page)


def runs_of(blocks: Iterable[int], most: int) -> tuple[Run, ...]:
    """Cover the blocks with at most that many runs, which part at the widest gaps."""
    ordered = sorted(blocks)
    gaps = sorted(((a, b) for a, b in pairwise(ordered) if b - a > 1), key=lambda gap: gap[0] - gap[1])[: most - 1]
    edges = sorted([ordered[0], *(edge for gap in gaps for edge in gap), ordered[-1]])
    return tuple(Run(first, last - first + 1) for first, last in zip(edges[::2], edges[1::2], strict=True))
