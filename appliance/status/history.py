"""What each change of primary has lost. "Nothing" needs a proof; without one the loss is unknown (decision 0076)."""

from collections.abc import Iterator, Sequence
from dataclasses import fields
from typing import Literal

from appliance.cluster import old_texts
from appliance.cluster.records import Change, HistoryEntry
from appliance.frozen import frozen
from appliance.ha.model.linked.kept import Kept, KeptDirectory
from appliance.status.current import CurrentStatus
from appliance.status.kept import kept_by_peer, kept_here

LossCause = Literal["", "accepted", "promotion", "recovery", "killed", "unconfirmed", "other_site"]


@frozen
class LossView:
    extent: Literal["none", "known", "unknown"]
    cause: LossCause = ""
    bytes: int | None = None
    """with `known`: at least this much WAL is lost"""


NO_LOSS = LossView("none")


@frozen
class ChangeView(HistoryEntry):
    loss: LossView = NO_LOSS
    """whether acknowledged commits are lost; `lost` is set only if that was accepted beforehand"""


def history_view(status: CurrentStatus) -> tuple[ChangeView, ...]:
    kept = (*kept_here(status).directories, *(kept_by_peer(status) or Kept()).directories)
    return tuple(changes(status.state.history, kept, is_standby=status.state.standby is not None))


def changes(
    history: Sequence[HistoryEntry], kept: Sequence[KeptDirectory] = (), *, is_standby: bool = False
) -> Iterator[ChangeView]:
    """Add the loss to each entry, oldest first."""
    recovery = history[0].recovery if history else 0
    for number, entry in enumerate(history, 1):
        was_standby = _is_promotion(history[number]) if number < len(history) else is_standby
        cause = _cause(entry, recovered=entry.recovery > recovery, was_standby=was_standby)
        recovery = max(recovery, entry.recovery)  # only elections record it
        lost_bytes = _lost_bytes(entry, kept)
        loss = LossView("known" if lost_bytes else "unknown", cause, lost_bytes or None) if cause else NO_LOSS
        yield ChangeView(**{field.name: getattr(entry, field.name) for field in fields(entry)}, loss=loss)


def _is_promotion(entry: HistoryEntry) -> bool:
    """Return whether the entry made a standby cluster or a standby site writable."""
    return entry.change in {Change.FAILOVER, Change.SWITCHOVER} and not entry.previous


def _cause(entry: HistoryEntry, *, recovered: bool, was_standby: bool) -> LossCause:
    """Return why acknowledged commits may be lost, or an empty string if none is."""
    if entry.lost is not None:
        return "accepted"
    if entry.change is Change.ROLLBACK and was_standby:
        return "other_site"  # only the primary site knows whether it had accepted writes
    if entry.change in {Change.BOOTSTRAP, Change.UPGRADE, Change.ROLLBACK}:
        return ""
    if _is_promotion(entry):
        # A site switchover waits for the other site's shutdown checkpoint.
        return "" if entry.change is Change.SWITCHOVER else "promotion"
    return "recovery" if recovered else _election_cause(entry)


def _election_cause(entry: HistoryEntry) -> LossCause:
    facts = entry.facts or old_texts.election_facts(entry)
    if entry.start is not None and facts.is_complete_at(entry.start):
        return ""
    if facts.stop.killed:
        return "killed"
    return "" if facts.synchronous or entry.primary == entry.previous else "unconfirmed"


def _lost_bytes(entry: HistoryEntry, kept: Sequence[KeptDirectory]) -> int:
    """Return the most WAL that is known to have existed beyond the new primary's."""
    facts = entry.facts or old_texts.election_facts(entry)
    known = [facts.gap_bytes if entry.lost is None else entry.lost.bytes or 0]
    for directory in kept:
        # The vote may end inside a record. The timeline then forks before it, at `entry.lsn`.
        same_timeline = entry.start is not None and entry.start.timeline == directory.fork.timeline
        forks_here = directory.fork == entry.start or (same_timeline and directory.fork.lsn == entry.lsn)
        if forks_here and directory.end is not None:
            known.append(directory.end.lsn - directory.fork.lsn)
    return max([0, *known])
