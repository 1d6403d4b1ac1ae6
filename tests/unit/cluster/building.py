"""States and commands of a small cluster, as values and as Hypothesis strategies."""

from hypothesis import strategies as st

from appliance.cluster.backup.commands import BeginTask, EndTask, NameStanza, NoteCatalog, Restored, RestoreStaged
from appliance.cluster.backup.values import Attempt, Backup, Catalog, RestorePlan, Staged, Target, Task
from appliance.cluster.commands import (
    AbandonBootstrap,
    AddApiToken,
    AdvanceOperation,
    Announce,
    Appoint,
    BeginBootstrap,
    BeginScheduled,
    BeginStep,
    BootstrapFromBackup,
    CancelOperation,
    ChangeSync,
    Depose,
    DropApiToken,
    EndStep,
    FinaliseSync,
    FinishBootstrap,
    IssueToken,
    NotePosition,
    NoteProgress,
    NoteStandstill,
    NoteTold,
    OpenElection,
    Promoted,
    RaiseFormat,
    Rebuild,
    Rebuilt,
    Recovered,
    Release,
    RemoveMember,
    RevokeToken,
    SetConfig,
    SetGuarded,
    SetMaintenance,
    SetPause,
    SetTags,
    StartOperation,
    UseToken,
)
from appliance.cluster.records import (
    AcceptedLoss,
    ApiToken,
    Config,
    JoinToken,
    Operation,
    OperationKind,
    Order,
    Phase,
    Right,
    Standstill,
    Step,
)
from appliance.cluster.slots.commands import AdoptSlots, CancelReset, ForgetSlots
from appliance.cluster.slots.values import KeptSlot, SlotSpec
from appliance.cluster.state import FORMAT, ClusterState
from appliance.cluster.values import (
    ASYNCHRONOUS,
    Appointment,
    Election,
    LeaseStatus,
    Member,
    NodeRole,
    Position,
    Reached,
    Rest,
    SyncSet,
    SyncVersion,
    Timeline,
    Vote,
)
from appliance.frozen import replace

AT = "2026-11-23T05:00:00+00:00"
NAMES = ("pg1", "pg2", "pg3")
LIMIT = 1 << 20
SWITCH = 0x2000000
LSN = 0x3000000
STANZA = "shop-0a1b2c3d"
BACKUP = Backup(
    "20260920-010000F", True, 2, SWITCH + 40, SWITCH + 400, 1_789_866_000.0, 1_789_866_060.0, 1 << 30, 1 << 28
)
PLAN = RestorePlan(STANZA, Target(), BACKUP, 2, (Position(1, SWITCH),), LSN, 1 << 24)


def member(name, role=NodeRole.DATA, **changes):
    n = name[-1]
    base = Member(
        name=name,
        role=role,
        raft=f"10.0.0.{n}:7400",
        api_url=f"http://10.0.0.{n}:8008",
        postgres=f"10.0.0.{n}:5432" if role is not NodeRole.WITNESS else "",
        incarnation=f"inc-{name}" if role is not NodeRole.WITNESS else "",
    )
    return replace(base, **changes)


def new_state(**changes):
    """A cluster that has raised its format, and is not bootstrapped."""
    return ClusterState(**{"format": FORMAT, **changes})


def state(**changes):
    """pg1 is the open primary of epoch 4 on timeline 2; pg2 and pg3 are standbys."""
    base = new_state(
        name="shop",
        system_identifier="7423474350493388827",
        members={name: member(name) for name in NAMES},
        epoch=4,
        appointment=Appointment(
            4, "pg1", "inc-pg1", 2, Position(1, SWITCH), opened=True, holders=frozenset({"pg1", "pg3"})
        ),
        lease=LeaseStatus.HELD,
        timelines=(Timeline(1, 1, "pg3", 0, 0), Timeline(2, 4, "pg1", 1, SWITCH)),
        last_known=Position(2, LSN),
        config=Config(1, {"ttl": "6s", "synchronous_mode": "off"}),
    )
    return replace(base, **changes)


def with_members(base, *members):
    return replace(base, members={**base.members, **{m.name: m for m in members}})


