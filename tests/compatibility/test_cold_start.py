"""This version starts on the directories of every earlier release, with all data and state."""

import signal

import pytest

from appliance.cluster.state import OLDEST_FORMAT
from tests.compatibility.checks import expect_old_command_line_works, expect_upgraded, stored_state
from tests.compatibility.releases import PREVIOUS, RELEASES
from tests.harness.cluster import HEAL_LIMIT_S
from tests.harness.installation import THIS
from tests.harness.ledger import Ledger

pytestmark = [pytest.mark.timeout(600), pytest.mark.slow]


@pytest.mark.sampled(4)
@pytest.mark.parametrize("release", RELEASES, ids=lambda release: release.version)
@pytest.mark.parametrize("stop", ["power loss", "shutdown"])
def test_a_cold_start_on_the_old_directories(old, stop):
    """After a power loss, the old primary stays away until the others accept writes."""
    cluster, state = old.cluster, stored_state(old)
    missing = cluster.primary() if stop == "power loss" else None
    present = [node for node in cluster if node is not missing]
    with Ledger(cluster) as ledger:
        for node in cluster:
            node.lose_host() if stop == "power loss" else node.tell(signal.SIGINT)
        for node in cluster:
            node.wait(60)
            node.installation = THIS
        cluster.mark_logs()
        for node in present:
            node.start()
        cluster.wait_until(lambda: any(node.writable() for node in present), HEAL_LIMIT_S, "a primary serves")
        ledger.wait_for_writes(30, present)
        if missing is not None:
            assert present[0].view()["format"] == OLDEST_FORMAT
            missing.start()
        ledger.audit(cluster.wait_whole()).expect_no_loss()
    assert [node.name for node in cluster if ("clone", "done") in node.jobs()] == []
    expect_upgraded(old, state)
    if old.release is PREVIOUS:
        expect_old_command_line_works(old)
