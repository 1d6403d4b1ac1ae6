"""Admission and `apply` agree with the declared conflicts, for every request during every operation."""

import pytest

from appliance.cluster.apply import apply
from appliance.cluster.backup.values import Selection, Task
from appliance.cluster.commands import EndStep
from appliance.cluster.integrity.values import Integrity
from appliance.cluster.links.values import LinkKind
from appliance.cluster.records import PAGE_CHECKS, Operation, OperationKind, Phase, RestartWish, RouterToken, Step
from appliance.cluster.upgrade.values import Stage
from appliance.features.adopt.rules.admission import AdoptRequest
from appliance.features.backup.rules.admission import (
    BackupRequest,
    CheckRequest,
    DrillRequest,
    ExpireRequest,
    PinRequest,
    UnpinRequest,
    VerifyRequest,
)
from appliance.features.backup.rules.recovery import CloseRequest, ExtractRequest, FindRequest, OpenRequest
from appliance.features.citus.rules.admission import AcknowledgeRequest, RebalanceRequest, RemoveGroupRequest
from appliance.features.integrity.rules import RepairPages, VerifyPages
from appliance.features.link.rules.admission import AcceptRequest, InviteRequest, RemoveRequest
from appliance.features.reload.rules import ReloadRequest
from appliance.features.router.rules.admission import InviteRouter, RevokeRouter
from appliance.features.sites.rules.admission import ForceRequest, SiteSwitchover
from appliance.features.slots.rules.admission import DropSlot
from appliance.features.standby.rules.admission import ForcePromotion
from appliance.features.upgrade.rules.admission import UpgradeRequest
from appliance.features.zones.rules.admission import DropLostRequest, ZoneRequest
from appliance.frozen import replace
from appliance.ha.leader.operations import KINDS, spec_of
from appliance.ha.leader.plan import plan
from appliance.ha.leader.rolling import MISSED_S, begin_scheduled
from appliance.ha.model import conflicts, requests
from appliance.ha.model.backup.archiving import Archived
from appliance.ha.model.conflicts import Outcome
from appliance.ha.model.linked.links import Progress
from appliance.ha.model.observation import LostSeen
from appliance.ha.model.replicas import Replicas
from appliance.ha.model.upgrade import UpgradeRecord, UpgradeSeen
from tests.unit.cluster import adoptions, citus, sites, standbys, upgrades, zones
from tests.unit.cluster.backups import enabled
from tests.unit.cluster.building import API_TOKEN, LSN, NAMES, PLAN, REST, state, working
from tests.unit.cluster.format_3 import DAMAGED, OPENED
from tests.unit.features.backup.test_admission import RESTORE, context
from tests.unit.features.citus.test_restores import restored_worker
from tests.unit.features.sites.building import linked
from tests.unit.features.slots.building import keeping
from tests.unit.ha.building import ALL, heard, report, situation, turn

