"""Compare one backup and some WAL with their checksums. Before 2.55, `pgbackrest verify` can only read everything."""

import hashlib
import json
import struct
from collections import defaultdict
from collections.abc import Iterable, Iterator
from functools import partial

from appliance.features.backup.compression import decompressed
from appliance.features.backup.errors import BAD_CONTENT
from appliance.features.backup.jobs.archive_index import parallel_map
from appliance.features.backup.repository import OnProgress, Repository, Stanza
from appliance.postgres.util.errors import PostgresError

PART = struct.Struct("QQ20s")
"""The offset, size and SHA-1 of a database file within a stored file."""
_sha1 = partial(hashlib.sha1, usedforsecurity=False)


def backup_fault(repository: Repository, label: str, on_progress: OnProgress) -> str:
    """Describe a fault in the files that this backup has added. Raises PostgresError if they cannot be read."""
    try:
        parts = stored_parts(repository.manifest(label))
    except (PostgresError, ValueError, KeyError) as error:
        if isinstance(error, PostgresError) and not BAD_CONTENT.search(str(error)):
            raise
        return "its manifest cannot be read"
    sizes, done_bytes = repository.stored_sizes(label), 0
    total_bytes = sum(sizes.get(name, 0) for name in parts)

    def is_sound(name: str) -> bool:
        return name in sizes and matches(repository.stored(label, name), parts[name])

    for name, sound in zip(parts, parallel_map(is_sound, parts, repository.processes), strict=True):
        if not sound:
            return f"its file {name} is missing or corrupt"
        on_progress(done_bytes := done_bytes + sizes[name], total_bytes)
    return ""


def stored_parts(manifest: Iterable[tuple[str, str, str]]) -> dict[str, bytearray]:
    """Return the packed parts of each stored file. Raise ValueError if the manifest fails its own checksum."""
    parts, digest, last, suffix, expected = defaultdict[str, bytearray](bytearray), _sha1(), "", "", ""
    for section, key, value in manifest:
        if (section, key) == ("backrest", "backrest-checksum"):
            expected = json.loads(value)
            continue
        # The checksum is that of the same entries as one JSON document.
        lead = "," if section == last else ("}," if last else "{") + f'"{section}":{{'
        digest.update(f"{lead}{json.dumps(key, ensure_ascii=False)}:{value}".encode(errors="surrogateescape"))
        last = section
        if (section, key) == ("backup:option", "option-compress-type"):
            suffix = f".{json.loads(value)}".removesuffix(".none")
        elif section == "target:file" and "reference" not in (file := json.loads(value)) and file["size"]:
            name = f"bundle/{file['bni']}" if "bni" in file else key + (".pgbi" if "bim" in file else suffix)
            checksum = bytes.fromhex(file.get("rck") or file["checksum"])
            parts[name] += PART.pack(file.get("bno", 0), file.get("repo-size", file["size"]), checksum)
    digest.update(b"}}")
    if digest.hexdigest() != expected:
        raise ValueError("the manifest has the wrong checksum")
    return parts


def matches(chunks: Iterator[bytes], parts: bytes | bytearray) -> bool:
    chunk, chunk_start = b"", 0
    for start, count, checksum in sorted(PART.iter_unpack(parts)):
        digest = _sha1()
        while chunk_start + len(chunk) < start + count:
            digest.update(chunk[max(0, start - chunk_start) :])
            chunk_start, chunk = chunk_start + len(chunk), next(chunks, b"")
            if not chunk:
                return False
        digest.update(chunk[max(0, start - chunk_start) : start + count - chunk_start])
        if digest.digest() != checksum:
            return False
    return True


def is_sound_segment(repository: Repository, stanza: Stanza, name: str) -> bool:
    file, stored = repository.stored_segment(stanza, name)
    checksum, dot, suffix = file.partition("-")[2].partition(".")
    return _sha1(decompressed(stored, dot + suffix, stanza.segment_bytes)).hexdigest() == checksum
