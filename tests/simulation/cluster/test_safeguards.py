"""The invariants on votes and on remedies hold, and each is broken by the rules of release 0.5.0."""

import pytest

from appliance.ha.admission import members as admission
from appliance.ha.agent import remedies
from appliance.ha.leader import raft_membership
from appliance.node.membership import join_server
from tests.model.clauses import constant, everywhere
from tests.simulation.cluster.effects import REPEATS
from tests.simulation.cluster.profiles import Profile
from tests.simulation.cluster.wal import Directory
from tests.simulation.cluster.world import World, lines
from tests.simulation.raft.checks import Violation

DOCUMENT = {"synchronous_mode": "quorum"}
MEMBERS = Profile("directed", document=DOCUMENT, changes_members=True)
RESTORED = Profile("directed", document=DOCUMENT, restored=True, hurt_s=0.0)

# Each restores the behavior of release 0.5.0.
JOIN_WITHOUT_A_CHECK = everywhere("check_replacement", constant(()), join_server)
EVERY_REWIND_HELPS = everywhere("has_helped", constant(True), remedies)


def with_a_voter_down(request):
    world = World(1, "directed", profile=MEMBERS)
    with world.formed():
        world.members.lose("n3", 20.0)
        request(world)
        world.schedule.run(world.now_s + 15.0)
        world.members.finish()
        world.until(lambda: not world.problem(), 60.0)
    return world


def test_a_join_is_refused_while_the_quorum_needs_the_old_host_and_accepted_later():
    def replace_twice(world):
        assert "quorum.kept" in world.members.replace("n2")
        world.until(lambda: not world.problem(), 60.0)
        assert world.members.replace("n2") == ""

    world = with_a_voter_down(replace_twice)
    assert [each.member for each in world.leader().view().state.access.revoked_keys] == ["n2"]


def test_the_join_of_0_5_0_turns_a_working_quorum_into_none(monkeypatch):
    JOIN_WITHOUT_A_CHECK(monkeypatch)
    with pytest.raises(Violation, match="BindKey turns a working quorum into none"):
        with_a_voter_down(lambda world: world.members.replace("n2"))


def test_a_removal_without_the_check_turns_a_working_quorum_into_none(monkeypatch):
    everywhere("quorum_problem", constant(None), admission, raft_membership)(monkeypatch)
    monkeypatch.setattr("appliance.ha.admission.maintenance.why_commits_would_block", lambda *_: None)
    with pytest.raises(Violation, match=r"voters \['n1', 'n3'\] turns a working quorum into none"):
        with_a_voter_down(lambda world: world.members.remove("n2"))


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_random_runs_find_the_join_of_0_5_0(monkeypatch):
    JOIN_WITHOUT_A_CHECK(monkeypatch)
    assert any("working quorum" in (World(seed, "members").run().violation or "") for seed in range(20))


def test_a_rewind_without_effect_is_followed_by_a_clone():
    result = World(1, "directed", profile=RESTORED).run()
    assert result.violation is None, "\n".join(list(lines(result))[-60:])
    assert (result.counts["rewind without effect"], result.counts["clone"]) == (1, 2)


def test_the_endless_rewind_of_0_5_0_is_an_action_without_effect(monkeypatch):
    EVERY_REWIND_HELPS(monkeypatch)
    violation = World(1, "directed", profile=RESTORED).run().violation
    assert "times on n2 and changed nothing" in violation


def fail_over(*faults):
    """Lose the primary's host while the given faults last for a minute on each host."""
    world = World(1, "directed", profile=Profile("directed", document=DOCUMENT))
    with world.formed():
        old = world.primary().host
        for host in world.hosts.values():
            for fault in faults:
                setattr(host, fault, world.now_s + 60.0)
            if host is not old and "starts_fail_until_s" in faults:
                host.server.end()
        world.power_off(old)
        world.schedule.run(world.now_s + 70.0)
        world.start(old.name)
        world.until(lambda: not world.problem(), 120.0)
    return world


@pytest.mark.parametrize(
    ("fault", "event"),
    [("checkpoints_fail_until_s", "checkpoint failed"), ("starts_fail_until_s", "start failed")],
)
def test_an_action_that_fails_again_and_again_does_not_count_as_a_success(fault, event):
    assert fail_over(fault).counts[event] > REPEATS


def test_a_checkpoint_that_succeeds_without_effect_is_a_violation(monkeypatch):
    complete = Directory.checkpoint

    def only_on_the_first_timeline(directory):
        if directory.wal.timeline == 1:
            complete(directory)

    monkeypatch.setattr(Directory, "checkpoint", only_on_the_first_timeline)
    with pytest.raises(Violation, match=r"Checkpoint.* changed nothing"):
        fail_over()
