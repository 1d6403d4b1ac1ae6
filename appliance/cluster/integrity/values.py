"""Known damage, and the results of `verify`."""

from collections.abc import Mapping
from dataclasses import field

from appliance.cluster.backup.values import Attempt
from appliance.frozen import frozen

SINCE_FORMAT = 4
"""Members of release 0.3.0 compute other digests, and may choose a wrong source."""
DIFFERS, UNCONFIRMED = "differs", "unconfirmed"
"""The kinds of a page whose right version is unknown. The members that agree with the leader have UNCONFIRMED."""
DISPUTED = frozenset({DIFFERS, UNCONFIRMED})
OUTDATED = frozenset({"stale", "surplus"})
"""The kinds of a valid page that a majority overrules."""
NAME_A_SOURCE = "compare the rows on the members, and run `appliance repair --source MEMBER`"
NEWEST_BUT_CONTESTED = 1
FILES_KEPT, RUNS_KEPT = 50, 25
FILE_ITSELF = -1
"""A block number that stands for the existence of a relation's first file."""
_EPISODES, _EPISODES_WITHIN_S = 3, 30 * 86400.0


@frozen
class Run:
    first: int
    count: int

    @property
    def blocks(self) -> range:
        return range(self.first, self.first + self.count)


@frozen
class Baseline:
    """When the damage was last seen."""

    epoch: int = 0
    horizon_lsn: int = 0
    next_xid: int = 0
    sound_lsn: int = 0
    """the lowest LSN of other members' newer versions; 0 or NEWEST_BUT_CONTESTED if this one had the newest"""


@frozen
class DamagedFile:
    path: str
    """of a relation fork's first segment, within the data directory"""
    runs: tuple[Run, ...]
    """Beyond RUNS_KEPT, the nearest ones are joined, and then include sound blocks."""
    pages: int
    kinds: tuple[str, ...]
    """invalid, zeroed, missing, stale, surplus, or those in DISPUTED"""
    database: str = ""
    relation: str = ""
    replicated: bool = True
    """false for a map, an unlogged relation, and a file without a relation"""
    baseline: Baseline = Baseline()

    @property
    def disputed(self) -> bool:
        return not DISPUTED.isdisjoint(self.kinds)

    @property
    def proven(self) -> bool:
        """Some of these pages are known to be wrong."""
        return not self.disputed or not DISPUTED.issuperset(self.kinds)

    def has(self, path: str, block: int) -> bool:
        return path == self.path and any(block in run.blocks for run in self.runs)


@frozen
class MemberDamage:
    incarnation: str
    files: tuple[DamagedFile, ...] = ()
    more: bool = False
    """the last scan found more damage than is listed"""
    episodes_s: tuple[float, ...] = ()
    """when this data directory was found damaged after it had been sound"""

    @property
    def proven(self) -> bool:
        return any(file.proven for file in self.files) or (self.more and not self.files)

    def repeats(self, now_s: float) -> bool:
        return sum(now_s - each < _EPISODES_WITHIN_S for each in self.episodes_s) >= _EPISODES


@frozen
class Scope:
    """The arguments of `verify` and `repair`."""

    members: tuple[str, ...] = ()
    """empty: all"""
    rate_bytes: int | None = None
    """per second; None: the configured limit; 0: no limit"""
    amcheck: bool = False
    accept_loss: bool = False
    """forget `Integrity.spread`"""


@frozen
class Integrity:
    scope: Scope = Scope()
    members: Mapping[str, MemberDamage] = field(default_factory=dict)
    occasions: tuple[str, ...] = ()
    """the latest reasons for an automatic operation; each is used once"""
    last_verify: Attempt | None = None
    """`ok`: it read everything that it was asked to"""
    amcheck: str = ""
    """the corruption that the last pg_amcheck found"""
    spread: tuple[str, ...] = ()
    """the relations whose damage a primary may have passed on to all members"""

    @property
    def damaged(self) -> tuple[str, ...]:
        return tuple(name for name, each in sorted(self.members.items()) if each.files or each.more)

    @property
    def unfit(self) -> tuple[str, ...]:
        """The damaged members, without those that only have the leader's version of disputed pages."""
        return tuple(n for n in self.damaged if {file.kinds for file in self.files_of(n)} != {(UNCONFIRMED,)})

    @property
    def disputed(self) -> bool:
        return any(file.disputed for each in self.members.values() for file in each.files)

    def agree(self, member: str, other: str, path: str) -> bool:
        """Check whether two members are known to have the same version of a disputed file."""
        kinds = [file.kinds for name in (member, other) for file in self.files_of(name) if file.path == path]
        return member == other or kinds == [(UNCONFIRMED,)] * 2

    def files_of(self, member: str) -> tuple[DamagedFile, ...]:
        return self.members[member].files if member in self.members else ()
