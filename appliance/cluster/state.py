"""The replicated cluster state. It is immutable, and only `apply` creates a new one.

It never contains secrets or volatile facts such as live positions, lag or "last seen".
"""

from collections.abc import Mapping
from dataclasses import field

from appliance.cluster.access.values import Access
from appliance.cluster.activity.commands import OpenFinding
from appliance.cluster.adoption.values import Adoption
from appliance.cluster.archive_replay.values import ArchiveReplay
from appliance.cluster.backup.values import Backups, RestorePlan
from appliance.cluster.citus.values import Citus
from appliance.cluster.declared.values import Drop
from appliance.cluster.integrity.values import Integrity
from appliance.cluster.joint.values import Joint
from appliance.cluster.links.values import Authorities, Link
from appliance.cluster.records import (
    PAGE_CHECKS,
    ApiToken,
    Config,
    Event,
    HistoryEntry,
    JoinToken,
    Operation,
    OperationKind,
    Phase,
    Receipt,
    RouterToken,
    RouterTokenTerms,
    Standstill,
    Step,
)
from appliance.cluster.sites.values import Site
from appliance.cluster.slots.values import LogicalSlots
from appliance.cluster.standby.values import StandbyCluster, StandbyStage
from appliance.cluster.upgrade.values import Generation, Upgrade
from appliance.cluster.values import (
    ASYNCHRONOUS,
    Appointment,
    Bootstrap,
    Election,
    FailedBootstrap,
    Grounds,
    LeaseStatus,
    Member,
    Position,
    Reached,
    Recovery,
    Rest,
    SyncVersion,
    Timeline,
)
from appliance.cluster.zones.values import Zones
from appliance.frozen import frozen

FORMAT = 7
"""The highest log and state format that this release supports. `ClusterState.format` is the one in use
(docs/decisions/0013)."""
OLDEST_FORMAT = 6
"""The format of the last release. Earlier ones are only replayed: a cluster raises its format before it does any work
(docs/decisions/0109)."""

HISTORY_LIMIT = 200
OPERATIONS_LIMIT = 50
CONFIGS_KEPT = 20
EVENTS_KEPT = 500
TIMELINES_KEPT = 256


