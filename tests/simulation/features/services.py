"""The features' threads and child processes on a simulated host. They act only when the real rules ask them to."""

from dataclasses import dataclass

from appliance.cluster.access.commands import RolesChecked
from appliance.cluster.backup.commands import EndTask, NoteCatalog, RestoreStaged
from appliance.cluster.backup.values import Attempt, Backup, Catalog, Staged, Window
from appliance.cluster.declared.commands import EndDrops
from appliance.cluster.records import OperationKind, Phase
from appliance.cluster.slots.commands import AdoptSlots, ForgetSlots
from appliance.cluster.slots.values import KeptSlot
from appliance.cluster.upgrade.values import Built, Bundle, Stopped
from appliance.cluster.values import Position
from appliance.features.declared.rules import suspended
from appliance.frozen import replace
from appliance.ha.agent.restore import is_given_up
from appliance.ha.model.disk.directory_kind import DirectoryKind
from appliance.ha.model.upgrade import UpgradeRecord, UpgradeSeen
from appliance.ha.model.upgrade import UpgradeStep as Step
from tests.simulation.cluster.wal import Directory, Record, Wal
from tests.simulation.raft.checks import Violation

BACKUP = Backup("full", True, 1, 0, 0, 0.0, 0.0, 1, 1)
FAILURES = 0.04
"""The share of the jobs that fail."""


def shut_down(host, wal, like, **changes):
    """Return a new data directory whose last record is a shutdown checkpoint."""
    wal.flushed = len(wal.records)
    directory = Directory(DirectoryKind.CLUSTER, wal, f"{host.random.getrandbits(64):016x}")
    directory.system_identifier, directory.major = like.system_identifier, like.major
    directory.checkpoint()
    return replace(directory, shut_down=True, was_primary=True, **changes)


def install(host, directory):
    if host.server is not None:
        raise Violation(f"{host.name} replaces the data directory of a running PostgreSQL")
    vars(host.directory).update(vars(directory.snapshot()))


class Upgrades:
    """`UpgradeSteps`"""

    def __init__(self, node):
        self._node, self._host = node, node.host
        self._seen = node.host.record and UpgradeSeen(node.host.record)

    def observe(self):
        directory = self._host.directory
        return self._seen and replace(self._seen, major=directory.major * (directory.kind is DirectoryKind.CLUSTER))

    def start(self, step, state):
        seen, host = self._seen, self._host
        if seen is None:
            done = frozenset() if step is Step.PREPARE else frozenset({Step.INSTALL})
            seen = UpgradeSeen(UpgradeRecord(state.upgrades, 0, state.members[host.name].incarnation, done=done))
        if not seen.running and step not in seen.record.done:
            host.record = replace(seen.record, begun=seen.record.begun | {step})
            self._seen = replace(seen, record=host.record, step=step, running=True, error="")
            self._node.later(host.random.choice((0.05, 0.2, 1.0)), self._end, step, state)

    def _end(self, step, state):
        host, failed = self._host, self._seen.failed
        if error := "simulated failure" if host.random.random() < FAILURES else self._perform(step, state):
            failed = failed if step is Step.DISCARD else {**failed, step: error}
        else:
            host.record = None if step is Step.DISCARD else replace(host.record, done=host.record.done | {step})
        self._seen = host.record and UpgradeSeen(host.record, step=step, error=error, failed=failed)
        self._node.wake()

    def _perform(self, step, state):
        host = self._host
        if step in {Step.CONVERT, Step.CARRY}:
            return self._build(state)
        if step is Step.INSTALL:
            install(host, host.upgraded)
        elif step is Step.SET_ASIDE or (step is Step.DISCARD and host.directory.major != state.generation.major):
            install(host, Directory())
        return ""

    def _build(self, state):
        host, old, converted, bundles = (
            self._host,
            self._host.directory,
            state.upgrade.converted,
            self._node.world.bundles,
        )
        source = Stopped(old.incarnation, Position(old.control_timeline, old.checkpoint_lsn))
        end = state.appointment.ended if converted is None else converted.source.checkpoint
        if not old.shut_down or source != Stopped(host.record.source, end):
            return "not stopped at the primary's shutdown checkpoint"
        if converted is None:
            wal = Wal([*(Record(1, record.value) for record in old.wal.records if record.value), Record(1), Record(1)])
            system = str(host.random.getrandbits(62))
            host.upgraded = shut_down(host, wal, old, system_identifier=system, major=state.upgrade.plan.new_major)
            bundles[bundle := Bundle(system, 1, system, host.upgraded.checkpoint_lsn)] = host.upgraded
        else:
            new = bundles[bundle := converted.bundle]
            host.upgraded = shut_down(host, new.wal.copy(), new, standby_signal=True)
        host.record = replace(host.record, built=Built(host.name, host.upgraded.incarnation, source, bundle))
        return ""


