"""The slot service's long statements: creating, copying and advancing slots. Each batch is a job with a session."""

from collections.abc import Callable, Sequence
from functools import partial

from appliance.features.slots.runtime import sql
from appliance.frozen import frozen
from appliance.node.features.service import IsCurrent, Job, Runtime
from appliance.node.runtime.clock import boottime_s
from appliance.postgres.client.monitor import Monitor
from appliance.postgres.log.errors import plain
from appliance.postgres.util.errors import PostgresError

ROUND = "round"
"""The job that collects the results."""
ADVANCE = "advance"
"""The other kinds of batch are not delayed by it, and are not slowed down to a share of the time."""
_AT_ONCE = 2
_PAUSE_S = 1.0
_SHARE = 0.1
"""An advance decodes again from restart_lsn, so it may take no more than this share of the time."""
_ERROR_CHARACTERS = 200


@frozen
class Work:
    subject: str
    """the key of its result"""
    run: Callable[[sql.Session], None]
    slot: str = ""
    """the slot that it creates"""


def described(error: Exception) -> str:
    lines = [line.removeprefix("ERROR:").strip() for line in error.lines] if isinstance(error, PostgresError) else []
    return (plain(lines) or str(error))[:_ERROR_CHARACTERS]


class Workers:
    """Used by the service's rounds only. A batch is identified by its kind and its database."""

    def __init__(self, monitor: Monitor, runtime: Runtime) -> None:
        self._monitor = monitor
        self._runtime = runtime
        self._running: dict[tuple[str, str], _Batch] = {}
        self._due_s: dict[tuple[str, str], float] = {}
        self._took_s: dict[tuple[str, str], float] = {}

    @property
    def busy(self) -> bool:
        return bool(self._running)

    def creating(self) -> frozenset[str]:
        return frozenset(work.slot for batch in self._running.values() for work in batch.works)

    def collect(self) -> dict[str, str]:
        """Return the results of the batches that have ended, by subject: an error, or an empty text."""
        found: dict[str, str] = {}
        for key, batch in tuple(self._running.items()):
            if batch.ended_s is not None:
                del self._running[key]
                found |= {} if batch.cancelled else batch.results
                before_s, self._took_s[key] = self._took_s.get(key, 0.0), batch.ended_s - batch.began_s
                took_s = min(before_s, self._took_s[key])  # one stall or backlog says nothing about the next batch
                pause_s = max(_PAUSE_S, took_s / _SHARE - took_s) if key[0] == ADVANCE else 0.0
                self._due_s[key] = batch.ended_s + max(pause_s, _PAUSE_S * any(batch.results.values()))
        return found

    def start(self, kind: str, batches: dict[str, list[Work]]) -> None:
        """Start the batches that are due, by database. The one that has waited longest comes first."""
        for database in sorted(batches, key=lambda database: self._due_s.get((kind, database), 0.0)):
            key = (kind, database)
            free = key not in self._running and sum(other == kind for other, _ in self._running) < _AT_ONCE
            if free and boottime_s() >= self._due_s.get(key, 0.0):
                self._running[key] = _Batch(self._monitor, key, batches[database], self._runtime)

    def cancel(self) -> None:
        for batch in self._running.values():
            batch.cancelled = True
        sql.end_workers(self._monitor)


class _Batch:
    def __init__(self, monitor: Monitor, key: tuple[str, str], works: Sequence[Work], runtime: Runtime) -> None:
        self.works = works
        self.results: dict[str, str] = {}
        self.cancelled = False
        self.began_s = boottime_s()
        self.ended_s: float | None = None
        run = partial(self._run, monitor, key[1], runtime)
        runtime.run_once(Job(" in ".join(key), run, 2 * sql.WORK_LIMIT_S * len(works)))

    def _run(self, monitor: Monitor, database: str, runtime: Runtime, _: IsCurrent) -> None:
        left = list(self.works)
        try:
            while left and not self.cancelled:
                self._run_in_session(monitor, database, left)
        finally:
            self.results |= {work.subject: "internal error" for work in left if not self.cancelled}
            self.ended_s = boottime_s()
            runtime.run_soon(ROUND)

    def _run_in_session(self, monitor: Monitor, database: str, left: list[Work]) -> None:
        """Work until the first error. The next session then has no temporary slot left from it."""
        try:
            with sql.session(monitor, database) as session:
                while left and not self.cancelled:
                    left[0].run(session)
                    self.results[left.pop(0).subject] = ""
        except (PostgresError, OSError) as error:
            self.results[left.pop(0).subject] = described(error)
