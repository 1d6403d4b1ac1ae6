"""The Raft leader's rules for backups and drills: when one starts, and on which member."""

import hashlib
from itertools import takewhile

from appliance.cluster.backup.commands import BeginRepositoryTask, BeginTask, EndTask, NameSecondStanza, NameStanza
from appliance.cluster.backup.policy import BackupPolicy
from appliance.cluster.backup.values import Attempt, Backups, Catalog, Task
from appliance.cluster.records import REPOSITORY_TASKS, Operation, OperationKind, Order, Phase
from appliance.frozen import replace
from appliance.ha.leader.backup_members import archiving_primary, backup_member, drill_member, expiry_member
from appliance.ha.model.situation import Plan, Situation, fresh, unheard_s

LOST_S = 60.0
"""A node process that restarts within this time runs its task again."""
_COPY_WAIT_S = 60.0
_FIRST_RETRY_S = 15.0
_LONGEST_RETRY_S = 3600.0
_INVALID_PAGES_RETRY_S = 6 * 3600.0
"""Each attempt stores another damaged backup until an operator repairs the database."""
_PLANNED_KEYS = ("full-", "incremental-", "request-")
"""How the keys of scheduled and requested backups begin. A retry keeps the key."""


def name_stanza(situation: Situation) -> Plan | None:
    """Give the cluster a stanza that no other cluster has, not even one that was restored from its backups."""
    state = situation.state
    if (
        situation.policy.backup.second
        and situation.policy.backup.enabled
        and state.backups.stanza
        and not state.backups.second
    ):
        return Plan("using the second backup repository", (NameSecondStanza(situation.wall_s),))
    if not situation.policy.backup.enabled or not state.initialised or state.backups.stanza:
        return None
    suffix = hashlib.sha256(
        f"{state.system_identifier} {state.recovery.number} {situation.wall_s!r}".encode()
    ).hexdigest()
    stanza = f"{state.name.replace('.', '-')}-{suffix[:8]}"
    return Plan(f"using backup stanza {stanza}", (NameStanza(stanza, situation.wall_s),))


def start_due(situation: Situation) -> Plan | None:
    """Start a backup, a drill or a verification that is due. Times that were missed count as one."""
    state = situation.state
    if not situation.policy.backup.enabled or any(_delays_backups(situation, each) for each in state.under_way):
        return None
    if not archiving_primary(state, situation.reports) or _standbys_are_copied(situation):
        return None
    # A repository that fails slowly must not keep the other one waiting.
    parts = sorted(state.backups.repositories, key=lambda part: part.last_backup.ended_s if part.last_backup else 0.0)
    return next((plan for part in parts if (plan := _due_in(situation, part)) is not None), None)


def _due_in(situation: Situation, backups: Backups) -> Plan | None:
    state, second = situation.state, backups is not situation.state.backups
    if backups.catalog is None:
        return None
    found = _due_backup(backups, situation.policy.backup, situation.wall_s, second=second)
    if found is not None and not _repeats_in_vain(situation, backups, *found, second=second):
        task = replace(found[0], member="" if second else backup_member(state, situation.reports, situation.policy))
        return _start(situation, OperationKind.BACKUP, task, found[1], second=second)
    if not backups.catalog.windows:
        return None
    if (due_s := situation.policy.backup.drill.last_s(situation.wall_s)) > backups.drill_due_s:
        task = Task(drill_member(state, situation.reports, situation.policy), due_s=due_s)
        return _start(situation, OperationKind.DRILL, task, "scheduled", second=second)
    if (due_s := situation.policy.backup.verify.last_s(situation.wall_s)) > backups.verify_due_s:
        task = Task(expiry_member(state, situation.reports), due_s=due_s)
        return _start(situation, OperationKind.BACKUP_VERIFY, task, "scheduled", second=second)
    return None


def _repeats_in_vain(situation: Situation, backups: Backups, task: Task, reason: str, *, second: bool) -> bool:
    """Pause an unscheduled backup if earlier ones have succeeded without removing its reason, which `status` reports.

    Otherwise they would run back to back, and their retention would expire the older backups. A scheduled or
    requested backup in the same repository starts the count again, so that separate incidents do not add up.
    """
    if task.due_s or backups.last_backup is None or not backups.last_backup.ok:
        return False
    done = (
        each for each in situation.state.operations if each.kind is OperationKind.BACKUP and each.phase is Phase.DONE
    )
    planned = tuple(planned_key(start, second=second) for start in _PLANNED_KEYS)
    latest = takewhile(lambda each: not (each.task and each.task.key.startswith(planned)), reversed(list(done)))
    repeats = sum(each.reason == _in_repository(reason, second=second) for each in latest) - 1
    if repeats < 1 or backups.retry is not None:
        return False
    pause_s: float = min(_FIRST_RETRY_S * 4 ** min(repeats, 10), _LONGEST_RETRY_S)
    return abs(situation.wall_s - backups.last_backup.ended_s) < pause_s


