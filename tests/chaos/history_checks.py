"""Check that a list-append history is strictly serializable. Pure.

A read returns a whole list, so the final read reveals the order of all appends. The dependencies between transactions
follow from that order, and together with the real-time order they must form no cycle. The method is that of Elle:
https://arxiv.org/abs/2003.10554
"""

import itertools
import math
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterator, Sequence
from enum import StrEnum
from graphlib import CycleError, TopologicalSorter

from tests.chaos.history import Append, Read, Transaction
from tests.chaos.ledger import Outcome

REAL_TIME = "real time"
SHOWN_EDGES = 8


class Anomaly(StrEnum):
    LOST = "lost append"
    ABORTED = "aborted read"
    UNWRITTEN = "read of a value that no client appended"
    DUPLICATE = "duplicate append"
    INCOMPATIBLE = "incompatible order"
    INTERMEDIATE = "intermediate read"
    INTERNAL = "read that contradicts its own transaction"
    STALE = "stale read"
    CYCLE = "dependency cycle"


def anomalies(history: Sequence[Transaction]) -> dict[Anomaly, list[str]]:
    """Describe the anomalies by kind; of the cycles, only one.

    The last transaction must be an acknowledged read of every list that began after all others had ended.
    """
    return _Checker(history).run()


class _Checker:
    """Refers to a transaction by its index in the history."""

    def __init__(self, history: Sequence[Transaction]) -> None:
        self._history = history
        self._acknowledged = [index for index, each in enumerate(history) if each.outcome is Outcome.ACKNOWLEDGED]
        self._final = {read.key: read.values for read in history[-1].steps}
        self._appended: dict[tuple[int, int], list[int]] = defaultdict(list)
        """by transaction and key, the values in the order of the steps"""
        self._writers: dict[tuple[int, int], int] = {}
        """by key and value"""
        for index, transaction in enumerate(history):
            for step in transaction.steps:
                if isinstance(step, Append):
                    self._appended[index, step.key].append(step.value)
                    self._writers[step.key, step.value] = index
        self._predecessors: dict[int, dict[int, str]] = defaultdict(dict)
        """the dependency graph, with the kind of each edge"""
        self._found: dict[Anomaly, list[str]] = defaultdict(list)

    def run(self) -> dict[Anomaly, list[str]]:
        for key, values in self._final.items():
            self._check_values(len(self._history) - 1, Read(key, values))
        self._check_appends()
        reads = [(index, read) for index in self._acknowledged for read in self._plausible_reads(index)]
        committed_s = self._commit_bounds(reads)
        for index, read in reads:
            late_s = self._history[index].begun_s - committed_s[read.key][len(read.values)]
            if late_s > 0:
                self._report(Anomaly.STALE, index, f"{read} misses an append that had committed {late_s:.3f} s before")
            else:  # the edges of a stale read would only report it again, as a cycle
                self._add_read_edges(index, read)
        self._add_write_edges()
        self._add_real_time_edges()
        self._check_cycles()
        return dict(self._found)

    # Anomalies of one transaction

    def _check_values(self, index: int, read: Read) -> None:
        if len(set(read.values)) < len(read.values):
            self._report(Anomaly.DUPLICATE, index, str(read))
        for value in read.values:
            writer = self._writers.get((read.key, value))
            if writer is None:
                self._report(Anomaly.UNWRITTEN, index, f"{value} in {read}")
            elif self._history[writer].outcome is Outcome.FAILED:
                self._report(Anomaly.ABORTED, index, f"{value} in {read}")

    def _check_appends(self) -> None:
        """Require all appends of a committed transaction. An unknown one has committed if any append is present."""
        positions = {(key, value): n for key, values in self._final.items() for n, value in enumerate(values)}
        committed = {*self._acknowledged, *(self._writers.get(append) for append in positions)}
        for (index, key), values in self._appended.items():
            if index not in committed:
                continue
            found = [positions.get((key, value)) for value in values]
            if None in found:
                self._report(Anomaly.LOST, index, f"list {key} ends without {values[found.index(None)]}")
            elif found != sorted(found):
                self._report(Anomaly.INCOMPATIBLE, index, f"list {key} does not have {values} in this order")

    def _plausible_reads(self, index: int) -> Iterator[Read]:
        """Yield the reads that returned a committed version of their list, and report the others."""
        own: dict[int, tuple[int, ...]] = {}
        for step in self._history[index].steps:
            if isinstance(step, Append):
                own[step.key] = (*own.get(step.key, ()), step.value)
            elif step.values != self._final[step.key][: len(step.values)]:
                self._check_values(index, step)
                self._report(Anomaly.INCOMPATIBLE, index, f"{step} is no prefix of {self._final[step.key]}")
            elif not self._agrees_with_own_appends(index, step, own.get(step.key, ())):
                self._report(Anomaly.INTERNAL, index, str(step))
            elif self._is_intermediate(index, step):
                self._report(Anomaly.INTERMEDIATE, index, str(step))
            else:
                yield step

    def _agrees_with_own_appends(self, index: int, read: Read, earlier: tuple[int, ...]) -> bool:
        later = self._appended.get((index, read.key), [])[len(earlier) :]
        ends_with_earlier = not earlier or read.values[-len(earlier) :] == earlier
        return ends_with_earlier and not any(value in read.values for value in later)

    def _is_intermediate(self, index: int, read: Read) -> bool:
        writer = self._writer_at(read.key, len(read.values) - 1)
        return writer not in {None, index} and self._appended[writer, read.key][-1] != read.values[-1]

    def _commit_bounds(self, reads: Sequence[tuple[int, Read]]) -> dict[int, list[float]]:
        """Return, by key and length, the first time at which a client knew that the list was longer."""
        bounds = {key: [math.inf] * (len(values) + 1) for key, values in self._final.items()}
        for index, read in reads:
            if read.values:
                times, last = bounds[read.key], len(read.values) - 1
                times[last] = min(times[last], self._history[index].ended_s)
        for key, times in bounds.items():
            for position in reversed(range(len(times) - 1)):
                times[position] = min(times[position], times[position + 1], self._acknowledged_s(key, position))
        return bounds

    def _acknowledged_s(self, key: int, position: int) -> float:
        writer = self._writer_at(key, position)
        if writer is None or self._history[writer].outcome is not Outcome.ACKNOWLEDGED:
            return math.inf
        return self._history[writer].ended_s

    def _writer_at(self, key: int, position: int) -> int | None:
        values = self._final[key]
        return self._writers.get((key, values[position])) if 0 <= position < len(values) else None

    # The dependency graph

    def _add_edge(self, before: int | None, after: int | None, kind: str) -> None:
        if before is not None and after is not None and before != after:
            self._predecessors[after].setdefault(before, kind)

    def _add_read_edges(self, index: int, read: Read) -> None:
        self._add_edge(self._writer_at(read.key, len(read.values) - 1), index, "wr")
        self._add_edge(index, self._writer_at(read.key, len(read.values)), "rw")

    def _add_write_edges(self) -> None:
        for key, values in self._final.items():
            for position in range(1, len(values)):
                self._add_edge(self._writer_at(key, position - 1), self._writer_at(key, position), "ww")

    def _add_real_time_edges(self) -> None:
        """Link transactions through a chain with one extra node for each acknowledgement, to stay linear."""
        by_end = sorted(self._acknowledged, key=lambda index: self._history[index].ended_s)
        ends_s = [self._history[index].ended_s for index in by_end]
        chain = range(len(self._history), len(self._history) + len(by_end))
        for index, moment in zip(by_end, chain, strict=True):
            self._add_edge(index, moment, REAL_TIME)
        for moment, following in itertools.pairwise(chain):
            self._add_edge(moment, following, REAL_TIME)
        for index, transaction in enumerate(self._history):
            if ended_before := bisect_left(ends_s, transaction.begun_s):
                self._add_edge(chain[ended_before - 1], index, REAL_TIME)

    def _check_cycles(self) -> None:
        try:
            TopologicalSorter(self._predecessors).prepare()
        except CycleError as error:
            edges = [
                f"{self._describe(before)} -{self._predecessors[after][before]}->"
                for before, after in itertools.pairwise(error.args[1])
                if before < len(self._history)  # not a node of the chain
            ]
            self._found[Anomaly.CYCLE].append(f"{len(edges)} transactions: {' '.join(edges[:SHOWN_EDGES])}")

    def _report(self, anomaly: Anomaly, index: int, detail: str) -> None:
        self._found[anomaly].append(f"{self._describe(index)}: {detail}")

    def _describe(self, index: int) -> str:
        transaction = self._history[index]
        return f"{transaction.client} at {transaction.begun_s:.3f} s on {transaction.server or 'an unknown server'}"
