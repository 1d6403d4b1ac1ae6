"""Let a command that root has started act as the node's user."""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path


@contextmanager
def as_owner_of(directory: Path) -> Iterator[None]:
    """As root, act as the directory's owner, who must own new files, and whom PgBouncer's console admits."""
    if os.geteuid() != 0:
        yield
        return
    owner, group = os.geteuid(), os.getegid()
    found = directory.stat()
    os.setegid(found.st_gid)
    os.seteuid(found.st_uid)
    try:
        yield
    finally:
        os.seteuid(owner)
        os.setegid(group)
