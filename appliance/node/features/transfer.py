"""Send a file between members over the Raft port."""

import hashlib
from collections.abc import Callable
from pathlib import Path

from appliance.node.runtime.cluster_access import Unanswered

_PIECE_BYTES = 512 << 10
"""One piece is in flight at a time, so that Raft's own messages are not delayed."""
PIECE_LIMIT_S = 10.0


def read_piece(file: Path, offset: int) -> bytes:
    try:
        with file.open("rb") as source:
            source.seek(offset)
            return source.read(_PIECE_BYTES)
    except OSError:
        return b""


def receive(piece_at: Callable[[int], bytes | Unanswered], file: Path, size_bytes: int, sha256: str) -> str:
    """Write the file. Return why it is not intact, or an empty string."""
    received = hashlib.sha256()
    with file.open("wb") as output:
        while output.tell() < size_bytes and (piece := piece_at(output.tell())):
            if isinstance(piece, Unanswered):
                return piece.reason or "no response"
            output.write(piece)
            received.update(piece)
    return "" if received.hexdigest() == sha256 else "its copy is missing or damaged"
