"""The history claims that nothing is lost only with a proof."""

from dataclasses import replace

import pytest

from appliance.cluster.causes import PrimaryStop
from appliance.cluster.records import Change, ElectionFacts, HistoryEntry, Lost
from appliance.cluster.values import Position
from appliance.ha.model.linked.kept import KeptDirectory
from appliance.status.history import NO_LOSS, LossView, changes

START = Position(2, 1000)
FAILOVER = HistoryEntry("", Change.FAILOVER, 5, 3, 992, "pg1", "pg2", "", START, facts=ElectionFacts())
PROMOTION = replace(FAILOVER, previous="")
SYNCHRONOUS = ElectionFacts(synchronous=True)
ACCEPTED = Lost(Position(2, 1500), "", 500, "", "anna", "op1", "")


def losses(*history, **known):
    return [change.loss for change in changes(history, **known)]


@pytest.mark.parametrize(
    ("entry", "loss"),
    [
        ({}, LossView("unknown", "unconfirmed")),
        ({"facts": ElectionFacts(gap_bytes=64)}, LossView("known", "unconfirmed", 64)),
        ({"facts": None, "reason": "x may be lost (at least 64 bytes of WAL)"}, LossView("known", "unconfirmed", 64)),
        ({"facts": replace(SYNCHRONOUS, gap_bytes=64)}, NO_LOSS),
        ({"facts": ElectionFacts(wal_end=START)}, NO_LOSS),
        ({"facts": replace(SYNCHRONOUS, stop=PrimaryStop(killed="it hung"))}, LossView("unknown", "killed")),
        ({"facts": None, "reason": "Failover from pg1 to pg2: lost; no acknowledged commit lost"}, NO_LOSS),
        ({"facts": None, "reason": "pg1 was silent"}, LossView("unknown", "unconfirmed")),
        ({"change": Change.REAPPOINTED, "primary": "pg1"}, NO_LOSS),
        ({"previous": ""}, LossView("unknown", "promotion")),
        ({"previous": "", "change": Change.SWITCHOVER}, NO_LOSS),
        ({"lost": ACCEPTED}, LossView("known", "accepted", 500)),
        ({"lost": replace(ACCEPTED, bytes=0)}, LossView("unknown", "accepted")),
        ({"change": Change.RESTORE, "lost": replace(ACCEPTED, bytes=None)}, LossView("unknown", "accepted")),
        ({"change": Change.ROLLBACK, "lost": ACCEPTED, "start": None}, LossView("known", "accepted", 500)),
        ({"change": Change.ROLLBACK}, NO_LOSS),
        ({"change": Change.UPGRADE}, NO_LOSS),
    ],
)
def test_the_loss_of_each_kind_of_entry(entry, loss):
    assert losses(replace(FAILOVER, **entry)) == [loss]


def test_a_kept_directory_measures_the_loss_of_the_entry_that_forked_from_it():
    kept = KeptDirectory("far1", "op1", "/data.lost", Position(2, 992), Position(2, 2000))
    earlier = replace(PROMOTION, start=Position(1, 1000))
    assert [loss.bytes for loss in losses(earlier, PROMOTION, kept=[kept])] == [None, 1008]


def test_a_quorum_recovery_counts_once_even_across_an_upgrade():
    before = replace(FAILOVER, facts=SYNCHRONOUS)
    after = replace(before, recovery=7)
    found = losses(before, after, replace(before, change=Change.UPGRADE), after)
    assert [loss.cause for loss in found] == ["", "recovery", "", ""]


def test_a_standby_site_does_not_know_what_a_rollback_lost():
    rollback = replace(FAILOVER, change=Change.ROLLBACK)
    assert losses(rollback, is_standby=True)[0] == losses(rollback, PROMOTION)[0] == LossView("unknown", "other_site")
