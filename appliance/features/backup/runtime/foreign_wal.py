"""Recognize archived WAL that another server has written under this cluster's names (R18).

A clone of the primary has its system identifier, timeline and archive_command. pgBackRest keeps the first file.
"""

import tempfile
from pathlib import Path

from appliance.features.backup.repository import Repository
from appliance.postgres.wal.pages import opened


def is_foreign(repository: Repository, name: str) -> bool:
    stanza = repository.describe()
    return stanza is not None and name in repository.segments(stanza, name[:16]).foreign


def differs(repository: Repository, own_file: Path) -> bool:
    """Compare a finished segment with the stored one. Return False if either cannot be read.

    Only the valid pages count, because members can have different bytes after a WAL switch.
    """
    if is_foreign(repository, own_file.name):
        return True
    if (stanza := repository.describe()) is None:
        return False
    with tempfile.TemporaryDirectory(prefix="query-", dir=repository.site.directory) as place:
        stored_file = Path(place, own_file.name)
        stored_file.write_bytes(repository.segment(stanza, own_file.name))
        own, stored = _valid_pages(own_file), _valid_pages(stored_file)
    is_recycled = not own_file.exists()
    shared = min(len(own), len(stored))  # a copy that is only shorter is damaged, not foreign
    return not is_recycled and own[:shared] != stored[:shared]


def _valid_pages(file: Path) -> bytes:
    with opened(file) as segment:
        return b"" if segment is None else file.read_bytes()[: segment.end_lsn() - segment.begin_lsn]
