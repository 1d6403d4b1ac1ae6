"""Expand the page images that `wal_compression = lz4` has compressed in a WAL record. No I/O.

Layouts: access/xlogrecord.h since PostgreSQL 15, and https://github.com/lz4/lz4/blob/dev/doc/lz4_Block_format.md
"""

import struct
from contextlib import suppress

_RECORD_HEADER_BYTES = 24
_LAST_BLOCK_ID, _TOP_XID, _ORIGIN, _LONG_DATA = 32, 252, 253, 254
_HAS_IMAGE, _SAME_RELATION = 0x10, 0x80
_HAS_HOLE, _LZ4, _COMPRESSED = 0x01, 0x08, 0x1C


def expanded(record: bytes) -> bytes:
    """Return the record with its lz4 images replaced by their content. A malformed record is returned as it is."""
    with suppress(struct.error, IndexError):
        at, payload, images = _RECORD_HEADER_BYTES, 0, list[tuple[int, int]]()
        while at + payload < len(record) and record[at] <= _LAST_BLOCK_ID:
            flags, data_bytes = struct.unpack_from("=xBH", record, at)
            at += 4
            if flags & _HAS_IMAGE:
                length, info = struct.unpack_from("=H2xB", record, at)
                at += 7 if info & _HAS_HOLE and info & _COMPRESSED else 5
                images += [(payload, payload + length)] if info & _LZ4 else []
                payload += length
            at, payload = at + (4 if flags & _SAME_RELATION else 16), payload + data_bytes
        while at + payload < len(record) and record[at] in {_TOP_XID, _ORIGIN}:
            at += 5 if record[at] == _TOP_XID else 3
        if at + payload < len(record):
            at += 5 if record[at] == _LONG_DATA else 2
        result = bytearray(record)
        for start, end in reversed(images):
            result[at + start : at + end] = _lz4(record[at + start : at + end])
        return bytes(result)
    return record


def _lz4(block: bytes) -> bytearray:
    page, at = bytearray(), 0
    while True:
        token = block[at]
        count, at = _length(block, at + 1, token >> 4)
        page += block[at : at + count]
        at += count
        if at >= len(block):
            return page
        distance = block[at] | block[at + 1] << 8
        count, at = _length(block, at + 2, token & 15)
        if not 0 < distance <= len(page):
            raise IndexError
        start, count = len(page) - distance, count + 4
        page += (page[start : start + count] * (count // distance + 1))[:count]  # a match may overlap its own output


def _length(block: bytes, at: int, count: int) -> tuple[int, int]:
    continues = count == 15
    while continues:
        count, continues, at = count + block[at], block[at] == 255, at + 1
    return count, at
