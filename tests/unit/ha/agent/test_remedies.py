"""A remedy that succeeds and changes nothing gives way to the next one, or is reported and paused."""

from dataclasses import replace

import pytest

from appliance.ha.agent import decide as rules
from appliance.ha.agent import remedies
from appliance.ha.agent.alerts import alerts
from appliance.ha.agent.decide import decide
from appliance.ha.model.actions import Clone, DiscardReplaced, FinishJob, Rewind, StopMode, StopPostgres
from appliance.ha.model.disk.directory_kind import DirectoryKind
from appliance.ha.model.observation import Notes
from appliance.ha.model.remedies import Remedy
from appliance.node.agent.remedy_log import RemedyLog
from tests.unit.cluster.building import state
from tests.unit.ha.agent.test_decide import ASTRAY
from tests.unit.ha.agent.test_replacement import BESIDE, DELTA, ENABLED, backed_up, waiting
from tests.unit.ha.building import FORKED, LEAVING, POLICY, instance, job, standby, stopped

REWINDABLE = waiting(Notes(epoch=4, pledge=4))


class Node:
    """Performs each decision with success, and leaves the observation as it was."""

    def __init__(self, present, policy=POLICY):
        self.state, self.policy, self.log, self.now_s = present, policy, RemedyLog(), 0.0

    def observe(self, seen):
        return replace(seen, ineffective=self.log.ineffective(self.state, seen, self.now_s))

    def step(self, seen, *, fails=False):
        decision = decide(self.state, self.observe(seen), self.policy)
        for action in decision.actions:
            self.log.record(action, decision.rule, self.state, seen, self.now_s)
        ended = replace(seen, job=job(running=False, failed=fails))
        self.log.record(FinishJob(), "finish_job", self.state, ended, self.now_s)
        self.now_s += 10.0
        return decision.actions


def test_a_rewind_without_effect_is_followed_by_a_clone_beside_the_old_directory():
    node = Node(LEAVING)
    assert [node.step(REWINDABLE), node.step(REWINDABLE)] == [(Rewind("pg1", 2),), BESIDE]


def test_a_rewind_that_failed_or_has_helped_is_tried_again():
    node = Node(LEAVING)
    assert node.step(REWINDABLE, fails=True) == node.step(REWINDABLE) == (Rewind("pg1", 2),)
    assert not node.observe(standby("pg3")).ineffective
    assert node.step(REWINDABLE) == (Rewind("pg1", 2),)


def test_a_new_primary_gets_a_new_rewind():
    node = Node(LEAVING)
    node.step(REWINDABLE)
    node.state = replace(LEAVING, appointment=replace(LEAVING.appointment, timeline=3))
    assert not node.observe(REWINDABLE).ineffective


def test_a_restore_after_which_the_member_does_not_stream_is_followed_by_a_clone():
    node = Node(backed_up(), ENABLED)
    assert [node.step(waiting()), node.step(waiting())] == [DELTA, BESIDE]


@pytest.mark.parametrize(
    ("remedy", "present", "seen", "action"),
    [
        (Remedy.CLONE, LEAVING, waiting(), Clone("pg1")),
        (Remedy.RESTART, FORKED, ASTRAY, StopPostgres(StopMode.FAST)),
        (Remedy.RESTART, state(), standby(instance=instance(too_small=("x",))), StopPostgres(StopMode.FAST)),
        (Remedy.DISCARD, state(), standby(replaced_kept_s=4000.0), DiscardReplaced()),
    ],
)
def test_a_last_way_without_effect_is_reported_and_paused_for_ever_longer(remedy, present, seen, action):
    node = Node(present)
    times = [number * 10 for number in range(50) if node.step(seen) == (action,)]
    first = times[: remedies.ATTEMPTS[remedy]]
    assert times == [*first, first[-1] + 60, first[-1] + 180, first[-1] + 420]
    assert [alert.code for alert in alerts(present, node.observe(seen))] == ["member.remedy_ineffective"]


def test_a_member_that_has_lost_its_copy_is_cloned_at_once():
    node = Node(LEAVING)
    assert [node.step(waiting()) for _ in range(4)] == [BESIDE, BESIDE, BESIDE, ()]
    assert node.step(stopped(waiting(), kind=DirectoryKind.MISSING)) == BESIDE


def test_restarts_after_which_replay_advances_are_not_held_back():
    node = Node(state())
    for lsn in range(1000, 1005):
        assert node.step(standby(instance=instance(too_small=("x",), replayed_lsn=lsn)))


def test_the_named_rules_exist():
    assert {rule.__name__ for rule in rules.RULES} >= remedies._RESTART_RULES | remedies._DISCARD_RULES