def vacant(**changes):
    """The lease of epoch 4 ran out and election 5 is open."""
    base = state(epoch=5, lease=LeaseStatus.EXPIRED, election=Election(5, "the lease is expired"))
    return replace(base, **changes)


def synchronous(*listed, **changes):
    """The same cluster with commits that wait for `listed`, finalised when it is one: pg2 and pg3 unless said."""
    listed = listed or (sync(1, "pg2", "pg3"),)
    return state(**{"sync": listed, "config": Config(1, {"ttl": "6s"}), **changes})


def working():
    """pg3 is being restarted, pg2 comes next; another restart is scheduled."""
    steps = (Step("pg3", "old"), Step("pg2"))
    restart = Operation("r1", OperationKind.RESTART, "anna", "", "", "", 4, Phase.RUNNING, steps=steps)
    later = Operation("s1", OperationKind.RESTART, "anna", "", "", "", 4, Phase.SCHEDULED, due_unix_s=1e9)
    return state(operations=(restart, later))


def turning():
    """Everybody is about to be restarted, and nobody was yet."""
    steps = (Step("pg3"), Step("pg2"), Step("pg1"))
    return state(
        operations=(Operation("r1", OperationKind.RESTART, "anna", "", "", "", 4, Phase.RUNNING, steps=steps),)
    )


def contested(*listed, **changes):
    """Election 5 is open, and nobody knows whether pg1 still runs."""
    election = Election(5, "pg1 is silent")
    return synchronous(*listed, **{"epoch": 5, "lease": LeaseStatus.CONTESTED, "election": election, **changes})


def vote(node, lsn=LSN, timeline=2, election=5, incarnation=None):
    return Vote(election, node, f"inc-{node}" if incarnation is None else incarnation, Position(timeline, lsn))


def appoint(node, *votes, election=5, timeline=3, wanted=ASYNCHRONOUS):
    return Appoint(election, node, votes, timeline, wanted, "the reason", AT)


def sync(k, *members, version=1, epoch=4, failsafe=False):
    return SyncVersion(version, epoch, SyncSet(k, frozenset(members), failsafe=failsafe))


DOCUMENTS = (
    {"synchronous_mode": "off"},
    {},
    {"ttl": "6s"},
    {"synchronous_mode": "on", "synchronous_node_count": 2},
    {"synchronous_mode_strict": True},
    {"failsafe_mode": True},
    {"failover": {"fencing": "lease"}},
    {"ttl": "1s"},
    {"maximum_lag_on_failover": 0},
    {"maximum_lag_on_failover": float("inf")},
    {"ttl": float("nan")},
    {"ttl": 10**400},
    {"ttl": "9" * 400},
    {"synchronous_mode": []},
    {"postgresql": {"parameters": {"work_mem": None}}},
    {"postgresql": 5},
    {"": {}},
    {"backup": {"enabled": True, "keep": "0d"}},
)
ROLES = (NodeRole.DATA, NodeRole.DATA, NodeRole.WITNESS, NodeRole.LEARNER)
LSNS = (LSN, LSN - 1, LSN + LIMIT, LSN - LIMIT - 1, SWITCH, 0)
TAPES = st.binary(min_size=100, max_size=400)
"""Choices, one byte each: far cheaper than drawing every command, and they shrink as well."""


class Tape:
    """Reads choices from bytes; at the end it always takes the first."""

    def __init__(self, choices):
        self._choices = iter(choices)
        self.left = len(choices)

    def byte(self):
        self.left -= 1
        return next(self._choices, 0)

    def pick(self, *options):
        return options[self.byte() % len(options)]

    def near(self, *known):
        """A number at or around those that the state knows."""
        return self.pick(*known) + self.pick(0, 1, 0, 1, -1, 2)

    def name(self, *likely):
        return self.pick(*likely, *NAMES, "pg4")


def next_command(present, tape):
    """A command that mostly fits the present state, and often just misses it."""
    return tape.pick(*_MAKERS)(present, tape)


def _epoch(present, tape):
    return tape.near(present.appointment.epoch if present.appointment else 0, present.epoch)


