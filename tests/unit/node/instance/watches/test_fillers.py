"""A session is suspected when the space is all but gone, whatever its rate."""

import pytest

from appliance.ha.model.disk.storage import MIB
from appliance.node.instance.watches.fillers import FillerWatch, Sample

FLOOR = 64 * MIB
STEP_S = 0.02


def fill(mib_per_s, *, share=1.0):
    """Fill 600 MiB, of which process 7 writes a share. Yield the free space at each suspicion, and the suspects."""
    watch = FillerWatch()
    for step, used in enumerate(range(0, 600 * MIB, int(mib_per_s * MIB * STEP_S))):
        sample = Sample(step * STEP_S, 600 * MIB - used, {7: int(share * used)})
        if watch.has_changed(sample.free_bytes) and (suspects := watch.observe(sample, FLOOR)):
            yield sample.free_bytes, suspects


@pytest.mark.parametrize("mib_per_s", [1, 30, 200, 800])
def test_temporary_files_go_just_before_the_minimum_and_other_writers_at_half_of_it(mib_per_s):
    found = list(fill(mib_per_s))
    margin = (10 + mib_per_s / 6) * MIB
    assert FLOOR < found[0][0] < FLOOR + margin
    any_writer = next(free for free, suspects in found if not suspects.least_temporary_bytes)
    assert FLOOR / 2 - MIB < any_writer < FLOOR / 2 + margin
    assert all(7 in suspects.written_bytes for _, suspects in found)


def test_no_session_is_blamed_for_another_programs_file():
    assert not list(fill(200, share=0.1))
