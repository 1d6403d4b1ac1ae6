"""A history of transactions that append to lists and read them, and its EDN form for Elle's list-append checker."""

import json
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from tests.chaos.ledger import Outcome

_TYPES = {Outcome.ACKNOWLEDGED: "ok", Outcome.FAILED: "fail", Outcome.UNKNOWN: "info"}


@dataclass(frozen=True, slots=True)
class Append:
    key: int
    value: int
    """unique in the history"""


@dataclass(frozen=True, slots=True)
class Read:
    key: int
    values: tuple[int, ...] | None = None
    """the whole list; None unless the transaction was acknowledged"""


Step = Append | Read


@dataclass(frozen=True, slots=True)
class Transaction:
    """Times are CLOCK_MONOTONIC, which all clients share. An unknown transaction can commit after `ended_s`."""

    process: int
    """A process runs one transaction at a time, so a client takes a new number after an unknown outcome."""
    begun_s: float
    ended_s: float
    outcome: Outcome
    steps: tuple[Step, ...]
    client: str = ""
    host: str = ""
    """on which the client ran"""
    server: str = ""
    """the member that acknowledged it"""


def edn_lines(history: Sequence[Transaction], first_index: int = 0) -> Iterator[str]:
    """Yield an invocation and a completion for each transaction, in the order of time."""
    events = [(each.begun_s, "invoke", each) for each in history]
    events += [(each.ended_s, _TYPES[each.outcome], each) for each in history]
    events.sort(key=lambda event: event[0])
    for index, (time_s, type_, transaction) in enumerate(events, first_index):
        value = " ".join(_edn_step(step, with_result=type_ == "ok") for step in transaction.steps)
        server = f", :node {json.dumps(transaction.server)}" if type_ == "ok" else ""
        yield (
            f"{{:index {index}, :type :{type_}, :process {transaction.process}, :time {round(time_s * 1e9)},"
            f" :f :txn, :value [{value}], :client {json.dumps(transaction.client)}{server}}}\n"
        )


def _edn_step(step: Step, *, with_result: bool) -> str:
    if isinstance(step, Append):
        return f"[:append {step.key} {step.value}]"
    if not with_result:
        return f"[:r {step.key} nil]"
    return f"[:r {step.key} [{' '.join(map(str, step.values))}]]"
