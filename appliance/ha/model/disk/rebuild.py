"""The ways in which a member comes back, and the evidence for choosing one."""

from collections.abc import Mapping
from enum import StrEnum

from appliance.cluster.values import Position
from appliance.frozen import frozen


class Way(StrEnum):
    NONE = ""
    ARCHIVE = "archive"
    """the running standby fetches WAL from the backup repository"""
    BACKUP = "backup"
    BESIDE = "beside"
    BLOCKED = "blocked"
    """a copy beside the old directory is tried again although it did not fit, because that directory must stay"""
    IN_PLACE = "in_place"


@frozen
class RebuildSeen:
    """What a stopped member knows about its directory, between `Rebuild` and the job that replaces it."""

    copies: Mapping[str, int]
    """the other members with a sound copy, and the end of their WAL"""
    wal_end: Position | None
    """None: it is being read, or cannot be"""
    wal_problem: str = ""
    seconds: float = 0.0
    """since there is a source to copy from"""
