import pytest

from appliance.ha.agent.startup import progress
from appliance.ha.model.observation import JobSeen
from appliance.postgres.jobs.progress import ByteCount


@pytest.mark.parametrize(
    ("mebibytes_at", "expected"),
    [
        ({10: 25}, "25 % of 100 MiB, 30 s left"),
        ({600: None, 605: 0, 610: 25}, "25 % of 100 MiB, 30 s left"),
        ({10: 1, 3600: 100, 3601: 2, 3610: 25}, "25 % of 100 MiB, 30 s left"),
        ({10: 150}, "100 % of 150 MiB, 0 s left"),
    ],
    ids=["first phase", "after a wait", "after another count", "low estimate"],
)
def test_the_time_left_follows_from_the_rate_of_the_current_phase(mebibytes_at, expected):
    count = ByteCount()
    for now_s, mebibytes in mebibytes_at.items():
        done = mebibytes and mebibytes << 20
        job = JobSeen("clone", True, False, now_s, 0.0, "", done, 100 << 20, earlier_s=count.began_s(done, now_s))
    assert progress(job).endswith(expected)
