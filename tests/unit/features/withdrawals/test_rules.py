"""R33: when the record of roles applies."""

from appliance.cluster.records import Change
from appliance.cluster.values import Position
from appliance.features.withdrawals.rules import Record, Roles, is_ahead
from appliance.frozen import replace
from tests.unit.cluster import backups

RESTORED = backups.after(backups.stopped(), backups.Restored("r1", ""))
FORK = RESTORED.history[-1].start


def record(lsn, generation=0):
    return Record("id", 0, 4, generation, Position(FORK.timeline, lsn), Roles())


def test_a_record_from_before_the_restored_moment_withdraws_nothing():
    """After a crash the archive may have roles that no reading has seen."""
    assert [is_ahead(record(FORK.lsn + step), RESTORED) for step in (-1, 0, 1)] == [False, False, True]


def test_a_rollback_uses_only_a_record_of_the_new_version():
    history = (replace(RESTORED.history[-1], change=Change.ROLLBACK, start=None),)
    back = replace(RESTORED, history=history, generation=replace(RESTORED.generation, number=2))
    assert [is_ahead(record(1, generation), back) for generation in (0, 1)] == [False, True]
