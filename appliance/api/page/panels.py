"""The panels of the status page that features fill."""

from typing import Literal

from appliance.frozen import frozen
from appliance.status.findings import Verdict


@frozen
class BackupFact:
    title: str
    text: str
    failed: bool = False


@frozen
class BackupPeriod:
    """One entry of the timeline, in Unix time."""

    kind: Literal["window", "gap", "full", "incremental", "abandoned"]
    start_s: float
    end_s: float | None
    """null for a gap that lasts until now"""
    text: str


@frozen
class BackupsShown:
    stanza: str
    facts: tuple[BackupFact, ...]
    timeline: tuple[BackupPeriod, ...]
    """ordered by start, oldest first"""


@frozen
class GroupFact:
    tone: Verdict | None
    """null for a fact that is neither good nor bad"""
    text: str
    detail: str = ""


@frozen
class GroupShown:
    name: str
    role: str
    here: bool
    """the responding node is a member"""
    health: GroupFact
    members: tuple[str, ...]
    link: GroupFact
    rows: GroupFact
    """in pg_dist_node, or the stage of the group's removal"""
    shards: GroupFact
    prepared: GroupFact


@frozen
class RebalanceShown:
    database: str
    state: GroupFact
    done: int
    steps: int


@frozen
class CitusShown:
    databases: tuple[str, ...]
    groups: tuple[GroupShown, ...]
    rebalances: tuple[RebalanceShown, ...]
    """on the coordinator: those that are running or have failed"""


@frozen
class LeaderChange:
    index: int
    """in `ActivityPanel.values`"""
    member: str


@frozen
class ActivityPanel:
    member: str
    """the primary or the standby leader"""
    waits: tuple[str, ...]
    now: tuple[float, ...] | None
    """its number of sessions in each of `waits`; null if unknown"""
    values: tuple[tuple[float, ...] | None, ...]
    """the same for the last 15 minutes, newest last"""
    changes: tuple[LeaderChange, ...]
    blockers: tuple[str, ...]
    """the lines of the blocker trees of all members"""
    cores: int | None
    """of `member`; null if unknown"""