PG2 = RestartWish(("pg2",))
PLAIN = enabled()
UNFINISHED = upgrades.in_stage(Stage.UNFINISHED)
SCHEDULED = working().operations[1]
CASES = {
    "switchover": (requests.Switchover("pg2"), PLAIN),
    "switchover to any": (requests.Switchover(), PLAIN),
    "scheduled switchover": (requests.Switchover("pg2", due_unix_s=2e9), PLAIN),
    "standby leader": (requests.Switchover("pg2"), standbys.following()),
    "failover": (requests.Failover("pg2"), PLAIN),
    "restart": (requests.Restart(PG2), PLAIN),
    "restart primary": (requests.Restart(RestartWish(role="primary")), PLAIN),
    "scheduled restart": (requests.Restart(PG2, 2e9), PLAIN),
    "reload": (ReloadRequest(PG2), PLAIN),
    "reinit": (requests.Reinit("pg2"), PLAIN),
    "reinit from backup": (requests.Reinit("pg2", from_backup=True, plan=PLAN), PLAIN),
    "cancel": (requests.Cancel(SCHEDULED.id), state(operations=(SCHEDULED,))),
    "pause": (requests.Pause(), PLAIN),
    "resume": (requests.Resume(), state(pause=REST)),
    "maintenance": (requests.Maintain("pg2", True), PLAIN),
    "maintenance of primary": (requests.Maintain("pg1", True), PLAIN),
    "tag": (requests.Tag("pg2", {"nofailover": True}), PLAIN),
    "remove": (requests.Remove("pg2", force=True), PLAIN),
    "raft transfer": (requests.TransferRaft("pg2"), PLAIN),
    "add token": (requests.GiveToken(API_TOKEN), PLAIN),
    "revoke token": (requests.RevokeToken(API_TOKEN.id), state(api_tokens=(API_TOKEN,))),
    "configure": (requests.Configure({"ttl": "8s"}), PLAIN),
    "disable backups": (requests.Configure({"backup": {"enabled": False}}), PLAIN),
    "demote": (requests.Configure({"standby_cluster": standbys.SECTION}), standbys.writable()),
    "demote without backups": (requests.Configure({"standby_cluster": standbys.SECTION, "backup": None}), PLAIN),
    "promote": (requests.Configure({"standby_cluster": None}), standbys.following()),
    "force promotion": (ForcePromotion(), standbys.following()),
    "backup": (BackupRequest(), PLAIN),
    "drill": (DrillRequest(), PLAIN),
    "check": (CheckRequest(), PLAIN),
    **{r.kind: (r, PLAIN) for r in (ExpireRequest(), VerifyRequest(), PinRequest("a"), UnpinRequest("a"))},
    **{r.__name__: (r(Selection()), PLAIN) for r in (FindRequest, OpenRequest, ExtractRequest)},
    "verify": (VerifyPages(), PLAIN),
    "repair": (RepairPages(), replace(PLAIN, integrity=Integrity(members={"pg2": DAMAGED}))),
    "close": (CloseRequest(), replace(PLAIN, backups=replace(PLAIN.backups, artifacts=(OPENED.artifact,)))),
    "restore": (replace(RESTORE, member="pg2", plan=PLAN), PLAIN),
    "finish adoption": (AdoptRequest("finish"), adoptions.adopted()),
    "undo adoption": (AdoptRequest("undo", "pg1"), adoptions.adopted()),
    "drop slot": (DropSlot("cdc"), keeping()),
    "upgrade": (UpgradeRequest("start", 17), PLAIN),
    "finish upgrade": (UpgradeRequest("finish"), UNFINISHED),
    "early rollback": (UpgradeRequest("rollback"), upgrades.in_stage(Stage.PREPARE)),
    "rollback": (UpgradeRequest("rollback", allow_data_loss=True), UNFINISHED),
    "zone out": (ZoneRequest("west", True), zones.stretched()),
    "zone of primary out": (ZoneRequest("east", True), zones.stretched()),
    "drop lost": (DropLostRequest(), zones.stretched()),
    "invite": (InviteRequest(sites.INVITATION.link), PLAIN),
    "accept": (AcceptRequest(sites.SITE, LinkKind.SITE, "secret", sites.card()), PLAIN),
    "invite router": (InviteRouter(WEB := RouterToken("r1", "web", ("app",), "d")), PLAIN),
    "revoke router": (RevokeRouter("web"), replace(PLAIN, router_tokens=(WEB,))),
    "unlink": (RemoveRequest("west"), sites.linked()),
    "site switchover": (SiteSwitchover("west"), sites.linked()),
    "site promote": (ForceRequest(True), sites.following()),
    "rebalance": (RebalanceRequest(), citus.coordinator()),
    "remove group": (RemoveGroupRequest("group1"), citus.coordinator()),
    "acknowledge": (AcknowledgeRequest(), restored_worker(citus.coordinator(), 5)),
}
"""Each request, with a state in which it is accepted."""
_AGAINST_SWITCHOVER = {"switchover", "failover", "restart", "reload", "reinit", "restore"}
ONLY_ADMISSION_REFUSES = {
    "repair": {"switchover", "failover", "restart", "reload", "reinit", "restore", "upgrade"},
    "pause": {"restore"},
    "remove": {"switchover", "failover", "restore"},
    # `apply` checks these when their switchover starts.
    "scheduled switchover": _AGAINST_SWITCHOVER,
    "maintenance of primary": _AGAINST_SWITCHOVER,
    "zone of primary out": _AGAINST_SWITCHOVER,
}
UPGRADES = [replace(each.upgrade, operation="other") for each in upgrades.phases() if each.upgrade and each.under_way]


def operations(kind):
    """Yield this kind of operation on each member, in every form that an outcome distinguishes."""
    base = Operation("other", kind, "anna", "", "", "", 4, Phase.RUNNING)
    for name in NAMES:
        if kind.moves_primary:
            yield replace(base, source="pg1", target=name, phase=Phase.REQUESTED)
        elif kind in {"restart", "reload", "reinit"}:
            for step in (Step(name), Step(name, "old"), Step(name, "old", by_switchover=True)):
                yield replace(base, steps=(step,))
            if kind == "reinit":
                yield replace(base, target=name, steps=(Step(name, "old"),), task=Task(name))
        elif kind == "restore":
            for phase in (Phase.RUNNING, Phase.STOPPING, Phase.PROMOTING):
                yield replace(base, source="pg1", target=name, task=Task(name), phase=phase)
        else:
            yield replace(base, task=Task(name))


