"""`status` names a server without the read lease, but only where a successor could make its answers stale (R9a)."""

from dataclasses import replace

import pytest

from appliance.cluster.config import Policy
from appliance.features.commit_wait.status import notices
from appliance.ha.model.commit_wait import CommitWait
from appliance.status.current import CurrentStatus
from tests.unit.api.building import published


@pytest.mark.parametrize(
    ("has_read_lease", "members", "policy", "is_reported"),
    [
        (False, 3, Policy(), True),
        (False, 2, Policy(), True),
        (False, 1, Policy(), False),
        (True, 3, Policy(), False),
        (False, 3, Policy(fencing="lease"), False),
        (False, 3, Policy(commit_wait="off"), False),
    ],
)
def test_a_missing_read_lease_is_reported(has_read_lease, members, policy, is_reported):
    snapshot = published(policy=policy)
    own = replace(snapshot.report, commit_wait=CommitWait(in_force=True, read_lease=has_read_lease))
    snapshot = replace(
        snapshot,
        report=own,
        reports={"pg1": replace(snapshot.reports["pg1"], report=own)},
        state=replace(snapshot.state, members=dict(list(snapshot.state.members.items())[:members])),
    )

    codes = [each.code for each in notices(CurrentStatus(snapshot, 0))]
    assert codes == (["commit_wait.stale_reads"] if is_reported else [])