def _holder(present, tape):
    return tape.name(*([present.appointment.node] * 4 if present.appointment else []))


def _position(present, tape):
    held = present.appointment
    return Position(tape.near(held.timeline if held else 1, present.highest_timeline), tape.pick(*LSNS))


def _ballot(present, tape):
    """Votes as an honest node casts them, or with something wrong."""
    number = present.election.number if present.election else present.epoch
    node = tape.name()
    known = present.members[node].incarnation if node in present.members else ""
    honest = Vote(number, node, known, Position(present.highest_timeline, LSN))
    wrong = Vote(tape.near(number), tape.name(node), tape.pick(known, "inc-pg2", ""), _position(present, tape))
    return tape.pick(honest, honest, wrong)


def _open_election(present, tape):
    number = tape.pick(present.epoch + 1, tape.near(present.epoch))
    position = tape.pick(None, _position(present, tape))
    return OpenElection(number, _epoch(present, tape), "why", tape.pick("", tape.name()), position)


def _appoint(present, tape):
    votes = tuple(_ballot(present, tape) for _ in range(tape.pick(1, 2, 3, 3, 0)))
    number = present.election.number if present.election else present.epoch
    node = tape.name(*(v.node for v in votes))
    timeline = tape.pick(present.highest_timeline + 1, tape.near(present.highest_timeline))
    wanted = _wanted(present, node, tape)
    return Appoint(tape.pick(number, tape.near(number)), node, votes, timeline, wanted, "why", AT)


def _wanted(present, node, tape):
    """What fits the configuration, mostly: all others, one of them, nobody."""
    others = tuple(sorted(present.members.keys() - {node}))
    fitting = (SyncSet(1, frozenset(others)), SyncSet(1, frozenset(others[:1]), others[:1]), SyncSet())
    if present.config.document.get("synchronous_mode") == "off":
        fitting = (ASYNCHRONOUS,) * 3
    odd = SyncSet(tape.pick(0, 1, 2), frozenset({tape.name()}), tape.pick((), ("pg2",)), tape.pick(False, True))
    return tape.pick(*fitting, *fitting, odd)


def _change_sync(present, tape):
    version = tape.pick(present.sync_now.version + 1, tape.near(present.sync_now.version))
    return ChangeSync(_epoch(present, tape), version, _wanted(present, _holder(present, tape), tape))


def _promoted(present, tape):
    timeline = tape.near(present.highest_timeline)
    return Promoted(_epoch(present, tape), _holder(present, tape), timeline, tape.near(timeline - 1), tape.pick(*LSNS))


def _start_operation(present, tape):
    kind = tape.pick(*OperationKind, OperationKind.SWITCHOVER, OperationKind.FAILOVER)
    known = [o.id for o in present.operations]
    name = tape.pick(f"op{len(known)}", *known)
    anything = AcceptedLoss(Position(0, 0), Position(9, LSN))
    accepted = tape.pick(None, None, anything, AcceptedLoss(Position(2, LSN - 1), Position(2, LSN)))
    target = tape.pick("", tape.name())
    loss = accepted is not None
    members = tape.pick(("pg3", "pg2", "pg1"), (tape.name(),), ()) if not kind.moves_primary else ()
    start = StartOperation(name, kind, "me", "", target, _epoch(present, tape), AT, loss, accepted, members)
    due_unix_s = tape.pick(None, None, None, 1e9)
    return replace(start, rolling=tape.pick(False, True), due_unix_s=due_unix_s)


def _on_operation(present, tape):
    """Of one that is open, mostly the step that comes next."""
    open_ = [o for o in present.operations if not o.phase.ended]
    operation = open_[-1 - tape.pick(0, 0, 1) % len(open_)] if open_ else None
    if operation is None:
        return CancelOperation("op9", "me", AT)
    step = operation.next_step
    likely = (step.member,) * 3 if step is not None else ()
    begin = BeginStep(operation.id, tape.name(*likely), tape.pick("old", "old", ""), AT)
    end = EndStep(operation.id, begin.member, AT)
    due = BeginScheduled(operation.id, _epoch(present, tape), AT, tape.pick(("pg1",), ("pg2", "pg1")))
    fitting = end if operation.step is not None else due if operation.phase is Phase.SCHEDULED else begin
    return tape.pick(fitting, fitting, fitting, begin, end, due, CancelOperation(operation.id, "me", AT))


