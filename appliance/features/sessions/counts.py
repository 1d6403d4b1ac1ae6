"""Limit and add up the module's counts. A report has the same small size with ten roles as with ten thousand."""

from collections import Counter
from collections.abc import Collection, Iterable, Mapping

from appliance.ha.model.pooling.pooled_clients import ClientCount
from appliance.postgres.client.session_clients import Group

MOST_GROUPS = 20


def by_group(counts: Iterable[ClientCount]) -> Counter[Group]:
    groups = Counter[Group]()
    for each in counts:
        groups[each.role, each.database, each.reason] += each.count
    return groups


def bounded(groups: Mapping[Group, int], keep: Collection[Group] = ()) -> tuple[ClientCount, ...]:
    """Name the groups of `keep` and then the largest ones, and add up the others by reason. The largest is first."""
    candidates = [group for group in groups if group[0] or group[1]]
    candidates.sort(key=lambda group: (group not in keep, -groups[group], group))
    named = set(candidates[:MOST_GROUPS])
    sums = Counter[Group]()
    for group, count in groups.items():
        sums[group if group in named else ("", "", group[2])] += count
    return tuple(ClientCount(*group, sums[group]) for group in sorted(sums, key=lambda group: (-sums[group], group)))
