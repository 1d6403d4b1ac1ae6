"""A cluster of the last release upgrades host by host, and loses nothing while its versions are mixed."""

import signal
from contextlib import contextmanager

import pytest

from appliance import __version__
from tests.compatibility.checks import expect_old_command_line_works, expect_upgraded, stored_state, versions
from tests.compatibility.interface import observed, still_missing
from tests.harness.crash import crash_and_fail_over
from tests.harness.installation import THIS
from tests.harness.ledger import Ledger
from tests.harness.operating import do, shown, tagged
from tests.nodes.test_synchronous import waited_for

pytestmark = pytest.mark.timeout(600)


def test_a_rolling_upgrade_under_a_writer_with_failovers_between_the_versions(old):
    cluster = old.cluster
    make_choices(cluster.primary())
    interface, state = observed(old), stored_state(old)
    assert old.remote(cluster.primary(), "status").returncode == 0
    primary, (first, second) = cluster.primary(), cluster.standbys()
    with Ledger(cluster) as ledger:
        upgrade(cluster, first)
        checked = first.command("upgrade", "check")
        assert checked.returncode == 0, checked

        # A failover from the old version to the new one, decided by an old Raft leader.
        with only_candidate(cluster, first, raft_leader=second):
            primary.lose_host()
            ledger.wait_for_writes(30, [first])
        primary.start()
        assert cluster.wait_whole() is first

        # And back, decided by the new version.
        upgrade(cluster, second)
        with only_candidate(cluster, primary, raft_leader=second):
            crash_and_fail_over(cluster, first)
            ledger.wait_for_writes(30, [primary])
        assert cluster.wait_whole() is primary
        assert versions(primary) == {
            primary.name: old.release.version,
            first.name: __version__,
            second.name: __version__,
        }

        upgrade(cluster, primary)
        ledger.wait_for_writes(30)
        audit = ledger.audit(cluster.wait_whole())
    audit.expect_no_loss()
    assert [node for node, _ in audit.epochs()][:3] == [primary.name, first.name, primary.name]
    expect_upgraded(old, state)
    if cluster.primary() is not primary:  # on a slow machine its new node process can miss the lease
        do(primary, "switchover", "--to", primary.name)
    assert still_missing(interface, old) == set()
    expect_old_command_line_works(old)


def make_choices(node):
    """Set what `upgrade check` asks for."""
    for choice in ("synchronous_mode_strict=false", "commit_wait=auto", "api_certificates=members"):
        node.command("config", "set", choice, "--yes")


def upgrade(cluster, node):
    """Restart the node process alone, as the playbook does. A standby keeps running under the old guard."""
    standby, before = node is not cluster.primary(), (node.postmaster, node.guard())
    assert node.end(signal.SIGTERM) == 0
    node.installation = THIS
    node.start()
    cluster.wait_until(lambda: shown(node)["version"] == __version__, 30, f"{node.name} runs the new version")
    cluster.wait_whole()
    assert not standby or (node.postmaster, node.guard()) == before


@contextmanager
def only_candidate(cluster, candidate, *, raft_leader):
    """Make `candidate` the only synchronous standby, and so the only member that the next election can promote."""
    (other,) = (node for node in cluster.standbys() if node is not candidate)
    with tagged(cluster, other, failover_priority=0):
        cluster.wait_until(
            lambda: waited_for(cluster) == (1, {candidate.name}), 30, "only the candidate is synchronous"
        )
        cluster.lead(raft_leader)
        yield
