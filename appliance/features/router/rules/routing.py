"""Choose a router's targets from the members' views. No safety rule depends on the choice."""

import zlib
from collections.abc import Mapping, Sequence

from appliance.features.router.messages import HEARTBEAT_S, SILENCE_S, Place, View
from appliance.frozen import frozen

FRESH_S = 2.5 * HEARTBEAT_S
REMEMBERED_S = 30.0
"""For this long, a member's last view outranks those of earlier epochs. An outdated member notices much sooner."""
WRITES, READS, SESSIONS = ENDPOINTS = ("writes", "reads", "sessions")
"""in the order of their ports"""
_SHARES: Mapping[str, float] = {WRITES: 0.5, READS: 0.25, SESSIONS: 0.25}


@frozen
class Heard:
    cluster: str
    member: str
    place: Place
    view: View
    age_s: float
    host_answers: bool = False
    """its PostgreSQL answers, or its kernel closes connections, as it would those to a stopped PostgreSQL"""

    @property
    def current(self) -> bool:
        return self.view.current and self.age_s <= FRESH_S


def primary_site(heard: Sequence[Heard], home: str) -> str:
    """Return the owner of the highest site term. A cluster that is no longer linked has none."""
    recent = [each for each in heard if each.age_s < REMEMBERED_S and each.view.current and each.view.term]
    best = max(recent, key=lambda each: (each.view.term, each.view.site == home), default=None)
    return home if best is None else best.view.site


def best_informed(heard: Sequence[Heard], home: str) -> Heard | None:
    """Return the member whose view of the primary counts: the elected one, or else another in the newest epoch."""
    own = [each for each in heard if each.cluster == home and each.age_s < REMEMBERED_S]
    newest = max((each.view.order for each in own), default=())
    current = (each for each in own if each.current and each.view.order == newest)
    return max(current, key=lambda each: (each.view.elected, each.view.primary != "", each.member), default=None)


def password_source(heard: Sequence[Heard], best: Heard, max_lag_s: float) -> Heard | None:
    """Return the member whose passwords may replace the known ones. A delayed standby would bring old ones back."""
    own = [
        each for each in heard if each.current and (each.cluster, each.view.order) == (best.cluster, best.view.order)
    ]
    leading = [each for each in own if each.view.elected or each.view.primary == each.place.postgres != ""]
    recent = [each for each in own if each.view.stale_s is not None and each.view.stale_s <= max_lag_s]
    return min(leading or recent, key=lambda each: (not each.view.elected, each.view.stale_s or 0), default=None)


def reader(heard: Sequence[Heard], home: str, present: str, max_lag_s: float, zone: str, instance: str) -> str:
    """Return the address of the standby for reads, or an empty string. One that fell behind returns at half the limit.

    With several hosts, PgBouncer would send a cancel to any of them. So each router takes one, and they spread.
    """
    fit = [
        each.place
        for each in heard
        if each.cluster == home
        and each.age_s <= FRESH_S
        and each.view.stale_s is not None
        and each.view.stale_s <= max_lag_s / (1 if each.place.postgres == present else 2)
    ]
    addresses = (place.postgres for place in [place for place in fit if zone and place.zone == zone] or fit)
    return min(addresses, key=lambda address: zlib.crc32(f"{instance}{address}".encode()) % 251, default="")


def unfit_for_reads(heard: Sequence[Heard], home: str, primary: str, max_lag_s: float) -> frozenset[str]:
    """Return the addresses of the standbys on which even a pinned client may not stay."""
    return frozenset(
        each.place.postgres
        for each in heard
        if each.age_s <= FRESH_S and each.place.postgres not in {"", primary}
        if each.cluster != home or each.view.stale_s is None or each.view.stale_s > max_lag_s
    )


def lost(heard: Sequence[Heard]) -> frozenset[str]:
    """Return the addresses whose queries will get no answer. A router that hears no member concludes nothing."""
    current = [each for each in heard if each.current]
    unreachable = {(each.cluster, name) for each in current for name in each.view.unreachable}
    return frozenset(
        each.place.postgres
        for each in heard
        if current and each.place.postgres and not each.host_answers
        if each.age_s > (SILENCE_S if (each.cluster, each.member) in unreachable else REMEMBERED_S)
    ) | {each.place.postgres for each in current if each.view.hung}


def fixed_part(endpoint: str, share: int, *, on_standby: bool) -> int:
    """Divide the equal share of a member that gives no grants. On a standby, the reads are alone."""
    return share if on_standby else int(share * _SHARES[endpoint])
