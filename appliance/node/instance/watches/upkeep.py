"""Remember what only shows over time: repeated crashes of the primary, and slots that stay idle with an xmin."""

from appliance.cluster import old_texts
from appliance.cluster.causes import StopCause
from appliance.cluster.records import HistoryEntry
from appliance.cluster.state import ClusterState
from appliance.ha.model.predicates import CRASH_LOOP
from appliance.postgres.client.status_query import ServerStatus as Answer

CRASH_WINDOW_S = 60.0
PRIMARY_IDLE_S = 600.0
"""A standby that returns sooner still has its queries protected from vacuum."""
STANDBY_IDLE_S = 2.0
_CLEAR_AGAIN_S = 10.0


class CrashWatch:
    """Counts on this node's clock. Used by the control loop only."""

    def __init__(self) -> None:
        self._epoch: int | None = None
        self._ran = False
        self._crashes_s: list[float] = []

    def count(self, state: ClusterState, now_s: float, *, primary_runs: bool, stopping: bool) -> int:
        """Return the number of crashes within the window. `primary_runs`: this node's PostgreSQL, as the primary."""
        self._crashes_s = [at_s for at_s in self._crashes_s if now_s - at_s < CRASH_WINDOW_S]
        last = state.history[-1] if state.history else None
        if last is not None and self._epoch is not None and last.epoch != self._epoch and _follows_crash(last):
            self._crashes_s.append(now_s)
        elif self._ran and not primary_runs and len(self._crashes_s) >= CRASH_LOOP:
            self._crashes_s.append(now_s)  # a restart in place leaves no history entry
        self._epoch, self._ran = last.epoch if last is not None else None, primary_runs and not stopping
        return len(self._crashes_s)


def _follows_crash(entry: HistoryEntry) -> bool:
    facts = entry.facts or old_texts.election_facts(entry)
    return facts.stop.cause is StopCause.CRASH


class XminWatch:
    """Used by the control loop only."""

    def __init__(self) -> None:
        self._due_s: dict[tuple[str, bool], float] = {}

    def due(self, answer: Answer | None, now_s: float) -> frozenset[str]:
        """Return the idle slots whose xmin is due to be cleared."""
        if answer is None:
            return frozenset()
        pinned = ((s.name, answer.in_recovery) for s in answer.slots if s.physical and not s.active and s.has_xmin)
        idle_s = STANDBY_IDLE_S if answer.in_recovery else PRIMARY_IDLE_S
        self._due_s = {key: self._due_s.get(key, now_s + idle_s) for key in pinned}
        due = [key for key, due_s in self._due_s.items() if now_s >= due_s]
        self._due_s |= dict.fromkeys(due, now_s + _CLEAR_AGAIN_S)
        return frozenset(name for name, _ in due)
