"""The writer of `demo load`: commit one row per transaction, and record what the server has acknowledged."""

import sys
import time
from collections import Counter
from dataclasses import dataclass, field

import psycopg

from appliance.cli.demo.session import Session, SilenceError, reason
from appliance.cli.demo.table import TIMELINE, LoadTable, Timeline, timeline_in
from appliance.cli.demo.target import Parameters
from appliance.cli.term.output import say

BETWEEN_ROWS_S = 0.005
RETRY_S = 0.02
TELL_EVERY_S = 1.0
TELL_GAP_S = 0.2


@dataclass(slots=True)
class Ledger:
    """The acknowledged rows and the longest gap between two acknowledgements."""

    began_s: float
    acknowledged: list[int] = field(default_factory=list)
    last_s: float | None = None
    longest_gap_s: float = 0.0
    errors: Counter[str] = field(default_factory=Counter)
    """failed attempts to connect or to write, by message"""
    primaries: dict[Timeline, frozenset[str]] = field(default_factory=dict)
    """the spellings of the address that acknowledged each timeline's last row"""
    ended_s: float = 0.0
    open_gap_s: float = 0.0
    """from the last acknowledgement to the end"""

    @property
    def timelines(self) -> list[Timeline]:
        """Return those that have acknowledged a row, in the order of their first."""
        return list(self.primaries)

    def note(self, number: int, now_s: float) -> float:
        """Record an acknowledgement and return the seconds since the previous one."""
        gap_s = now_s - self.last_s if self.last_s is not None else 0.0
        self.acknowledged.append(number)
        self.last_s = now_s
        self.longest_gap_s = max(self.longest_gap_s, gap_s)
        return gap_s

    def end(self, now_s: float) -> None:
        """Count an interruption that is not over yet."""
        self.ended_s = now_s
        self.open_gap_s = now_s - (self.began_s if self.last_s is None else self.last_s)
        self.longest_gap_s = max(self.longest_gap_s, self.open_gap_s)


class Writer:
    """Inserts rows one at a time, and reconnects after an error."""

    def __init__(self, parameters: Parameters, table: LoadTable, ledger: Ledger, until_s: float) -> None:
        self._parameters = parameters
        self._table = table
        self._ledger = ledger
        self._until_s = until_s
        self._reported_s = ledger.began_s
        self._session: Session | None = None
        self._lacks_table = False
        self._patience = 1

    def write(self) -> None:
        ledger, number = self._ledger, next(self._table.numbers)
        # A failover can lose the table too. Its rows count as lost, and the wait must still be measured.
        create = [self._table.create_if_missing()] if self._lacks_table else []
        try:
            self._session = self._session or Session(self._parameters, self._patience, self._until_s)
            results = self._session.run(*create, self._table.insert(number), TIMELINE)
        except psycopg.Error as error:
            self._lacks_table |= isinstance(error, psycopg.errors.UndefinedTable)
            if isinstance(error, SilenceError):
                # A commit that waits for a standby keeps its backend after the client has left.
                # At a fixed interval, such attempts would use up max_connections.
                self._patience *= 2
            ledger.errors[reason(error)] += 1
            self.close()
            self._report(f"write failed: {reason(error)}")
            time.sleep(RETRY_S)
            return
        self._lacks_table = False
        self._patience = self._session.patience = 1
        ledger.primaries[timeline_in(results[-1])] = self._session.spellings
        if (gap_s := ledger.note(number, time.monotonic())) >= TELL_GAP_S:
            self._say(f"no acknowledged write for {gap_s:.2f} s")
        self._report(f"{len(ledger.acknowledged)} rows, longest gap {ledger.longest_gap_s:.2f} s")
        time.sleep(BETWEEN_ROWS_S)

    def _report(self, line: str) -> None:
        now_s = time.monotonic()
        if now_s - self._reported_s >= TELL_EVERY_S:
            self._reported_s = now_s
            self._say(line)

    def _say(self, line: str) -> None:
        say(sys.stderr, f"{time.monotonic() - self._ledger.began_s:6.1f} s  {line}")

    def close(self) -> None:
        if self._session is not None:
            self._session.close()
        self._session = None
