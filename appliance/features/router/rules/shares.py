"""Share max_connections by demand: a member among the routers' endpoints, and a router among its pools."""

from collections import Counter
from collections.abc import Mapping
from typing import TypeVar

from appliance.features.router.messages import Grant, Usage
from appliance.features.router.rules.routing import SESSIONS
from appliance.frozen import frozen

_Key = TypeVar("_Key", bound=tuple[str, ...])
Claim = tuple[str, str, str]
"""a router's token and instance, and one of its endpoints"""
Pool = tuple[str, str]
"""a role and a database"""
_SESSIONS_AT_MOST = 0.75
"""Sessions and pinned clients cannot be taken back, so they must leave something for the transactions."""


@frozen
class Limits:
    """The limits of one PgBouncer."""

    by_role: Mapping[str, int]
    pool_size: int
    for_pinned: int = 0
    """the least limit that leaves each role a connection beside its pinned clients"""


def floor_of(endpoint: str) -> int:
    """Return the connections that each role can always open. Migrations need two sessions."""
    return 2 if endpoint == SESSIONS else 1


def with_headroom(demand: int) -> int:
    """Round up to 1, 2, 3, 4, 6, 8, 12, 16 and so on, so that a small change of the load changes no limit."""
    step = 1 << max(0, demand.bit_length() - 2)
    return -(-demand // step) * step


def divide(total: int, wants: Mapping[_Key, int]) -> dict[_Key, int]:
    """Give equal parts, except that a part which is not wanted goes to those that want more."""
    ascending = sorted(wants.values())
    if sum(ascending) <= total:
        while ascending and ascending[-1] > total // len(ascending):
            total -= ascending.pop()
        level = total // len(ascending) if ascending else 0
        return {key: max(want, level) for key, want in wants.items()}
    while ascending[0] <= total // len(ascending):
        total -= ascending.pop(0)
    level, rest = divmod(total, len(ascending))
    parts = {key: min(want, level) for key, want in wants.items()}
    for key in sorted(key for key, want in wants.items() if want > level)[:rest]:
        parts[key] += 1
    return parts


def grants(budget: int, usage: Mapping[Claim, Usage], before: Mapping[Claim, int]) -> dict[Claim, int]:
    """Divide one server's connections. A claim grows only by what the others have confirmed to have given up."""
    share = int(budget * _SESSIONS_AT_MOST)
    pinned = _within(share, {claim: each.pinned for claim, each in usage.items()})
    # Pinned clients beyond the share compete with the transactions.
    wants = {claim: each.wanted - pinned[claim] for claim, each in usage.items()}
    sessions = {claim: want for claim, want in wants.items() if claim[2] == SESSIONS}
    wants |= _within(share - sum(pinned.values()), sessions)
    fair = {claim: pinned[claim] + part for claim, part in divide(budget - sum(pinned.values()), wants).items()}
    held = {claim: max(each.open, each.limit, before.get(claim, 0)) for claim, each in usage.items()}
    free = max(0, budget - sum(held.values()))
    granted = {}
    for claim in sorted(usage, key=lambda claim: -wants[claim]):
        granted[claim] = min(fair[claim], held[claim] + free)
        free -= max(0, granted[claim] - held[claim])
    return granted


def _within(total: int, wants: Mapping[Claim, int]) -> Mapping[Claim, int]:
    return wants if sum(wants.values()) <= total else divide(total, wants)


def messages(usage: Mapping[Claim, Usage], granted: Mapping[Claim, int]) -> dict[tuple[str, str], Grant]:
    """Return each router's Grant for one server."""
    is_scarce = any(granted[claim] < each.wanted for claim, each in usage.items())
    found: dict[tuple[str, str], Grant] = {}
    for (token, instance, endpoint), count in granted.items():
        so_far = found.get((token, instance), Grant({}))
        has_too_many = is_scarce and usage[token, instance, endpoint].open > count
        return_idle = (*so_far.return_idle, endpoint) if has_too_many else so_far.return_idle
        found[token, instance] = Grant({**so_far.connections, endpoint: count}, return_idle)
    return found


def limits(connections: int, floor: int, roles: tuple[str, ...], wants: Mapping[Pool, int]) -> Limits:
    """Divide a router's grant for one endpoint. The pool size keeps one database from taking a role's whole part."""
    in_use = {role for role, _ in wants}
    parts = divide(connections, {**wants, **{(role, ""): 0 for role in roles if role not in in_use}})
    by_role = {role: max(floor, sum(part for (own, _), part in parts.items() if own == role)) for role in roles}
    return Limits(by_role, max([floor, *parts.values()]))


def limits_with_pinned(
    connections: int, floor: int, roles: tuple[str, ...], wants: Mapping[Pool, int], pinned: Counter[Pool]
) -> Limits:
    """Divide what the pinned clients leave, and add their connections. `wants` is without them."""
    rest = limits(max(0, connections - pinned.total()), floor, roles, wants)
    if not pinned:
        return rest
    of_role = Counter[str]()
    for (role, _), count in pinned.items():
        of_role[role] += count
    return Limits(
        by_role={role: limit + of_role[role] for role, limit in rest.by_role.items()},
        pool_size=rest.pool_size + max(pinned.values()),
        for_pinned=floor + max(of_role.values()),
    )