def backups(node, shown):
    """Yield the commands of the backup threads."""
    state, host, operation = shown.state, node.host, shown.state.running_task()
    if not shown.policy.backup.enabled or not state.backups.stanza:
        return
    listed = Catalog(state.appointment.timeline, node.world.now_s)
    if state.backups.catalog is None and state.primary == host.name:
        yield NoteCatalog(state.backups.stanza, state.backups.version, listed)
    if (
        operation is None
        or operation.phase is not Phase.RUNNING
        or (operation.task.member or state.primary) != host.name
    ):
        return
    attempt = Attempt(host.random.random() > FAILURES, node.world.now_s, 1.0, "")
    if operation.kind is not OperationKind.RESTORE or not attempt.ok:
        yield EndTask(operation.id, attempt, replace(listed, backups=(BACKUP,), windows=(Window(0.0, 1.0, 0, 1),)))
    elif not operation.task.delta or is_given_up(state, shown.observation):
        yield RestoreStaged(operation.id, _stage(host, operation.task))


def _stage(host, task):
    target = host.world.targets[task.plan.target.name]
    wal, timeline = target.wal.copy(), task.timeline
    fork = Position(wal.timeline, wal.end_lsn)
    wal.parents[timeline] = (wal.timeline, len(wal.records))
    wal.files = set(range(2, timeline + 1))
    wal.records += [Record(timeline), Record(timeline)]
    staged = shut_down(host, wal, target)
    host.staged[staged.incarnation] = staged
    return Staged(staged.incarnation, Position(timeline, staged.checkpoint_lsn), fork)


@dataclass(frozen=True)
class Database:
    """A WAL record that creates the database `shop` with this OID, or drops it."""

    oid: str = ""


def database_of(wal):
    return next((r.value.oid for r in reversed(wal.records) if isinstance(r.value, Database)), "")


def declarations(node, shown):
    server, state, wanted = node.host.server, shown.state, shown.policy.databases.get("shop")
    if wanted is None or not _serves(shown, server) or suspended(state):
        return
    oid = database_of(server.wal)
    if not oid and not wanted.absent:
        server._append(Database(str(server.wal.end_lsn)))
    elif state.drops and node.host.random.random() < 0.1:  # it waits for the database's sessions
        if oid in {drop.identity for drop in state.drops}:
            node.world.checks.dropped(node.world, oid)
            server._append(Database())
        yield EndDrops(state.drops)


def withdrawals(node, shown):
    """Simulated servers have no roles, so the check changes nothing."""
    server, state = node.host.server, shown.state
    is_primary = state.primary == shown.node and server is not None and server.writable and server.answers
    if state.access.unchecked_epoch and is_primary:
        yield RolesChecked(state.access.unchecked_epoch, "", "")


def logical_slots(node, shown):
    slots, declared = shown.state.logical_slots, shown.policy.logical.declared
    if not _serves(shown, node.host.server) or shown.state.standby is not None:
        return
    for name in sorted(declared.keys() - slots.kept.keys()):
        slot = KeptSlot(name, str(slots.adoptions), declared[name], 5, declared=True)
        yield AdoptSlots(node.host.name, slots.adoptions, (slot,))
    for name in sorted(slots.kept.keys() - declared.keys()):
        yield ForgetSlots((slots.kept[name].id,))


def _serves(shown, server):
    is_open = server is not None and server.writable and server.answers and server.conf.admits
    return is_open and shown.state.primary == shown.node