@frozen
class ClusterState:
    name: str = ""
    system_identifier: str = ""
    bootstrap: Bootstrap | None = None
    failed_bootstrap: FailedBootstrap | None = None
    members: Mapping[str, Member] = field(default_factory=dict)
    epoch: int = 0
    """highest number ever used for an epoch or a primary election"""
    appointment: Appointment | None = None
    lease: LeaseStatus = LeaseStatus.NONE
    election: Election | None = None
    sync: tuple[SyncVersion, ...] = ()
    """newest last; one or two entries once the cluster is initialized (R8)"""
    timelines: tuple[Timeline, ...] = ()
    last_known: Position | None = None
    """last known position of the elected primary (R10); a few seconds old while it runs"""
    last_known_at: str = ""
    """wall-clock time of that report, informational; empty if unknown"""
    lease_over: str = ""
    """why the last primary's lease ended; empty while it is held"""
    config: Config = field(default_factory=Config)
    configs: tuple[Config, ...] = ()
    """recent earlier versions, newest last, available for rollback"""
    operations: tuple[Operation, ...] = ()
    history: tuple[HistoryEntry, ...] = ()
    pause: Rest | None = None
    """set while automatic failover and restarts are paused (R17)"""
    pauses: int = 0
    """number of pauses and resumes, used to reject a SetGuarded that responds to an earlier one (R17)"""
    events: tuple[Event, ...] = ()
    """recent events, newest last (appliance.cluster.events)"""
    told: int = 0
    """number of the last event delivered to the webhooks and the log"""
    standstills: tuple[Standstill, ...] = ()
    """recent outages without a failover, newest last; informational, no rule reads them"""
    tokens: tuple[JoinToken, ...] = ()
    api_tokens: tuple[ApiToken, ...] = ()
    removed: frozenset[str] = frozenset()
    """names of removed members; a node with such a name is refused until it is added again"""
    format: int = 1
    """the format in use; raised when every member supports a higher one, and never lowered"""
    recovery: Recovery = field(default_factory=Recovery)
    reached: Mapping[str, Reached] = field(default_factory=dict)
    """by member, a few seconds old (R13b); empty before format 2"""
    backups: Backups = field(default_factory=Backups)
    bootstrap_plan: RestorePlan | None = None
    """the backup that the running bootstrap restores instead of running initdb"""
    adoption: Adoption | None = None
    """set from `adopt release` until `adopt finish` (R20)"""
    logical_slots: LogicalSlots = field(default_factory=LogicalSlots)
    generation: Generation = field(default_factory=Generation)
    upgrade: Upgrade | None = None
    """set from the start of a major upgrade until it is finished, has failed or is rolled back (R22)"""
    upgrades: int = 0
    """`Upgrade.number` of the last one"""
    zones: Zones = field(default_factory=Zones)
    standby: StandbyCluster | None = None
    """set from the start of a demotion until a primary is elected again (R24)"""
    reclone: frozenset[str] = frozenset()
    """the members that may have other WAL than the source under the same timeline number, so that a rewind is unsafe"""
    links: Mapping[str, Link] = field(default_factory=dict)
    authorities: Authorities = field(default_factory=Authorities)
    """this cluster's own, as told to its peers; empty until it has had a link"""
    site: Site | None = None
    """set while the cluster is linked to another site (R25)"""
    citus: Citus = field(default_factory=Citus)
    drops: tuple[Drop, ...] = ()
    """the declared drops that the primary has not completed; empty before format 3"""
    integrity: Integrity = field(default_factory=Integrity)
    joint: Joint | None = None
    """the last operation with other clusters (R30)"""
    receipts: tuple[Receipt, ...] = ()
    """of the recent requests and of all kept operations, newest last; empty before format 4"""
    router_tokens: tuple[RouterToken, ...] = ()
    """with the revoked ones; empty before format 4"""
    router_token_terms: Mapping[str, RouterTokenTerms] = field(default_factory=dict)
    """by ID, for the valid tokens that were created in format 5 or later"""
    access: Access = field(default_factory=Access)
    open_findings: tuple[OpenFinding, ...] = ()
    """those whose beginning is an event, and whose end is not yet; empty before format 5"""
    archive_replay: ArchiveReplay | None = None
    """None before format 5"""
    requires_session_module: bool = False
    """set by 0.6.0, and not read"""

    @property
    def primary(self) -> str | None:
        """The member that holds the lease. Its promotion may still be in progress."""
        if self.appointment is None or self.lease is not LeaseStatus.HELD:
            return None
        return self.appointment.node

    @property
    def standby_leader(self) -> str | None:
        """The member of a standby cluster that receives WAL from the source."""
        follows = self.standby is not None and self.standby.stage in {StandbyStage.FOLLOWING, StandbyStage.DRAINING}
        return self.appointment.node if follows and self.appointment is not None and self.election is None else None

    @property
    def leader(self) -> str | None:
        """The primary or the standby leader, which the other members stream from."""
        return self.primary or self.standby_leader

    @property
    def last_primary(self) -> Appointment | None:
        """The last appointment, unless it is that of a standby leader. An election may need its data (R7)."""
        demoted = self.standby is not None and self.standby.stage is not StandbyStage.DEMOTING
        return None if demoted else self.appointment

    @property
    def initialised(self) -> bool:
        return self.system_identifier != ""

    @property
    def highest_timeline(self) -> int:
        return max((t.number for t in self.timelines), default=0)

    @property
    def frozen(self) -> bool:
        """Whether a major upgrade keeps the cluster without a primary (R22)."""
        return self.upgrade is not None and self.upgrade.stage.frozen

    @property
    def catches_up(self) -> bool:
        """Whether a lossless rollback of an upgrade keeps clients away (R31)."""
        own = self.upgrade
        return own is not None and own.current is not None and own.current.catches_up

    @property
    def timeline_history(self) -> tuple[HistoryEntry, ...]:
        """The history entries whose timelines and positions belong to the current generation (R22)."""
        if not self.generation.number:
            return self.history
        epochs = {timeline.epoch for timeline in self.timelines}
        return tuple(entry for entry in self.history if entry.epoch in epochs)

    @property
    def synchronous(self) -> bool:
        """Whether R7 covers every acknowledged commit. While an asynchronous set is listed, R10 applies instead."""
        return bool(self.sync) and not any(listed.wanted.asynchronous for listed in self.sync)

    @property
    def sync_now(self) -> SyncVersion:
        """The newest synchronous set, which the primary should load."""
        return self.sync[-1] if self.sync else SyncVersion(0, 0, ASYNCHRONOUS)

    @property
    def settled(self) -> bool:
        """Whether the newest synchronous set is finalized, so that no earlier set or grounds count (R7a)."""
        return len(self.sync) <= 1 and (self.appointment is None or not self.appointment.before)

    @property
    def grounds(self) -> tuple[Grounds, ...]:
        """The criteria for an election's votes, current first and then earlier ones. Empty before bootstrap."""
        appointment = self.appointment
        if appointment is None:
            return ()
        return (Grounds(appointment.node, appointment.incarnation, self.sync, appointment.holders), *appointment.before)

    def counts(self, incarnation: str, recovery: int) -> bool:
        """Return whether a data directory with this ID and recovery number belongs to the current history (R13a).

        The number must match exactly. Any other, even a higher one, is a separate quorum recovery from the same past.
        """
        return recovery == self.recovery.number or (incarnation != "" and incarnation in self.recovery.kept.values())

    @property
    def has_source(self) -> bool:
        """Whether the elected primary is promoted and still has its elected data directory, so standbys may stream.

        A primary whose data a quorum recovery did not keep may still be running in a diverged history (R13a).
        """
        appointment = self.appointment
        member = self.members.get(appointment.node) if appointment is not None else None
        return (
            appointment is not None
            and appointment.opened
            and member is not None
            and member.incarnation == appointment.incarnation != ""
        )

    def running_operation(self) -> Operation | None:
        """Return the running switchover or failover; there is at most one."""
        return next((o for o in self.under_way if o.kind.moves_primary), None)

    def running_task(self) -> Operation | None:
        """Return the operation that uses the backup repository; there is at most one."""
        return next((o for o in self.operations if o.task is not None and not o.phase.ended), None)

    def restore_in(self, *phases: Phase) -> Operation | None:
        """Return the restore of the whole cluster if it is in one of these phases (R19)."""
        found = self.running_task()
        return found if found is not None and found.kind is OperationKind.RESTORE and found.phase in phases else None

    @property
    def under_way(self) -> tuple[Operation, ...]:
        """The operations that have started and not ended, apart from `page_check`."""
        return tuple(
            o
            for o in self.operations
            if not o.phase.ended and o.phase is not Phase.SCHEDULED and o.kind not in PAGE_CHECKS
        )

    @property
    def page_check(self) -> Operation | None:
        """The running verify or repair; there is at most one."""
        return next((o for o in self.operations if o.kind in PAGE_CHECKS and not o.phase.ended), None)

    @property
    def running_replay(self) -> ArchiveReplay | None:
        """The replay of the archive that belongs to the open election."""
        replay = self.archive_replay
        is_running = replay is not None and self.election is not None and self.election.number == replay.election
        return replay if is_running else None

    @property
    def about_to_stop(self) -> frozenset[str]:
        """Members that are in maintenance, or whose restart or reinitialization is running or next."""
        works = (o.next_step for o in self.under_way if o.kind in {OperationKind.RESTART, OperationKind.REINIT})
        resting = (member.name for member in self.members.values() if member.maintenance is not None)
        return frozenset((*(step.member for step in works if step is not None), *resting))

    def may_wait_for(self, member: str) -> bool:
        """Return whether the member is in any synchronous set that may be in force (R8)."""
        return any(member in listed.wanted.members for listed in self.sync)

    def turn(self, member: str, kind: OperationKind) -> tuple[Operation, Step] | None:
        """Return the operation of this kind with a step running on the member, and that step; there is at most one."""
        found = ((o, o.step) for o in self.under_way if o.kind is kind)
        return next(((o, step) for o, step in found if step is not None and step.member == member), None)
