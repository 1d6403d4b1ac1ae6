"""Stop a replay before it creates a tablespace where this host's own server already has one.

Both servers would write the same files. The restore_command runs this on each segment before PostgreSQL reads it:
`python -m ... TAIL_FILE SEGMENT LOCATION...`. The record of CREATE TABLESPACE ends with the location and a zero byte.
"""

import os
import sys
from pathlib import Path

_PAGE_BYTES = 8192
_FIRST_HEADER_BYTES = 40
_HEADER_BYTES = 24


def created_in(segment: bytes, before: bytes, locations: list[str]) -> tuple[str | None, bytes]:
    """Return the first location that the segment names, and its end: a record may continue in the next segment."""
    pages = (segment[at + _HEADER_BYTES : at + _PAGE_BYTES] for at in range(_PAGE_BYTES, len(segment), _PAGE_BYTES))
    records = b"".join((before, segment[_FIRST_HEADER_BYTES:_PAGE_BYTES], *pages))
    return next((path for path in locations if os.fsencode(path) + b"\0" in records), None), records[-_PAGE_BYTES:]


def main(tail_file: Path, segment: Path, locations: list[str]) -> int:
    found, tail = created_in(segment.read_bytes(), tail_file.read_bytes() if tail_file.exists() else b"", locations)
    tail_file.write_bytes(tail)
    if found is not None:
        sys.stderr.write(
            f"appliance: the WAL creates a tablespace in {found}, which this host's server is using; take a new"
            " backup, or use --delta to give up this member's data directory\n"
        )
    return int(found is not None)


if __name__ == "__main__":
    sys.exit(main(Path(sys.argv[1]), Path(sys.argv[2]), sys.argv[3:]))