def planned_key(key: str, *, second: bool) -> str:
    """Add the repository to the key of a scheduled or requested backup, because its operation does not record it."""
    return f"second-{key}" if second else key


def _in_repository(reason: str, *, second: bool) -> str:
    return f"{reason} in the second repository" if second else reason


def _delays_backups(situation: Situation, operation: Operation) -> bool:
    """A base backup for a reinit has no time limit, and does not use the repository."""
    copies = operation.kind is OperationKind.REINIT and operation.task is None
    return not copies or situation.leader.waits_s.get(operation.id, 0.0) < _COPY_WAIT_S


def _standbys_are_copied(situation: Situation) -> bool:
    """Let a new primary get its standbys first, but not at the cost of a long time without a backup."""
    copied = (name for name, member in situation.state.members.items() if member.rebuilding and fresh(situation, name))
    return situation.leader.epoch_s < _COPY_WAIT_S and any(copied)


def _due_backup(backups: Backups, policy: BackupPolicy, now_s: float, *, second: bool) -> tuple[Task, str] | None:
    assert backups.catalog is not None
    if (due_s := policy.full.last_s(now_s)) > backups.full_due_s:
        return Task(full=True, key=planned_key(f"full-{due_s:.0f}", second=second), due_s=due_s), "scheduled"
    if (due_s := policy.incremental.last_s(now_s)) > backups.backup_due_s:
        return Task(key=planned_key(f"incremental-{due_s:.0f}", second=second), due_s=due_s), "scheduled"
    newest = [backup.label for backup in backups.catalog.backups[-1:] if not backup.abandoned]
    damage = next((each.kind for each in backups.damage if each.name in newest), "")
    if backups.failures and backups.last_backup is not None:
        pause_s = min(_FIRST_RETRY_S * 2 ** min(backups.failures - 1, 10), _LONGEST_RETRY_S)
        pause_s = _INVALID_PAGES_RETRY_S if damage == "pages" else pause_s
        if abs(now_s - backups.last_backup.ended_s) < pause_s:  # that member's clock may have been ahead
            return None
    if backups.retry is not None:
        return backups.retry, "the last attempt failed"
    return _missing_backup(backups.catalog, now_s, is_damaged=bool(damage))


def _missing_backup(catalog: Catalog, now_s: float, *, is_damaged: bool) -> tuple[Task, str] | None:
    """Return the backup without which new commits cannot be restored. `is_damaged` is about the newest one."""
    if not catalog.windows:
        return Task(full=True, key=f"first-{now_s:.0f}"), "no backup can be restored"
    if is_damaged:
        return Task(full=True, key=f"damage-{now_s:.0f}"), "the newest backup is damaged"
    if catalog.open_gap is not None:
        return Task(key=f"gap-{now_s:.0f}"), "the WAL archive has a gap"
    if catalog.ends_at_tablespace:
        return Task(key=f"tablespace-{now_s:.0f}"), "a tablespace was created"
    if catalog.backups[-1].abandoned:  # a plain `pgbackrest restore` would choose it
        return Task(full=True, key=f"timeline-{now_s:.0f}"), "the newest backup is of an abandoned timeline"
    return None


def _start(situation: Situation, kind: OperationKind, task: Task, reason: str, *, second: bool) -> Plan:
    name = hashlib.sha256(f"{kind} {situation.wall_s!r}".encode()).hexdigest()[:16]
    reason = _in_repository(reason, second=second)
    command = begin_task(name, kind, task, Order("", reason, situation.wall_time), second=second)
    return Plan(f"starting a {kind}: {reason}", (command,))


def begin_task(name: str, kind: OperationKind, task: Task, order: Order, *, second: bool) -> BeginTask:
    """Return the command of the oldest state format that can express the task."""
    if second or kind in REPOSITORY_TASKS:
        return BeginRepositoryTask(name, kind, task, order, second)
    return BeginTask(name, kind, task, order)


def watch(situation: Situation, operation: Operation) -> Plan | None:
    """End a task whose member is lost. Otherwise that member reports the result."""
    member = operation.task.member if operation.task is not None else ""
    if not member:
        return None  # the next primary takes it over
    silent_s = unheard_s(situation, member)
    if silent_s <= LOST_S and member in situation.state.members:
        return None
    message = f"{member} has not reported for {silent_s:.0f} s"
    ended = EndTask(operation.id, Attempt(False, situation.wall_s, 0.0, message), at=situation.wall_time)
    return Plan(f"{operation.kind} {operation.id}: {message}", (ended,))
