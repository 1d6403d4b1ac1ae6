"""The commands of state format 3 for backups, Citus and declared drops, and states in which they apply."""

from appliance.cluster.apply import apply
from appliance.cluster.backup.commands import (
    BeginDamagedRestore,
    BeginRepositoryTask,
    DiscardArtifacts,
    KeepArtifact,
    NameSecondStanza,
    NoteAssessedCatalog,
    RestoreVerified,
    ShareStanza,
)
from appliance.cluster.backup.values import Artifact, Attempt, Damage, Selection, Task
from appliance.cluster.citus.commands import AcknowledgeRestores
from appliance.cluster.commands import BeginBootstrap, BootstrapDamaged
from appliance.cluster.declared.commands import DeclareDrops, EndDrops
from appliance.cluster.declared.values import Drop
from appliance.cluster.integrity.commands import BeginPageCheck, EndPageCheck, NoteDamage
from appliance.cluster.integrity.values import DamagedFile, MemberDamage, Run, Scope
from appliance.cluster.joint.commands import BeginJoint, ClearBarrier, FailJoint, ReachBarrier
from appliance.cluster.joint.values import DRAINED, READY, JointKind
from appliance.cluster.records import OperationKind
from appliance.cluster.sites.commands import BeginSlotHandover, FollowSlots
from appliance.cluster.slots.values import KeptSlot, SlotSpec
from appliance.cluster.state import ClusterState
from appliance.cluster.upgrade.commands import BeginCurrentUpgrade, ChangeCurrent, EndSubscriptions
from appliance.cluster.upgrade.values import Generation
from appliance.frozen import replace
from tests.unit.cluster import citus, joints, sites, upgrades
from tests.unit.cluster.backups import CATALOG, ORDER, STAGED, enabled, restore, staging
from tests.unit.cluster.building import AT, BACKUP, PLAN, STANZA, state

COMMANDS = {
    *(NoteAssessedCatalog, BeginRepositoryTask, BeginDamagedRestore, RestoreVerified, BootstrapDamaged),
    *(AcknowledgeRestores, DeclareDrops, EndDrops, NameSecondStanza, KeepArtifact, DiscardArtifacts),
    *(ShareStanza, BeginPageCheck, NoteDamage, EndPageCheck),
    *(BeginJoint, ReachBarrier, ClearBarrier, FailJoint, BeginSlotHandover, FollowSlots),
    *(BeginCurrentUpgrade, ChangeCurrent, EndSubscriptions),
}
VERIFY = BeginPageCheck("v1", OperationKind.VERIFY, Scope(), ORDER)
DAMAGED = MemberDamage("inc-pg2", (DamagedFile("base/5/20000", (Run(3, 2),), 2, ("zeroed",)),))
OPEN = BeginRepositoryTask("o1", OperationKind.OPEN, Task("pg2", plan=PLAN), ORDER)
_NOT_CURRENT = upgrades.changing(upgrades.kept_current(), problem="the schema was changed")
OPENED = KeepArtifact(Artifact("o1", "copy", "pg2", 9e9, plan=PLAN, dsn="port=2"), "opened", AT)


def with_second():
    first = enabled()
    document = {**first.config.document, "backup": {"enabled": True, "second": True}}
    return replace(first, config=replace(first.config, document=document))


def _preparing():
    (first, steps), _ = joints.citus_upgrade()
    ready = apply(first, steps[0]).state
    return ready, apply(ready, ClearBarrier("u", READY, 1.0)).state


def phases():
    return [
        enabled(),
        staging(),
        enabled(sites.following()),
        apply(apply(with_second(), VERIFY).state, OPEN).state,
        enabled(citus.coordinator(), restored_timeline=2),
        sites.linked(),
        replace(upgrades.kept_current(), generation=Generation(1, 17, subscribed=True)),
        *_preparing(),
        ClusterState(members=state().members),
    ]


def next_step(present, tape):
    version = present.config.version
    document = {**present.config.document, "databases": {"shop": {"absent": True}}}
    return tape.pick(
        NoteAssessedCatalog(STANZA, tape.pick(0, 1), CATALOG, (Damage(BACKUP.label, "pages", "invalid pages"),)),
        BeginRepositoryTask("e1", OperationKind.EXPIRE, Task("pg1"), ORDER),
        BeginDamagedRestore("r1", OperationKind.RESTORE, restore().task, ORDER),
        RestoreVerified("r1", STAGED, AT, "the last commit"),
        BootstrapDamaged(BeginBootstrap("shop", "pg1", {}), PLAN),
        AcknowledgeRestores({"group0": 2}),
        DeclareDrops(version, document, tape.pick(3, 4), (Drop(("databases", "shop"), "16384", version + 1),)),
        EndDrops(present.drops),
        NameSecondStanza(1.0),
        replace(
            OPEN, kind=OperationKind.EXTRACT, selection=Selection("shop", into="new"), second=tape.pick(False, True)
        ),
        joints.begin(present, JointKind.RESTORE, restore()),
        ReachBarrier("u", DRAINED),
        ClearBarrier("u", READY, 1.0),
        FailJoint("u", READY, tape.pick(0, READY), "why"),
        BeginSlotHandover("h1", 1),
        FollowSlots((2, 0, 9), (KeptSlot("feed", "a1", SlotSpec("app", "pgoutput"), 5),)),
        upgrades.BEGIN_CURRENT,
        _NOT_CURRENT,
        EndSubscriptions(1),
        OPENED,
        VERIFY,
        ShareStanza("east-12345678", 2, 5.0),
        NoteDamage("v1", 4, {"pg2": tape.pick(DAMAGED, MemberDamage("inc-pg2"))}, 1.0, AT),
        EndPageCheck("v1", 4, Attempt(False, 2.0, 1.0, "damaged"), complete=True, at=AT),
        DiscardArtifacts("o1", tape.pick("copy", "database"), ORDER),
    )
