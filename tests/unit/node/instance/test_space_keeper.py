"""Writers are terminated for the sake of the standbys only if every standby is known to be nearly full."""

from types import SimpleNamespace

import pytest

from appliance.ha.model.disk.storage import MIB
from appliance.ha.model.observation import PlaceSeen, StorageSeen
from appliance.node.instance.space_keeper import streaming_standbys
from appliance.node.instance.watches.fillers import FillerWatch, Sample
from tests.unit.ha.building import heard, instance, primary, report, senders

FLOOR = 64 * MIB
FULL = report("pg2", storage=StorageSeen(PlaceSeen(free_bytes=FLOOR, total_bytes=1000 * MIB)))
ROOMY = report("pg3", storage=StorageSeen(PlaceSeen(free_bytes=900 * MIB, total_bytes=1000 * MIB)))
BOTH = ("pg2", "pg3")


@pytest.mark.parametrize(
    ("reports", "connected", "snapshot_age_s", "terminates"),
    [
        pytest.param(heard(FULL), ("pg2",), 0, True, id="the only standby is full"),
        pytest.param({**heard(FULL), **heard(ROOMY, age_s=600)}, ("pg2",), 0, True, id="the other one is offline"),
        pytest.param(heard(FULL, ROOMY), BOTH, 0, False, id="the other one has space"),
        pytest.param({**heard(FULL), **heard(ROOMY, age_s=60)}, BOTH, 0, False, id="stale"),
        pytest.param(heard(FULL), ("pg2",), 60, False, id="slow control loop"),
        pytest.param(heard(FULL), BOTH, 0, False, id="absent report"),
        pytest.param(heard(FULL, report("pg3", storage=None)), BOTH, 0, False, id="absent measurement"),
    ],
)
def test_a_standby_of_unknown_space_is_not_full(reports, connected, snapshot_age_s, terminates):
    seen = primary(instance=instance(primary=True, senders=senders(*connected)))
    standbys = streaming_standbys(SimpleNamespace(reports=reports, observation=seen, taken_s=0.0), snapshot_age_s)
    watch = FillerWatch()
    for step in range(2):
        written = step * 10 * MIB
        sample = Sample(step / 2, 800 * MIB - written, {7: written}, FULL.replayed_lsn + written)
        suspects = watch.observe(sample, FLOOR, standbys)

    assert (suspects is not None) is terminates
