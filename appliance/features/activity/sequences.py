"""Check the sequences of one database after another, on the primary."""

from collections import deque
from collections.abc import Collection

from appliance.features.activity import catalogs
from appliance.features.activity.rules.findings import SequenceUse
from appliance.node.features.service import IsCurrent
from appliance.node.runtime.clock import boottime_s
from appliance.postgres.client.monitor import Monitor
from appliance.postgres.util.errors import PostgresError

PAUSE_S = 5.0
_ROUND_S = 20.0
"""Rounds start at most this often, because each check costs a new backend."""
_BRIEF_S = 1.0
_WAIT_FACTOR = 100
"""Beyond a brief check, the pause is this many times as long as the work."""
_LONGEST_PAUSE_S = 600.0
_FAILING_S = 600.0
"""A shorter failure is usually a lock, or a database that is being dropped."""


class SequenceWatch:
    def __init__(self, monitor: Monitor) -> None:
        self._monitor = monitor
        self._turn = deque[str]()
        self._checked_lsn = 0
        self._round_due_s = 0.0
        self._failures: dict[str, tuple[float, str]] = {}
        """by database, the time of the first failure in a row and the last error"""
        self.problem = ""
        self.fullest: tuple[SequenceUse, ...] = ()
        self.is_complete = False

    def step(self, databases: Collection[str], lsn: int, is_current: IsCurrent) -> float:
        """Return the pause. A round starts only after new WAL, because otherwise no sequence has moved."""
        is_due = boottime_s() >= self._round_due_s
        if not self._turn and databases and is_due and lsn != self._checked_lsn:
            # The fullest ones come first, so that a correction shows soon.
            shares = {each.database: each.share for each in sorted(self.fullest)}
            self._turn.extend(sorted(databases, key=lambda name: (-shares.get(name, 0), name == "postgres", name)))
            self._checked_lsn = lsn
            self._round_due_s = boottime_s() + _ROUND_S
        if not self._turn:
            return PAUSE_S
        database = self._turn.popleft()
        began_s = boottime_s()
        known = [each for each in self.fullest if each.database in databases]
        try:
            found = catalogs.fullest_sequences(self._monitor, database, is_current)
        except PostgresError as error:
            self._checked_lsn = 0
            first_s, _ = self._failures.get(database, (began_s, ""))
            self._failures[database] = (first_s, f"SQLSTATE {error.sqlstate}" if error.sqlstate else "no answer")
        else:
            self._failures.pop(database, None)
            known = [*(each for each in known if each.database != database), *found]
        self.fullest = tuple(known)
        self._failures = {name: failure for name, failure in self._failures.items() if name in databases}
        self.problem = self._lasting_failure()
        self.is_complete = self.is_complete or not self._turn
        return min(max(PAUSE_S, (boottime_s() - began_s - _BRIEF_S) * _WAIT_FACTOR), _LONGEST_PAUSE_S)

    def _lasting_failure(self) -> str:
        """Name only the SQLSTATE, because an error's text can quote a user's data."""
        for database, (first_s, error) in sorted(self._failures.items()):
            if boottime_s() - first_s > _FAILING_S:
                return f"the sequences of database {database} cannot be checked ({error})"
        return ""
