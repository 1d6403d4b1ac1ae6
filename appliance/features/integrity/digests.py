"""Digest the contents of many pages at once, for a scan.

Two pages that `pages.examined` tells apart get different digests. Rare differences that it ignores are kept here: they
only nominate a page.
"""

import numpy as np
from numpy.typing import NDArray
from xxhash import xxh3_64_intdigest

from appliance.features.integrity.pages import BRIN_REVMAP, DEAD_HINT, FROZEN, HEADER_BYTES, HINTED_SPECIAL, LOGGED_BITS

_PREFIXES = np.frombuffer(b"".join((b"\xff" * (count or 8)).ljust(8, b"\0") for count in range(8)), np.uint64)
"""By a length modulo 8: the bytes of the last word that are within that length."""
_INFOMASKS = np.arange(1 << 16, dtype=np.uint16)
_INFOMASKS &= np.where(_INFOMASKS & FROZEN == FROZEN, LOGGED_BITS | FROZEN, LOGGED_BITS).astype(np.uint16)
_PAGES_IN_CACHE = 64


def digests(words: NDArray[np.uint32], used: NDArray[np.bool_]) -> NDArray[np.uint32]:
    """Take one page in each row, and overwrite them. The `used` ones have a sane header; the others get 0."""
    result = np.zeros(len(words), np.uint32)
    header = words.view(np.uint16)[:, 6:9].astype(np.intp)
    header[~used] = HEADER_BYTES
    header = np.maximum(header, HEADER_BYTES)
    for first in range(0, len(words), _PAGES_IN_CACHE):
        part = slice(first, first + _PAGES_IN_CACHE)
        result[part] = _digests(words[part], *header[part].T)
    return result * used


def _digests(
    words: NDArray[np.uint32], lower: NDArray[np.intp], upper: NDArray[np.intp], special: NDArray[np.intp]
) -> NDArray[np.uint64]:
    page_bytes = 4 * words.shape[1]
    starts, is_table = np.arange(len(words)) * page_bytes, special == page_bytes
    upper = np.where(~is_table & (words.view(np.uint16)[:, -1] == BRIN_REVMAP), lower, upper)
    content, zeros = words.data.cast("B"), memoryview(bytes(page_bytes))
    for first, stop in zip((starts + lower).tolist(), (starts + upper).tolist(), strict=True):
        content[first:stop] = zeros[: stop - first]
    items = words[:, HEADER_BYTES // 4 : lower.max() // 4]
    is_item = np.arange(HEADER_BYTES // 4, lower.max() // 4) < (lower // 4)[:, None]
    if not is_table.all():
        items &= ~((is_item & (special == page_bytes - HINTED_SPECIAL)[:, None]) * np.uint32(DEAD_HINT))
        words[~is_table, -1] = 0
    if is_table.any():
        offsets, lengths = items & 0x7FF8, items >> 17
        is_item &= is_table[:, None] & (lengths >= HEADER_BYTES) & (offsets + lengths <= page_bytes)
        is_item &= offsets >= upper.astype(np.uint32)[:, None]
        _mask_rows(words.reshape(-1), (offsets + starts[:, None])[is_item], lengths[is_item])
    words[:, (0, 1, 2, 5)] = 0  # the LSN, the checksum, the flags and the hint for pruning
    return np.array([xxh3_64_intdigest(content[at : at + page_bytes]) for at in starts.tolist()], np.uint64)


def _mask_rows(words: NDArray[np.uint32], offsets: NDArray[np.intp], lengths: NDArray[np.integer]) -> None:
    """Clear each row's command ID, hint bits and padding."""
    first, infomasks = offsets >> 3, words.view(np.uint16)[10::4]
    words[2::2][first] = 0
    infomasks[first] = _INFOMASKS.take(infomasks[first])
    words.view(np.uint64)[first + (lengths - 1 >> 3)] &= _PREFIXES.take(lengths & 7)
