"""A consistent point of all Citus groups (R27), and its record in the coordinator's WAL.

The record is one restore point for each group, because only a superuser can write those. It is archived, copied to
the second repository and expired with the WAL.
"""

import re
from collections.abc import Iterable, Iterator

from appliance.cluster.backup.values import Target
from appliance.frozen import frozen

ARCHIVE_LIMIT_S = 40.0
"""A point is recorded within this time, or not at all."""
_ENTRY = re.compile(r"citus-([0-9]{1,13}) ([0-9]{1,2}) ([0-9]{1,10}) ([0-9A-F]{1,8}) ([0-9A-F]{1,16})")


@frozen
class GroupPosition:
    group: int
    timeline: int
    lsn: int
    """the end of the group's restore point"""


@frozen
class ConsistentPoint:
    unix_ms: int
    groups: tuple[GroupPosition, ...] = ()

    @property
    def name(self) -> str:
        """Of the restore point in each group."""
        return f"citus-{self.unix_ms}"

    def target(self, group: int) -> Target:
        at = next(each for each in self.groups if each.group == group)
        return Target("lsn", lsn=at.lsn, name=self.name, timeline=at.timeline)

    def entries(self) -> list[str]:
        return [f"{self.name} {len(self.groups)} {each.group} {each.timeline:X} {each.lsn:X}" for each in self.groups]


def recorded_points(names: Iterable[str]) -> Iterator[ConsistentPoint]:
    """Yield each point as soon as the names of restore points have completed it."""
    found: dict[str, dict[int, GroupPosition]] = {}
    for entry in filter(None, map(_ENTRY.fullmatch, names)):
        groups = found.setdefault(entry[1], {})
        groups[int(entry[3])] = GroupPosition(int(entry[3]), int(entry[4], 16), int(entry[5], 16))
        if len(groups) == int(entry[2]):
            yield ConsistentPoint(int(entry[1]), tuple(groups[number] for number in sorted(groups)))
