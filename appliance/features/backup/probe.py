"""The control file of a test stanza.

`stanza-create` is the only documented way to write to a new repository. It reads a data directory's control file, and
a member has none before the bootstrap.
"""

import struct

_CRC_OFFSET = 288
_CASTAGNOLI = 0x82F63B78


def control_file() -> bytes:
    """Return a pg_control of PostgreSQL 15 with the fields that pgBackRest validates (catalog/pg_control.h)."""
    content = bytearray(8192)
    struct.pack_into("=QII", content, 0, 1, 1300, 202209061)  # system identifier, control and catalog versions
    struct.pack_into("=IIII", content, 216, 8192, 1 << 17, 8192, 1 << 24)  # page and segment sizes of data and WAL
    crc = 0xFFFFFFFF
    for byte in content[:_CRC_OFFSET]:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ _CASTAGNOLI * (crc & 1)
    struct.pack_into("=I", content, _CRC_OFFSET, crc ^ 0xFFFFFFFF)
    return bytes(content)
