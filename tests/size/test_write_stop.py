"""--max-stop refuses before the primary stops, also when only the checkpoints show how slow the disk is."""

import pytest

from tests.harness.cluster import Cluster
from tests.harness.slow_postgres import Delay
from tests.size.large import LIMIT_S, TIMEOUT

pytestmark = TIMEOUT


@pytest.mark.parametrize("words", [("switchover",), ("restart", "n1")], ids=["switchover", "restart"])
def test_a_long_write_stop_is_refused_after_the_checkpoints(start, words):
    large = start(Cluster(on_disk=True))
    primary = large.primary
    assert "writes stop for about" in primary.command(*words, "--dry-run").stdout
    large.slow_down(Delay.CHECKPOINT)

    done = primary.command(*words, "--max-stop", "3s", "--yes", limit_s=LIMIT_S)

    assert done.returncode == 1, done
    assert "raise --max-stop" in done.stderr
    assert any(line.startswith("  n1: ") and "checkpoint" in line for line in done.stderr.splitlines()), done
    assert primary.command(*words, "--max-stop", "3s", "--dry-run").returncode == 4
    assert "shutdown request" not in large.log(primary)
