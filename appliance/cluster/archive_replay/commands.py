"""The log commands of the replay of the archive."""

from typing import ClassVar

from appliance.cluster.archive_replay.values import SINCE_FORMAT, ArchiveEnd
from appliance.cluster.values import Position
from appliance.frozen import frozen


@frozen
class BeginReplay:
    """Replace the open election by one in which no member is appointed, and `member` may read the archive."""

    since_format: ClassVar[int] = SINCE_FORMAT
    election: int
    member: str
    start: Position
    at: str = ""


@frozen
class NoteArchiveEnd:
    """Record what the member has found in the archives. It then replays that."""

    since_format: ClassVar[int] = SINCE_FORMAT
    election: int
    found: ArchiveEnd


@frozen
class EndReplay:
    """Open the next election, so that only votes from after the replay count."""

    since_format: ClassVar[int] = SINCE_FORMAT
    election: int
    result: str
    interrupted: bool = False
    """the member replays again before it is appointed"""
    at: str = ""


ReplayCommand = BeginReplay | NoteArchiveEnd | EndReplay
