"""Check the history of each segment of a run, count what it covered, and write it to a file."""

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path

from tests.chaos.checks import told
from tests.chaos.field import Partition
from tests.chaos.history import Append, Transaction, edn_lines
from tests.chaos.history_checks import anomalies
from tests.chaos.ledger import Outcome


@dataclass(slots=True)
class HistoryTally:
    transactions: int = 0
    """that were checked, with any outcome"""
    acknowledged: Counter[str] = field(default_factory=Counter)
    """by kind of client"""
    partitions_beside_old_primary: int = 0
    anomalies: Counter[str] = field(default_factory=Counter)


def audit(
    history: Sequence[Transaction], partitions: Sequence[Partition], tally: HistoryTally, file: Path | None
) -> list[str]:
    """Return the anomalies in words, and append the history to `file`.

    Segments share no list and do not overlap in time, so the whole history is valid if that of each segment is.
    """
    if file is not None:
        with file.open("a") as output:
            output.writelines(edn_lines(history, first_index=2 * tally.transactions))
    found = anomalies(history)
    acknowledged = [each for each in history if each.outcome is Outcome.ACKNOWLEDGED]
    tally.transactions += len(history)
    tally.acknowledged.update(each.client.partition("@")[0] for each in acknowledged)
    tally.partitions_beside_old_primary += sum(is_beside_old_primary(each, acknowledged) for each in partitions)
    tally.anomalies.update({anomaly.value: len(cases) for anomaly, cases in found.items()})
    return [text for anomaly, cases in found.items() for text in told(anomaly, cases)]


def is_beside_old_primary(partition: Partition, acknowledged: Sequence[Transaction]) -> bool:
    """Return whether the partitioned member still answered a client on its host, and another member took over."""
    during = [each for each in acknowledged if partition.begun_s < each.begun_s and each.ended_s < partition.ended_s]
    answered = any(each.host == each.server == partition.member for each in during)
    elsewhere = (step for each in during if each.server != partition.member for step in each.steps)
    return answered and any(isinstance(step, Append) for step in elsewhere)
