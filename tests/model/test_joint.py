"""R30: an exhaustive search over two clusters, with the product's own `apply` and its Raft leader's rule.

A cluster may act on any standing that its peer has ever had, time out or be cancelled at any moment, and try to elect.
"""

import pytest

from appliance.cluster.apply import apply
from appliance.cluster.commands import AdvanceOperation, OpenElection
from appliance.cluster.config import Policy
from appliance.cluster.joint import steps
from appliance.cluster.joint.values import DECISION, DONE
from appliance.cluster.records import Phase
from appliance.cluster.upgrade.commands import FailUpgrade
from appliance.frozen import replace
from appliance.ha.leader.joint import advance_joint
from appliance.ha.model.linked.links import Linked, LinkSeen
from appliance.ha.model.reports import LeaderSeen
from appliance.ha.model.situation import Situation
from tests.unit.cluster import joints

SCENARIOS = (joints.citus_restore, joints.citus_upgrade, joints.site_upgrade)


def _replaced(state):
    return bool(state.generation.number or state.backups.restored_timeline)


def _standing(state):
    return replace(state.joint.standing, problem="failed" * bool(state.joint.standing.problem))


def _commands(state, own, heard):
    yield from own
    upgrade, (link,) = state.upgrade, state.joint.links
    yield FailUpgrade(1, upgrade.stage, "why") if upgrade else AdvanceOperation("r1", Phase.FAILED, "", "why")
    if not _replaced(state) and not state.joint.ended and state.election is None:
        yield OpenElection(state.epoch + 1, state.appointment.epoch, "why")
    for standing in heard:
        for waited_s in (0.0, 1e6):
            linked = Linked({link: LinkSeen(state.links[link].card, True, waited_s, joint=standing)})
            plan = advance_joint(
                Situation(state, {}, LeaderSeen(waited_s, None), Policy(), wall_s=waited_s, linked=linked)
            )
            yield from plan.commands if plan else ()


def _search(scenario):
    """Return the final results. The world is each cluster's state, and the standings that it has had."""
    states, own = zip(*scenario(), strict=True)
    left, seen, results = [tuple((state, frozenset({None, _standing(state)})) for state in states)], set(), set()
    while left:
        world = left.pop()
        key = tuple(
            (had, s.joint.ended, s.lease, s.epoch, s.upgrade and s.upgrade.stage, s.operations[-1].phase)
            for s, had in world
        )
        if key in seen:
            continue
        seen.add(key)
        (leader, _), (other, _) = world
        assert _replaced(leader) or not _replaced(other), "a cluster is ahead of the decision"
        assert not (_replaced(leader) and other.joint.ended and not _replaced(other)), "a cluster stays behind"
        assert leader.operations[-1].phase is not Phase.DONE or other.joint.standing.reached == DONE
        if _replaced(leader) and other.standby is None and other.joint.standing.cleared < DECISION:
            assert other.primary is None, "the old data still serve"
        if leader.joint.ended and other.joint.ended:
            results.add((_replaced(leader), leader.operations[-1].phase))
        for at, (state, had) in enumerate(world):
            for command in _commands(state, own[at], world[1 - at][1]):
                done = apply(state, command)
                assert done.defect is None
                if done.refused is None:
                    left.append((*world[:at], (done.state, had | {_standing(done.state)}), *world[at + 1 :]))
    return results


@pytest.mark.gate("R30")
@pytest.mark.parametrize("scenario", SCENARIOS)
def test_all_clusters_or_none_replace_their_data(scenario):
    assert _search(scenario) == {(False, Phase.FAILED), (True, Phase.FAILED), (True, Phase.DONE)}


@pytest.mark.parametrize("scenario", SCENARIOS)
def test_the_promise_cannot_be_left_out(scenario, monkeypatch):
    monkeypatch.setattr(steps, "_has_promised", lambda *_: False)
    with pytest.raises(AssertionError, match="stays behind"):
        _search(scenario)
