"""The checks of `backup now`, `backup drill` and `restore` that need no repository."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from appliance.cluster.backup.values import Target
from appliance.cluster.commands import AdvanceOperation, SetMaintenance, SetTags
from appliance.cluster.records import Config, Phase, Right
from appliance.cluster.values import NodeRole
from appliance.features.backup.rules.admission import BackupRequest, DrillRequest, RestoreRequest, candidates
from appliance.features.backup.rules.messages import BackupAnswer
from appliance.features.backup.runtime.examine import ways_back
from appliance.ha.admission.spec import RequestContext
from appliance.ha.leader.backup_members import drill_member
from appliance.ha.leader.operations import spec_of
from appliance.ha.model.backup.archiving import Archived
from appliance.ha.model.observation import PlaceSeen, StorageSeen
from appliance.ha.model.replicas import Replicas
from appliance.ha.model.requests import Pause
from appliance.node.runtime.cluster_access import Unanswered
from tests.unit.cluster.backups import CATALOG, NOW_S, ORDER, after, backup, enabled, restored, staging
from tests.unit.cluster.building import (
    AT,
    LSN,
    PLAN,
    REST,
    member,
    state,
    sync,
    vacant,
    with_members,
    working,
)
from tests.unit.ha.building import ALL, heard, report

ARCHIVING = ALL | heard(report("pg1", archived=Archived(2, LSN)))
RESTORE = RestoreRequest(Target())
BACKING_UP = after(enabled(), backup())
FAILSAFE = vacant(sync=(sync(1, "pg2", failsafe=True),), config=Config(1, {"failsafe_mode": True}))


def context(present, reports=ARCHIVING, right=Right.ADMIN):
    replicas = Replicas("pg1", {}, frozenset())
    return RequestContext("x1", ORDER, right, False, present, reports, replicas, NOW_S, 1.0, lambda _: "")


def refusals(wish, *arguments):
    return [check.code for check in spec_of(wish.kind).admit(wish, context(*arguments)) if not check.ok]


@pytest.mark.parametrize(
    ("wish", "present"),
    [
        (BackupRequest(full=True), enabled()),
        (DrillRequest(), enabled()),
        (replace(RESTORE, member="pg3", plan=PLAN, delta=True), enabled()),
        (replace(RESTORE, member="pg1", plan=PLAN), BACKING_UP),
        (replace(RESTORE, member="pg2", plan=PLAN), enabled(vacant())),
    ],
    ids=["backup", "drill", "delta", "restore during a backup", "restore without a primary"],
)
def test_an_admitted_request_is_applied(wish, present):
    assert refusals(wish, present) == []
    started = after(present, spec_of(wish.kind).to_command(wish, context(present))).running_task()
    assert (started.id, started.kind, started.requester) == ("x1", wish.kind, "anna")
    assert (started.task.full, started.task.delta) == (getattr(wish, "full", False), getattr(wish, "delta", False))


@pytest.mark.parametrize(
    ("wish", "arguments", "code"),
    [
        (BackupRequest(), (state(),), "backup.disabled"),
        (BackupRequest(), (enabled(stanza=""),), "backup.disabled"),
        (BackupRequest(), (enabled(), ALL), "backup.not_archiving"),
        (BackupRequest(), (enabled(vacant()),), "backup.not_archiving"),
        (BackupRequest(), (BACKING_UP,), "operation.running"),
        (DrillRequest(), (BACKING_UP,), "operation.running"),
        (DrillRequest(), (enabled(catalog=replace(CATALOG, windows=())),), "backup.none"),
        (DrillRequest(), (enabled(vacant()), {}), "member.unreachable"),
        (RESTORE, (enabled(), ARCHIVING, Right.OPERATE), "access.right"),
        (RESTORE, (state(),), "backup.disabled"),
        (RESTORE, (enabled(), {}), "restore.member"),
        (replace(RESTORE, member="pg9"), (enabled(),), "restore.member"),
        (replace(RESTORE, member="pg1", delta=True), (enabled(),), "restore.member"),
        (replace(RESTORE, delta=True), (enabled(vacant()),), "restore.member"),
        (RESTORE, (enabled(state(pause=REST)),), "cluster.paused"),
        (RESTORE, (enabled(working()),), "operation.running"),
        (RESTORE, (staging(),), "operation.running"),
        (RESTORE, (enabled(FAILSAFE),), "failsafe.votes_missing"),
    ],
    ids=lambda value: value if isinstance(value, str) else getattr(value, "kind", ""),
)
def test_a_request_is_refused(wish, arguments, code):
    assert refusals(wish, *arguments) == [code]


def with_free(**free_bytes):
    return heard(*(report(name, storage=StorageSeen(PlaceSeen(free_bytes=n))) for name, n in free_bytes.items()))


@pytest.mark.parametrize(
    ("present", "responds", "ok", "words"),
    [
        (enabled(), True, True, "will be overwritten"),
        (enabled(), False, False, "could not be checked"),
        (enabled(vacant()), True, False, "reinit pg3 --in-place"),
        (enabled(catalog=None), True, False, "reinit pg3 --in-place"),
        (after(enabled(vacant()), SetMaintenance("pg3", REST)), False, True, "in maintenance"),
    ],
)
def test_a_restore_needs_a_known_way_back_for_a_member_that_fits_only_in_place(present, responds, ok, words):
    def ask_each(questions, _limit_s):
        answer = BackupAnswer() if questions["pg3"].delta else BackupAnswer("too large", "restore.space")
        return {"pg3": answer if responds else Unanswered("timed out")}

    given = context(present, with_free(pg1=1 << 50, pg3=0))
    cluster = SimpleNamespace(ask_each=ask_each)
    (check,) = ways_back(PLAN, "pg2", given, cluster, unproven=False, until_s=0.0)
    assert (check.ok, words in check.detail) == (ok, True)


@pytest.mark.parametrize(
    ("pg1", "pg2", "pg3", "chosen"), [(1 << 50, 0, 1 << 49, "pg3"), (1 << 50, 0, 1, "pg1"), (2, 1, 0, "pg2")]
)
def test_a_drill_runs_on_the_primary_only_if_it_alone_has_space(pg1, pg2, pg3, chosen):
    given = context(enabled(), with_free(pg1=pg1, pg2=pg2, pg3=pg3))
    assert drill_member(given.state, given.reports, given.policy) == chosen


def test_standbys_restore_first_and_the_one_with_more_space_before_the_other():
    free = {"pg1": 900, "pg2": 10, "pg3": 20}
    reports = heard(*(report(n, storage=StorageSeen(PlaceSeen(free_bytes=gib << 30))) for n, gib in free.items()))
    assert candidates(RESTORE, context(enabled(), reports)) == ["pg3", "pg2", "pg1"]


@pytest.mark.parametrize(
    "present",
    [
        after(enabled(), SetTags("pg2", {"nofailover": True})),
        after(enabled(), SetMaintenance("pg2", REST)),
        with_members(enabled(), member("pg2", NodeRole.WITNESS)),
        with_members(enabled(), member("pg2", leaving=True)),
        after(restored(), AdvanceOperation("r1", Phase.FAILED, AT)),
    ],
    ids=["nofailover", "maintenance", "witness", "leaving", "the last restore is not installed"],
)
def test_a_member_does_not_restore(present):
    assert sorted(candidates(RESTORE, context(present))) == ["pg1", "pg3"]


def test_r14_a_restore_skips_the_timeline_of_a_standby_that_was_promoted_by_hand():
    taken = enabled().highest_timeline + 1
    reports = heard(report("pg1"), report("pg2"), report("pg3", timeline=taken))
    assert spec_of("restore").to_command(RESTORE, context(enabled(), reports)).task.timeline == taken + 1


def test_r19_a_pause_is_refused_during_a_restore():
    checks = spec_of("pause").checks(Pause(), context(staging()))
    assert [check.code for check in checks if not check.ok] == ["operation.running"]
