"""The audit log's files: one JSON object per line, with a limit on their size.

Changes, attempts and denials have separate files, so that requests that change nothing cannot displace a change.
"""

import json
import os
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from appliance.cluster.json_values import from_json, to_json
from appliance.status.audit import AuditRecord

CHANGES = "audit-changes.jsonl"
DENIALS = "audit-denials.jsonl"
ATTEMPTS = "audit-attempts.jsonl"
"""The start of each change, and the end of those that were refused or denied."""
LIMIT_BYTES = {CHANGES: 16 << 20, ATTEMPTS: 4 << 20, DENIALS: 4 << 20}
"""A full file replaces its predecessor, whose name ends in `.1`."""


def file_of(record: AuditRecord) -> str:
    if record.outcome in {"accepted", "unknown"}:
        return CHANGES
    return DENIALS if record.outcome == "denied" and not record.id else ATTEMPTS


def append(directory: Path, record: AuditRecord) -> None:
    """Append a record, and sync a change. Root may call this for the node's user. Raises OSError."""
    name = file_of(record)
    path = directory / name
    with suppress(FileNotFoundError):
        if path.lstat().st_size >= LIMIT_BYTES[name]:
            path.rename(directory / f"{name}.1")
    descriptor = os.open(path, os.O_RDWR | os.O_APPEND | os.O_CREAT | os.O_NOFOLLOW | os.O_CLOEXEC, 0o600)
    with os.fdopen(descriptor, "ab") as file:
        size = os.fstat(descriptor).st_size
        if os.geteuid() == 0 and not size:
            owner = directory.stat()
            os.fchown(descriptor, owner.st_uid, owner.st_gid)
        is_torn = size > 0 and os.pread(descriptor, 1, size - 1) != b"\n"
        file.write(b"\n" * is_torn + json.dumps(to_json(record)).encode() + b"\n")
        file.flush()
        if name == CHANGES or record.outcome == "started":
            os.fsync(descriptor)


def newest_first(directory: Path, name: str) -> Iterator[AuditRecord]:
    """Yield the records of a file and of its predecessor. Skip damaged lines. Raises OSError."""
    for path in (directory / name, directory / f"{name}.1"):
        try:
            lines = path.read_bytes().splitlines()
        except FileNotFoundError:
            continue
        for line in reversed(lines):
            with suppress(ValueError, RecursionError):
                yield from_json(AuditRecord, json.loads(line))
