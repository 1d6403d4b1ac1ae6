"""Recognize archived WAL that another server has written under this cluster's names (R18).

A clone of the primary has its system identifier, timeline and archive_command. pgBackRest keeps the first file.
"""

import os
import tempfile
from collections.abc import Sequence
from functools import partial
from pathlib import Path

from appliance.features.backup.repository import Repository, Stanza
from appliance.postgres.util.parallel import in_order
from appliance.postgres.wal.pages import opened


def marked(repository: Repository, stanza: Stanza, names: Sequence[str]) -> set[str]:
    folders = {name[:16] for name in names}
    return {name for folder in folders for name in repository.segments(stanza, folder).foreign}.intersection(names)


def differing(repository: Repository, stanza: Stanza, files: Sequence[Path], at_once: int) -> set[str]:
    """Compare finished segments with the stored ones. One that cannot be read does not count."""
    return {file.name for file, differs in in_order(partial(_differs, repository, stanza), files, at_once) if differs}


def _differs(repository: Repository, stanza: Stanza, own_file: Path) -> bool:
    """Only the valid pages count, because members can have different bytes after a WAL switch."""
    own = _valid_pages(own_file)
    if not own or not own_file.exists():  # PostgreSQL has recycled it
        return False
    with tempfile.TemporaryDirectory(prefix="query-", dir=repository.site.directory) as place:
        stored_file = Path(place, own_file.name)
        stored_file.write_bytes(repository.segment(stanza, own_file.name))
        stored = _valid_pages(stored_file)
    shared = min(len(own), len(stored))  # a copy that is only shorter is damaged, not foreign
    return own[:shared] != stored[:shared]


def _valid_pages(file: Path) -> bytes:
    with opened(file) as segment:
        return b"" if segment is None else os.pread(segment.descriptor, segment.end_lsn() - segment.begin_lsn, 0)
