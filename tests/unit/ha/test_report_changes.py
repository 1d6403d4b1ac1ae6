"""Each field of a report declares what its change causes."""

import pytest

from appliance.frozen import frozen, replace
from appliance.ha.model.disk.directory_kind import DirectoryKind
from appliance.ha.model.observation import Notes, SenderSeen
from appliance.ha.model.report_changes import Statistic, changes_of
from appliance.ha.model.reports import Report, alike, differs_urgently

SENDER = SenderSeen(member="pg2", streaming=True, flushed_lsn=1, pid=7)
REPORT = Report(
    node="pg1",
    incarnation="inc-pg1",
    notes=Notes(),
    directory=next(iter(DirectoryKind)),
    running=True,
    in_recovery=False,
    timeline=1,
    lsn=1,
    received_lsn=0,
    replayed_lsn=0,
    streaming=False,
    status="running",
    doing="",
    senders=(SENDER,),
    gate="a standby",
)


def test_a_field_without_a_declaration_is_refused():
    @frozen
    class Forgetful:
        lsn: Statistic[int]
        commits: int

    with pytest.raises(TypeError, match=r"Forgetful\.commits"):
        changes_of(Forgetful)


@pytest.mark.parametrize(
    ("change", "wakes", "urgent"),
    [
        ({"lsn": 2}, False, False),
        ({"trouble": "slow"}, True, False),
        ({"timeline": 2}, True, True),
        ({"gate": "the slots"}, True, False),
        ({"gate": ""}, True, True),
        ({"senders": (replace(SENDER, flushed_lsn=2),)}, False, False),
        ({"senders": (replace(SENDER, pid=8),)}, True, False),
        ({"senders": (replace(SENDER, streaming=False),)}, True, True),
    ],
)
def test_a_change_causes_what_its_field_declares(change, wakes, urgent):
    changed = replace(REPORT, **change)
    assert (not alike(REPORT, changed), differs_urgently(REPORT, changed)) == (wakes, urgent)