def _on_token(present, tape):
    known = tape.pick("t0", *[token.id for token in present.tokens][-2:])
    now_unix_s = tape.pick(1e9, 1e9, 2e9)
    fresh = JoinToken(f"t{len(present.tokens)}", tape.pick("d", "d", ""), tape.name(), tape.pick(*ROLES), 1e9 + 3600)
    return tape.pick(
        IssueToken(fresh, now_unix_s),
        UseToken(known, "d", tape.name(), tape.pick("k", "l"), now_unix_s),
        RevokeToken(known),
    )


def _recovered(present, tape):
    """Now and then: whose data is not kept has none from there on."""
    number = present.recovery.number + tape.pick(0, 0, 0, 1)
    known = {name: m.incarnation for name, m in present.members.items()}
    kept = tape.pick(known, known, known, {}, dict(list(known.items())[1:]), {"pg1": "inc-other"})
    return Recovered(number, kept)


REST = Rest("me", "", AT)
API_TOKEN = ApiToken("a0", "n0", "d", Right.READ, AT, "me")


def _note_progress(present, tape):
    name = tape.name()
    reached = Reached(tape.pick(f"inc-{name}", f"inc-{name}", "inc-new"), tape.pick(*LSNS) + 8)
    return NoteProgress(_epoch(present, tape), _position(present, tape), {name: reached})


def _ordered(present, tape):
    """What people order for a while, and what the primary answers."""
    number = len(present.api_tokens)
    token = ApiToken(f"a{number}", f"n{number}", tape.pick("d", "d", ""), Right.READ, AT, "me", tape.pick(None, 2e9))
    return tape.pick(
        SetPause(tape.pick(REST, REST, None)),
        SetPause(None),
        SetGuarded(_epoch(present, tape), tape.pick(False, True), present.pauses - tape.pick(0, 0, 0, 1)),
        SetGuarded(_epoch(present, tape), tape.pick(False, True), present.pauses - tape.pick(0, 0, 0, 1)),
        SetMaintenance(tape.name(), tape.pick(REST, None)),
        SetTags(tape.name(), tape.pick({"site": "b"}, {"nofailover": True}, {"site": None, "nofailover": None})),
        AddApiToken(token, 1e9),
        DropApiToken(tape.pick("a9", *[token.id for token in present.api_tokens][-2:])),
    )


def next_backup_command(present, tape):
    """Return mostly the next step towards a finished backup, drill or restore."""
    backups, running = present.backups, present.running_task()
    if present.format < 2:
        return tape.pick(RaiseFormat(2), RaiseFormat(2), RaiseFormat(2), NameStanza(STANZA, 1e9))
    if "backup" not in present.config.document:
        return SetConfig(present.config.version, {**present.config.document, "backup": {"enabled": True}})
    if not backups.stanza:
        return NameStanza(STANZA, 1e9)
    kind = tape.pick(*[OperationKind.RESTORE] * 8, OperationKind.BACKUP, OperationKind.DRILL, *OperationKind)
    timeline = present.highest_timeline + tape.pick(1, 1, 1, 1, 0)
    task = Task(tape.name(), due_s=tape.pick(0.0, 1e9, 2e9), plan=tape.pick(*[PLAN] * 5, None), timeline=timeline)
    fitting = begin = BeginTask(f"task{len(present.operations)}", kind, task, Order("me", "", AT))
    name = running.id if running is not None else "op9"
    end = EndTask(name, Attempt(tape.pick(True, False), 1e9, 1.0, "why"), tape.pick(None, Catalog(2, 1e9)), AT)
    fork = Position(tape.pick(2, 2, 2, 1, present.highest_timeline), tape.pick(LSN - 8, SWITCH))
    ready = Staged(f"inc-{name}", Position(running.task.timeline if running else timeline, fork.lsn + 200), fork)
    if running is not None and running.kind is not OperationKind.RESTORE:
        fitting = end
    elif running is not None and running.phase is Phase.RUNNING:
        fitting = RestoreStaged(name, ready, AT)
    elif running is not None and present.lease is LeaseStatus.HELD:
        fitting = Release(present.appointment.epoch, present.appointment.node, "restore")
    elif running is not None:
        fitting = Restored(name, AT)
    listed = NoteCatalog(STANZA, tape.near(backups.version), Catalog(2, 1e9))
    odd = (begin, end, listed, RestoreStaged(name, ready, AT), Restored(name, AT), NameStanza("other", 1e9))
    return tape.pick(*[fitting] * 10, *odd)