def during(kind, idle):
    if kind is not OperationKind.UPGRADE:
        return [replace(idle, operations=(*idle.operations, other)) for other in operations(kind)]
    own = Operation("other", kind, "anna", "", "", "", 4, Phase.RUNNING)
    kept = tuple(other for other in idle.operations if other.kind is not kind)
    stages = [replace(idle.upgrade, operation=own.id)] if idle.upgrade else UPGRADES
    return [replace(idle, operations=(*kept, own), upgrade=upgrade) for upgrade in stages]


def healthy(present):
    """Return a context whose reports satisfy every request."""
    facts = {
        "archived": Archived(2, LSN),
        "certificate": object(),
        "lost": LostSeen("z1", "/lost", sites.END, None),
        "server_version": 150000,
        "upgrade": UpgradeSeen(UpgradeRecord(1), stopped=upgrades.KEPT),
    }
    reports = heard(*(report(name, primary=name == present.primary, **facts) for name in present.members))
    replicas = Replicas("pg1", dict.fromkeys(present.members, "voter"), frozenset(present.members))
    return replace(
        context(present, reports), replicas=replicas, linked=linked(present, peer=Progress(position=sites.END))
    )


def test_every_request_declares_its_conflicts_and_has_a_case():
    assert [kind for kind in KINDS if spec_of(kind).conflicts is None] == []
    # No operation exists before the bootstrap.
    assert {request.kind for request, _ in CASES.values()} == set(KINDS) - {"bootstrap"}


@pytest.mark.parametrize("name", CASES)
def test_admission_and_apply_agree_with_the_declaration(name):
    request, idle = CASES[name]
    spec, known, only_admission = spec_of(request.kind), healthy(idle), set()
    assert spec.refused_by(spec.admit(request, known)) is None
    for kind in sorted(PAGE_CHECKS):
        busy = replace(
            idle, operations=(*idle.operations, Operation("other", kind, "anna", "", "", "", 4, Phase.RUNNING))
        )
        assert bool(spec.refused_by(spec.admit(request, replace(known, state=busy)))) == (request.kind in PAGE_CHECKS)
    for kind in sorted(set(OperationKind) - PAGE_CHECKS):
        for present in during(kind, idle):
            busy, other = replace(known, state=present), present.operations[-1]
            declared = spec.conflicts_of(request, busy)
            refused, failed = declared.refusals(present), spec.refused_by(spec.admit(request, busy))
            assert bool(failed) == bool(refused), (failed, other)
            if spec.to_command is None:
                continue
            applied = apply(present, spec.to_command(request, busy))
            assert applied.defect is None
            if applied.refused:
                assert refused, (applied.refused, other)
                if spec.refused_by(spec.checks(request, busy)) is None:
                    assert applied.refused.startswith(f"{failed.code}:")
            elif refused:
                only_admission.add(kind)
            else:
                assert (other not in applied.state.under_way) == (declared.against(kind) is Outcome.CANCEL), other
    assert only_admission == ONLY_ADMISSION_REFUSES.get(name, set())


def test_a_declaration_is_enforced_without_a_check_of_its_own():
    spec = replace(spec_of("tag"), conflicts=conflicts.ROLLOUT.on(["pg2"]))
    failed = spec.refused_by(spec.admit(CASES["tag"][0], healthy(working())))
    assert failed.code == "operation.running"
    assert failed.detail.startswith("restart r1 is in progress on pg2")


def test_a_due_restart_waits_without_delaying_the_operation_on_its_member():
    reports = ALL | heard(report("pg2", postmaster_start="new"))
    restarting = turn(OperationKind.RESTART, "pg2")
    now = situation(restarting, reports)
    due = replace(SCHEDULED, wish=PG2, due_unix_s=now.wall_s)
    now = replace(now, state=replace(restarting, operations=(*restarting.operations, due)))
    assert isinstance(plan(now).commands[0], EndStep)
    assert "operation.running" in begin_scheduled(replace(now, wall_s=now.wall_s + MISSED_S + 1)).commands[0].detail
    for _ in range(3):
        now = replace(now, state=zones.after(now.state, *plan(now).commands))
    assert [operation.phase for operation in now.state.operations] == [Phase.DONE, Phase.REQUESTED]
