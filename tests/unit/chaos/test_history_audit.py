"""The counts of a run's history, and its file."""

import re
from dataclasses import replace

from tests.chaos.field import Partition
from tests.chaos.history import Append, Read, Transaction
from tests.chaos.history_audit import HistoryTally, audit, is_beside_old_primary
from tests.chaos.ledger import Outcome

PARTITION = Partition("n1", 0.0, 9.0)
BESIDE = Transaction(0, 1.0, 2.0, Outcome.ACKNOWLEDGED, (Read(0, ()),), "reader@n1", "n1", "n1")
SUCCESSOR = Transaction(1, 3.0, 4.0, Outcome.ACKNOWLEDGED, (Append(0, 1),), "writer@n2", "n2", "n2")
FINAL = Transaction(2, 10.0, 11.0, Outcome.ACKNOWLEDGED, (Read(0, (1,)),), "final")


def test_a_partition_counts_only_with_an_answer_beside_the_old_primary_and_a_commit_on_another():
    assert is_beside_old_primary(PARTITION, [BESIDE, SUCCESSOR])
    assert not is_beside_old_primary(PARTITION, [BESIDE])
    assert not is_beside_old_primary(PARTITION, [replace(BESIDE, host="n3"), SUCCESSOR])
    assert not is_beside_old_primary(PARTITION, [replace(BESIDE, begun_s=-1.0), SUCCESSOR])
    assert not is_beside_old_primary(PARTITION, [BESIDE, replace(SUCCESSOR, ended_s=9.5)])


def test_segments_are_added_up_and_numbered_in_one_file(tmp_path):
    tally, file = HistoryTally(), tmp_path / "history.edn"
    assert audit([BESIDE, SUCCESSOR, FINAL], [PARTITION], tally, file) == []
    (violation,) = audit([replace(BESIDE, begun_s=5.0, ended_s=6.0), SUCCESSOR, FINAL], [], tally, file)
    assert violation.startswith("stale read: 1, the first reader@n1 at 5.000 s on n1")
    assert (tally.transactions, tally.partitions_beside_old_primary, tally.anomalies) == (6, 1, {"stale read": 1})
    assert re.findall(r":index (\d+)", file.read_text()) == [str(index) for index in range(12)]
