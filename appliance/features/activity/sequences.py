"""Check the sequences of one database after another, on the primary."""

import math
from collections import deque
from collections.abc import Collection

from appliance.cluster.activity.exemptions import Name
from appliance.cluster.activity.policy import ActivityPolicy
from appliance.features.activity import catalogs
from appliance.features.activity.rules.sequences import SequenceUse, with_use
from appliance.node.features.service import IsCurrent
from appliance.node.runtime.clock import boottime_s
from appliance.postgres.client.monitor import Monitor
from appliance.postgres.util.errors import PostgresError

PAUSE_S = 5.0
_ROUND_S = 20.0
"""Rounds start at most this often, because each check costs a new backend."""
_QUIET_ROUND_S = 600.0
"""An unlogged sequence moves without WAL."""
_STEPS_PER_ROUND = 24
"""With many databases, a step checks several, so that a round takes about two minutes."""
_BRIEF_S = 1.0
_WAIT_FACTOR = 100
"""Beyond a brief check, the pause is this many times as long as the work."""
_LONGEST_PAUSE_S = 600.0
_FAILING_S = 600.0
"""A shorter failure is usually a lock, or a database that is being dropped."""


class SequenceWatch:
    """One job calls `step`. Other threads read the public attributes, which are replaced whole."""

    def __init__(self, monitor: Monitor) -> None:
        self._monitor = monitor
        self._turn = deque[str]()
        self._inputs: object = None
        """what the last full round has covered"""
        self._round_s = -math.inf
        self._full_round_s = -math.inf
        self._found: dict[str, catalogs.Sequences] = {}
        self._tried = set[str]()
        self._failures: dict[str, tuple[float, str]] = {}
        """by database, the time of the first failure in a row and the last error"""
        self.problem = ""
        self.fullest: tuple[SequenceUse, ...] = ()
        self.missing: tuple[Name, ...] = ()
        self.rounds = 0
        """how many are complete; only the second one can tell whether a sequence is in use"""

    def step(self, databases: Collection[str], lsn: int, policy: ActivityPolicy, is_current: IsCurrent) -> float:
        """Return the pause."""
        wanted = {name for name in databases if name not in policy.exempt_databases}
        self._tried &= wanted
        self._turn = deque(name for name in self._turn if name in wanted)
        if not self._turn and databases and boottime_s() - self._round_s >= _ROUND_S:
            self._start_round(wanted, (lsn, policy.exempt_sequences, policy.exempt_databases))
        had_turn = bool(self._turn)
        # A new database does not wait for the end of a long round.
        self._turn.extendleft(sorted(wanted - self._tried - set(self._turn)))
        began_s = boottime_s()
        budget = math.ceil(len(wanted) / _STEPS_PER_ROUND)
        while self._turn and boottime_s() - began_s < _BRIEF_S / 2 and is_current():
            is_first_check = self._turn[0] not in self._tried
            if budget <= 0 and not is_first_check:
                break
            budget -= 1
            self._check(self._turn.popleft(), policy, is_current)
        self._found = {name: found for name, found in self._found.items() if name in wanted}
        self._failures = {name: failure for name, failure in self._failures.items() if name in wanted}
        self.fullest = tuple(each for found in self._found.values() for each in found.fullest)
        self.missing = tuple(name for found in self._found.values() for name in found.missing)
        self.problem = self._lasting_failure()
        if (had_turn and not self._turn) or (databases and not wanted):
            self.rounds += 1
        return min(max(PAUSE_S, (boottime_s() - began_s - _BRIEF_S) * _WAIT_FACTOR), _LONGEST_PAUSE_S)

    def _start_round(self, wanted: set[str], inputs: object) -> None:
        """Without new WAL no sequence has moved, but requests may fail on an exhausted one."""
        if inputs != self._inputs or boottime_s() - self._full_round_s >= _QUIET_ROUND_S:
            self._inputs = inputs
            self._full_round_s = boottime_s()
        else:
            wanted = wanted & {*self._failures, *(each.database for each in self.fullest if each.exhausted)}
        if wanted:
            # The fullest ones come first, so that a correction shows soon.
            shares = {each.database: each.share for each in sorted(self.fullest)}
            self._turn.extend(sorted(wanted, key=lambda name: (-shares.get(name, 0), name == "postgres", name)))
            self._round_s = boottime_s()

    def _check(self, database: str, policy: ActivityPolicy, is_current: IsCurrent) -> None:
        began_s = boottime_s()
        self._tried.add(database)
        try:
            found = catalogs.read_sequences(self._monitor, database, policy.exempt_sequences, is_current)
        except PostgresError as error:
            first_s, _ = self._failures.get(database, (began_s, ""))
            self._failures[database] = (first_s, f"SQLSTATE {error.sqlstate}" if error.sqlstate else "no answer")
            return
        if is_current():  # otherwise the reading is incomplete
            self._failures.pop(database, None)
            earlier = self._found[database].fullest if database in self._found else ()
            self._found[database] = found._replace(fullest=list(with_use(found.fullest, earlier, boottime_s())))

    @property
    def is_complete(self) -> bool:
        """Whether every database has been read, and often enough to judge its exhausted sequences."""
        needed = 2 if any(each.exhausted for each in self.fullest) else 1
        return self.rounds >= needed and not self._failures

    def _lasting_failure(self) -> str:
        """Name only the SQLSTATE, because an error's text can quote a user's data."""
        for database, (first_s, error) in sorted(self._failures.items()):
            if boottime_s() - first_s > _FAILING_S:
                return f"the sequences of database {database} cannot be checked ({error})"
        return ""
