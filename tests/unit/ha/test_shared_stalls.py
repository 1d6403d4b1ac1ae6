"""A stall that the standbys share with the primary changes neither the synchronous set nor the primary."""

import pytest

from appliance.ha.election.sync_selection import wanted_now
from appliance.ha.model.disk.storage import hung_after_s, successors
from appliance.ha.model.observation import PlaceSeen, StorageSeen
from tests.unit.cluster.building import synchronous
from tests.unit.ha.building import GOES_ON_ALONE, WAITING, heard, report, situation, streaming


def stalled(seconds):
    """The state directory is on a disk of its own, so the member can vote."""
    return StorageSeen(PlaceSeen(stalled_s=seconds), state=PlaceSeen())


def members(reports, **leader):
    return wanted_now(
        synchronous(), GOES_ON_ALONE, streaming("pg2", "pg3") | reports, situation(**leader).leader
    ).members


@pytest.mark.parametrize("stalls_s", [(2.4, 1.6), (7.9, 7.0), (7.9, 0.0)])
def test_standbys_stay_synchronous_while_the_primary_waits_for_its_disk_too(stalls_s):
    reports = heard(report("pg2", storage=stalled(stalls_s[0])), report("pg3", storage=stalled(stalls_s[1])))
    away_s = {"pg2": stalls_s[0]}

    assert members(reports, primary_stall_s=stalls_s[0] - 1, away_s=away_s) == {"pg2", "pg3"}
    assert "pg2" not in members(reports, away_s=away_s)


def test_a_stall_of_the_primary_excuses_neither_a_longer_one_nor_a_lost_standby():
    assert members(heard(report("pg2", storage=stalled(5.1))), primary_stall_s=3.0) == {"pg3"}
    assert members(heard(report("pg2"), age_s=2.1), primary_stall_s=3.0) == {"pg3"}
    assert members(heard(report("pg2", running=False)), primary_stall_s=3.0) == {"pg3"}
    assert members(streaming("pg3"), primary_stall_s=3.0, away_s={"pg2": 2.1}) == {"pg3"}


def test_a_report_from_another_data_directory_keeps_no_member_synchronous():
    assert members(heard(report("pg2", incarnation="of another cluster")), primary_stall_s=3.0) == {"pg3"}


def test_a_standby_whose_probe_began_a_moment_later_is_no_successor_of_a_hung_primary():
    almost = stalled(hung_after_s(WAITING) - 1)

    def found(**storage):
        reports = heard(report("pg1"), *(report(name, storage=storage.get(name)) for name in ("pg2", "pg3")))
        return successors(synchronous(), reports, WAITING, "pg1")

    assert found() == {"pg2", "pg3"}
    assert found(pg2=almost) == {"pg3"}, "its vote still counts"
    assert found(pg2=almost, pg3=almost) == set()