def _on_slots(present, tape):
    """Return mostly the next step of one logical slot: it is adopted, reset, and the reset is cancelled."""
    slots, order = present.logical_slots, Order("me", "", AT)
    if present.format < 2:
        return RaiseFormat(2)
    slot = KeptSlot("cdc", tape.pick("id0", "id1"), SlotSpec("app", "pgoutput"), 16384)
    adopt = AdoptSlots(tape.name(), slots.adoptions - tape.pick(0, 0, 0, 1), (slot,), AT)
    forget, cancel = ForgetSlots((slot.id,), tape.pick(True, True, False), order), CancelReset("cdc", order)
    fitting = cancel if slots.reset else forget if slots.kept else adopt
    return tape.pick(fitting, fitting, fitting, adopt, forget, cancel)


def _begin_bootstrap(present, tape):
    begin = BeginBootstrap("shop", tape.name(), tape.pick(*DOCUMENTS))
    return tape.pick(begin, begin, BootstrapFromBackup(begin, PLAN))


_MAKERS = (
    _recovered,
    _open_election,
    _appoint,
    _promoted,
    lambda present, tape: Depose(_epoch(present, tape), "silent"),
    lambda present, tape: Depose(_epoch(present, tape), "silent"),
    lambda present, tape: Rebuilt(tape.name(), tape.pick("inc-new", "inc-pg1")),
    _open_election,
    _appoint,
    _appoint,
    _promoted,
    lambda present, tape: Release(
        _epoch(present, tape), _holder(present, tape), "fenced", tape.pick(None, _position(present, tape))
    ),
    lambda present, tape: NotePosition(_epoch(present, tape), _position(present, tape)),
    _note_progress,
    lambda present, tape: Rebuild(tape.name()),
    lambda present, tape: Rebuilt(tape.name(), tape.pick("inc-new", "inc-pg1")),
    lambda present, tape: Announce(member(tape.name(), tape.pick(*ROLES), rebuilding=tape.pick(False, True))),
    _begin_bootstrap,
    lambda present, tape: AbandonBootstrap(tape.name(), "gave up"),
    lambda present, tape: FinishBootstrap(
        tape.name(), tape.pick("7", ""), tape.pick("inc-new", ""), Position(tape.pick(1, 2), LSN), AT
    ),
    _change_sync,
    _change_sync,
    lambda present, tape: FinaliseSync(_epoch(present, tape), tape.near(present.sync_now.version)),
    lambda present, tape: SetConfig(tape.near(present.config.version), tape.pick(*DOCUMENTS)),
    _start_operation,
    lambda present, tape: AdvanceOperation(
        tape.pick(*[o.id for o in present.operations][-2:], "op9"), tape.pick(*Phase), AT
    ),
    _on_token,
    _on_operation,
    _ordered,
    lambda present, tape: tape.pick(
        RemoveMember(tape.pick("pg4", "pg4", "pg4", tape.name())),
        RemoveMember("pg4"),
        RaiseFormat(present.format + tape.pick(0, 1)),
        NoteStandstill(Standstill(AT, tape.pick(7.0, 8.0, 9.0), "quorum.none", "no majority")),
        NoteTold(present.told + tape.pick(1, 1, 0, 999)),
    ),
    *[next_backup_command] * 3,
    _on_slots,
)
