"""Choose the backups that expire, and describe what is lost with them. No I/O."""

from collections.abc import Iterator, Mapping, Sequence

from appliance.cluster.backup.values import Backup
from appliance.features.backup.windows import ROUNDING_S, Assessed
from appliance.frozen import frozen
from appliance.words import utc


class ExpiryError(ValueError):
    """The backup must not be removed. The message names the cause."""


@frozen
class Retention:
    catalog: Assessed
    chains: Mapping[str, Sequence[str]]
    """by label: the labels of the backups that it builds on, from the full backup to itself"""
    drills: Mapping[str, bool]
    """by label: whether its last drill passed"""
    pinned: frozenset[str] = frozenset()

    @property
    def in_doubt(self) -> bool:
        """Whether the newest backup that was drilled has failed. Later ones may have the same fault."""
        return bool(self.drills) and not self.drills[max(self.drills)]

    def outdated(self, cutoff_s: float) -> list[Backup]:
        """Return the backups that no restore to `cutoff_s` or later needs. Sets expire, except for their pins."""
        if self.in_doubt:
            passed = (b.finished_s for b in self.catalog.restorable if self.drills.get(b.label))
            cutoff_s = min(cutoff_s, max(passed, default=0.0))
        before = [b for b in self.catalog.restorable if b.finished_s <= cutoff_s]
        if not before:
            return []
        needed = self.chains[before[-1].label][0]
        newest = max(self.chains[b.label][0] for b in self.catalog.backups if b.finished_s <= cutoff_s)
        held = {label for pinned in self.pinned for label in self.chains[pinned]}
        return [b for b in self.catalog.backups if needed != self.chains[b.label][0] < newest and b.label not in held]

    def named(self, label: str) -> list[Backup]:
        """Return this backup and those that build on it. Raises ExpiryError."""
        removed = [b for b in self.catalog.backups if label in self.chains[b.label]]
        if not removed:
            raise ExpiryError(f"backup {label!r} does not exist; see `appliance backup list`")
        if pinned := self.pinned.intersection(b.label for b in removed):
            raise ExpiryError(f"backup {min(pinned)} is pinned; run `appliance backup unpin {min(pinned)}` first")
        fix = "take a sound one with `appliance backup now --full` first"
        if len(removed) == len(self.catalog.backups):
            raise ExpiryError(f"{label} is the only full backup; {fix}")
        left = [b for b in self.catalog.restorable if b not in removed]
        if self.catalog.windows and not any(b.stop_lsn >= self.catalog.windows[-1].start_lsn for b in left):
            raise ExpiryError(f"without {label}, no sound backup could restore the newest commits; {fix}")
        return removed

    def losses(self, removed: Sequence[Backup]) -> Iterator[str]:
        """Name what can no longer be restored without these backups and the WAL before the remaining ones."""
        left = [b for b in self.catalog.restorable if b not in removed]
        for window in self.catalog.windows:
            first = next((b for b in left if window.start_lsn <= b.stop_lsn <= window.end_lsn), None)
            if first is None or first.stop_lsn > window.start_lsn:
                yield f"{utc(window.start_s)} to {utc(first.finished_s + ROUNDING_S if first else window.end_s)}"
        damaged = {each.name for each in self.catalog.damage}
        first_s = min((b.finished_s for b in left), default=float("inf"))
        if any(b.label in damaged and b.finished_s < first_s for b in removed):
            yield "the moments that only a removed damaged backup reaches"


def successor(catalog: Assessed, removed: Sequence[Backup], cutoff_s: float) -> tuple[Backup, int] | None:
    """Return the backup that takes the place of the removed ones, and the LSN up to which it needs sound WAL.

    Damage in later WAL would stop a restore from the removed backups too, so it is no reason to keep them.
    """
    restorable = catalog.restorable
    left = [b for b in restorable if b not in removed]
    if not left:
        return None
    base = next((b for b in reversed(left) if b.finished_s <= cutoff_s), left[0])
    return base, max(b.stop_lsn for b in restorable if b == base or b in removed)
