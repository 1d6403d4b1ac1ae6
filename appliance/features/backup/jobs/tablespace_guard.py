"""Stop a replay before it creates a tablespace where another server of this host already has one.

Both servers would write the same files. The restore_command runs this on each segment before PostgreSQL reads it:
`python -m ... TAIL_FILE SEGMENT COPY LOCATION...`. The locations are those of the member's own server. The record of
CREATE TABLESPACE ends with the location and a zero byte.
"""

import glob
import os
import re
import sys
from pathlib import Path

_PAGE_BYTES = 8192
_FIRST_HEADER_BYTES = 40
_HEADER_BYTES = 24
_CREATE = re.compile(rb"\x00\x05\x00\x00.{4}(?:\xff.|\xfe.{4}).{4}(/[^\0]*)\0", re.DOTALL)
"""The record's kind, resource manager, padding and checksum; the length of its data; the OID and the location."""


def _records(segment: bytes, before: bytes) -> bytes:
    """Remove the pages' headers. A record may have begun in the previous segment."""
    pages = (segment[at + _HEADER_BYTES : at + _PAGE_BYTES] for at in range(_PAGE_BYTES, len(segment), _PAGE_BYTES))
    return b"".join((before, segment[_FIRST_HEADER_BYTES:_PAGE_BYTES], *pages))


def _is_occupied(location: str, copy: Path) -> bool:
    """Return whether it has files of this major version, and the copy does not link to it, as a resumed replay does.

    A row can imitate the record, so the location may be any text.
    """
    major = (copy / "PG_VERSION").read_text().strip()
    found = glob.glob(f"{glob.escape(location)}/PG_{major}_*")  # Path.glob raises for an unusable path
    return bool(found) and Path(location).resolve() not in {link.resolve() for link in copy.glob("pg_tblspc/*")}


def main(tail_file: Path, segment: Path, copy: Path, locations: list[str]) -> int:
    records = _records(segment.read_bytes(), tail_file.read_bytes() if tail_file.exists() else b"")
    tail_file.write_bytes(records[-_PAGE_BYTES:])
    if used := [path for path in locations if os.fsencode(path) + b"\0" in records]:
        remedy = "take a new backup, or use --delta to give up this member's data directory"
        problem = f"this host's server is using; {remedy}"
    elif used := [path for path in map(os.fsdecode, _CREATE.findall(records)) if _is_occupied(path, copy)]:
        problem = "has files of another server or an earlier attempt; move them away if unused, or use another host"
    else:
        return 0
    sys.stderr.write(f"appliance: the WAL creates a tablespace in {used[0]}, which {problem}\n")
    return 1


if __name__ == "__main__":
    sys.exit(main(Path(sys.argv[1]), Path(sys.argv[2]), Path(sys.argv[3]), sys.argv[4:]))
