"""Describe the zones, and the data directories that a zone failover has left, for display."""

from appliance.frozen import frozen
from appliance.status.cluster import ClusterView
from appliance.status.findings import Verdict

_OUTCOMES: dict[str, tuple[Verdict, str]] = {
    "lossless": ("healthy", "no data loss"),
    "lossy": ("degraded", "data loss"),
    "manual": ("degraded", "needs an operator"),
    "no_quorum": ("critical", "no quorum"),
    "unknown": ("stale", "unknown"),
}


@frozen
class ZoneShown:
    name: str
    members: str
    state: str
    tone: Verdict
    outcome: str
    """what the loss of the zone would mean now"""
    detail: str


@frozen
class ZonesShown:
    zones: tuple[ZoneShown, ...]
    kept: tuple[tuple[str, ...], ...]
    """the table of kept data directories with its header; empty without any"""


def zones_shown(view: ClusterView) -> ZonesShown | None:
    """Return None for a cluster without zones. Kept directories are shown even after the tags were removed."""
    zones = tuple(
        ZoneShown(
            zone.name,
            ", ".join(zone.members) or "-",
            "out of service" if zone.out else "has the primary" if zone.primary else "in service",
            *_OUTCOMES[zone.if_lost],
            zone.detail,
        )
        for zone in view.zones
    )
    return ZonesShown(zones, _kept(view)) if zones or view.lost or view.peer_lost else None


def _kept(view: ClusterView) -> tuple[tuple[str, ...], ...]:
    named = [(k.member, k) for k in view.lost]
    named += [(f"{k.member} in site {k.site}", k) for k in view.peer_lost]
    rows = [
        (name, k.path or "set aside when the member returns", str(k.timeline), k.from_lsn, k.to_lsn or "?")
        for name, k in named
    ]
    return (("Member", "Kept directory", "Timeline", "WAL from", "WAL to"), *rows) if rows else ()
