"""What the leader asks the members. The answer is a `PageAnswer`, unless the question says otherwise."""

from collections.abc import Mapping
from dataclasses import field
from typing import Literal

from appliance.features.integrity.pages import Page
from appliance.frozen import frozen

Blocks = Mapping[str, tuple[int, ...]]
"""By the path of a fork."""


@frozen
class AskPosition:
    checkpoint: bool = False
    of_copy: bool = False
    """ask the open copy of a backup on that host instead, here and below"""

    @property
    def ping(self) -> "AskPosition":
        """Asked during a long checkpoint. It gets no answer either if the member's thread hangs on a disk."""
        return AskPosition(of_copy=self.of_copy)


@frozen
class RunPageJob:
    """Start a job unless it is the last one, and return its state."""

    attempt: str
    kind: Literal["scan", "compare", "amcheck"]
    rate_bytes: int = 0
    horizons: Mapping[str, int] = field(default_factory=dict)
    """by the members whose keys were fetched; 0 for one that is not compared"""
    end_lsn: int = 0
    """of the WAL, after the scans"""


@frozen
class AskPageKeys:
    """The answer is a piece of the last scan's file."""

    offset: int


@frozen
class InspectPages:
    blocks: Blocks
    of_copy: bool = False


@frozen
class AskRelations:
    paths: tuple[str, ...]
    table: str = ""
    """an earlier `Relation.name`; describe that table if no relation has the path now"""


@frozen
class AskPages:
    """The answer is their content."""

    path: str
    blocks: tuple[int, ...]
    of_copy: bool = False


@frozen
class StagePages:
    attempt: str
    source: str
    """empty to stage unused pages"""
    pages: AskPages


@frozen
class SealPages:
    attempt: str
    timeline: int
    horizon_lsn: int


@frozen
class ForgetDamage:
    """The member was found sound, so it forgets the errors that PostgreSQL has reported about pages."""


@frozen
class Position:
    lsn: int
    """flushed on a primary, replayed on a standby"""
    horizon_lsn: int
    timeline: int
    next_xid: int
    """this and `timeline`: at the horizon"""
    checksums: bool
    full_page_writes: bool
    in_recovery: bool
    suspects: Blocks = field(default_factory=dict, hash=False)
    """the pages that PostgreSQL's log has named"""


@frozen
class Relation:
    database: str = ""
    name: str = ""
    compared: bool = False
    """it is logged and valid, so that all members have the same pages"""
    pages: int = 0
    """pg_class.relpages"""
    shrinks: bool = False
    """it is a table that may have been vacuumed"""

    def may_end_before(self, block: int) -> bool:
        return self.shrinks and block >= self.pages


@frozen
class PageAnswer:
    problem: str = ""
    text: str = ""
    position: Position | None = None
    pages: tuple[Page, ...] = ()
    relations: Mapping[str, Relation] = field(default_factory=dict)
    """without those whose catalog cannot be read"""
    running: bool = False
    done_bytes: int = 0
    total_bytes: int = 0
    keys_bytes: int = 0
    keys_sha256: str = ""


Question = (
    AskPosition
    | RunPageJob
    | AskPageKeys
    | InspectPages
    | AskRelations
    | AskPages
    | StagePages
    | SealPages
    | ForgetDamage
)
