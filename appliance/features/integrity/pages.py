"""What one page shows (R29). No I/O.

The layout is in https://www.postgresql.org/docs/current/storage-page-layout.html.
"""

import hashlib
import struct
from collections.abc import Iterable
from itertools import pairwise
from typing import Literal

from appliance.cluster.integrity.values import DamagedFile, Run
from appliance.frozen import frozen
from appliance.postgres.datadir.checksum import checksum

HEADER_BYTES = 24
_HEADER = struct.Struct("=IIHHHHH")
"""LSN in two halves, checksum, flags, pd_lower, pd_upper and pd_special"""
_LAYOUT_VERSION = 4
FROZEN, LOGGED_BITS = 0x0300, 0x108F
"""The bits of t_infomask that are compared: frozen, the layout, and whether xmax is a lock or a multixact."""
DEAD_HINT, HINTED_SPECIAL = 0x10000, 16
"""B-tree, GiST and hash indexes set this bit of an item without WAL. They have that much special space."""
BRIN_REVMAP, _HASH, _GIST, _SPGIST = 0xF092, 0xFF80, 0xFF81, 0xFF82
"""The last two bytes of such a page. GIN has its flags there."""
_GIN_DELETED, _SPECULATIVE = 4, 0xFFFE
_SEQUENCE = struct.pack("=I4x", 0x1717)
_ROW = struct.Struct("=12x5H")
"""t_ctid in three parts, t_infomask2 and t_infomask"""


@frozen
class Page:
    state: Literal["valid", "invalid", "zeroed", "missing", "no file"]
    lsn: int = 0
    """1 for a page that has items but no LSN; that of an invalid page may be wrong"""
    digest: str = ""
    """of the contents that replay reproduces; empty for an unused page"""
    xmin: int | None = None
    """of a table's first row, or 0 without rows; None in an index"""

    @property
    def readable(self) -> bool:
        """PostgreSQL accepts this state without an error, so it may be the right one."""
        return self.state not in {"invalid", "no file"}


def examined(content: bytes, block: int, page_bytes: int, *, checksums: bool = True) -> Page:
    if len(content) < page_bytes:
        return Page("missing")
    if content == bytes(page_bytes):
        return Page("zeroed")
    high, low, stored, flags, lower, upper, special = _HEADER.unpack_from(content)
    lsn = high << 32 | low or int(lower > HEADER_BYTES)
    if not (upper and lower <= upper <= special <= page_bytes and flags < 8):
        return Page("invalid", lsn)
    state: Literal["valid", "invalid"] = "invalid" if checksums and stored != checksum(content, block) else "valid"
    items = struct.unpack_from(f"={max(0, lower - HEADER_BYTES) // 4}I", content, HEADER_BYTES)
    if special < page_bytes:  # only a table's page has no special space
        return Page(state, lsn, _index_digest(content, items) if lsn else "")
    spans = ((number, item & 0x7FF8, item >> 17) for number, item in enumerate(items, 1))
    rows = {
        n: content[at : at + size] for n, at, size in spans if size >= HEADER_BYTES and upper <= at <= special - size
    }
    if state == "invalid" and _is_misplaced(rows, block):
        return Page(state)
    digest = _digest(content[HEADER_BYTES:lower], *(_masked(row, block, n) for n, row in rows.items())) if lsn else ""
    return Page(state, lsn, digest, next((struct.unpack_from("=I", row)[0] for row in rows.values()), 0))


def _is_misplaced(rows: dict[int, bytes], block: int) -> bool:
    """Recognize the page of another block, whose LSN says nothing about this one. A current row points to itself."""
    pointers = ((number, *_ROW.unpack_from(row)[:3]) for number, row in rows.items())
    blocks = {high << 16 | low for number, high, low, item in pointers if item == number}
    return bool(blocks) and block not in blocks


def _masked(row: bytes, block: int, number: int) -> bytes:
    """Leave out what replay does not reproduce: the command ID, hint bits and the token of an upsert."""
    *pointer, infomask2, infomask = _ROW.unpack_from(row)
    if pointer[2] == _SPECULATIVE:
        pointer = [*divmod(block, 1 << 16), number]
    infomask &= LOGGED_BITS | FROZEN * (infomask & FROZEN == FROZEN)
    return row[:8] + _ROW.pack(*pointer, infomask2, infomask) + row[_ROW.size :]


def _index_digest(content: bytes, items: tuple[int, ...]) -> str:
    """Digest a page of an index or a sequence. The last four bytes have flags, some of which are hints."""
    lower, upper, start = _HEADER.unpack_from(content)[4:]
    special, (spgist_flags, _, hash_flags, kind) = content[start:], struct.unpack("=4H", content[-8:])
    if special == _SEQUENCE and len(items) == 1:
        return _digest(content[:8])
    if kind == _SPGIST and not items:  # it is initialized again without WAL
        return ""
    if (
        (kind == _SPGIST and spgist_flags & 1)  # the metapage, which is a cache
        or (kind == _HASH and not hash_flags & 0xF)  # unused
        or (len(special) == 8 and kind < 0x100 and kind & _GIN_DELETED)
    ):
        return _digest()
    head = content[HEADER_BYTES : upper if kind == BRIN_REVMAP else lower]
    if len(special) == HINTED_SPECIAL:
        head = struct.pack(f"={len(items)}I", *(item & ~DEAD_HINT for item in items))
    return _digest(head, content[upper:start], special[8 * (kind == _GIST) : -4])  # GiST's begins with an LSN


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
    if known.disputed:
        return bool(known.baseline.sound_lsn)
    has_old_row = page.xmin is None or (page.xmin and 0 < (known.baseline.next_xid - page.xmin) % 2**32 < 2**31)
    return "stale" in known.kinds or not has_old_row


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
