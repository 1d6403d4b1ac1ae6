"""Do not repeat a remedy that succeeds and changes nothing: take the next way, or report it and pause.

A remedy is judged by its outcome, not by its exit code. The node records a `Baseline` when an attempt begins, and
counts the successful attempts until `has_helped` compares an observation with that baseline and finds an effect.
"""

from collections.abc import Iterator
from typing import assert_never

from appliance.cluster.records import OperationKind
from appliance.cluster.state import ClusterState
from appliance.frozen import frozen
from appliance.ha.model.actions import Action, Clone, Decision, Rewind, StopPostgres
from appliance.ha.model.backup.restore_actions import RestoreStandby
from appliance.ha.model.disk.directory_kind import DirectoryKind
from appliance.ha.model.observation import Alert, Observation
from appliance.ha.model.remedies import Remedy

_SEE_LOG = "see `appliance logs --postgres`"
ATTEMPTS = {Remedy.REWIND: 1, Remedy.RESTORE: 1, Remedy.CLONE: 3, Remedy.RESTART: 2, Remedy.DISCARD: 2}
"""A rewind and a restore have a next way, the base backup. The others are the last way, so they get another chance."""
FIRST_PAUSE_S = 60.0
"""Doubles with each further attempt. The attempts never end, because an operator may have removed the cause."""
_LONGEST_PAUSE_S = 3600.0
_EFFECT_S = 5.0
"""The last attempt gets this long to show an effect before it is reported."""

_RESTART_RULES = frozenset({"start_larger", "leave_dead_timeline"})
_DISCARD_RULES = frozenset({"discard_replaced", "discard_lost"})
_REPORTS = {
    Remedy.CLONE: ("several base backups have succeeded, but it has not streamed since", _SEE_LOG),
    Remedy.RESTART: ("restarts of PostgreSQL have not made it replay more WAL", _SEE_LOG),
    Remedy.DISCARD: ("a kept data directory still exists after its removal", "remove it by hand"),
}


@frozen
class Baseline:
    """The situation in which an attempt began."""

    timeline: int
    """the cluster's"""
    reinit: str
    """the operator's request that was running for this member, or empty"""
    replayed_lsn: int
    kept_directories: int


def remedy_of(action: Action, rule: str) -> Remedy | None:
    match action:
        case Rewind():
            return Remedy.REWIND
        case RestoreStandby(plan=None):  # with a plan, an operator has requested it
            return Remedy.RESTORE
        case Clone():
            return Remedy.CLONE
        case StopPostgres() if rule in _RESTART_RULES:
            return Remedy.RESTART
        case _:
            return Remedy.DISCARD if rule in _DISCARD_RULES else None


def baseline(state: ClusterState, observation: Observation) -> Baseline:
    turn = state.turn(observation.me.name, OperationKind.REINIT)
    return Baseline(
        timeline=state.appointment.timeline if state.appointment is not None else 0,
        reinit=turn[0].id if turn is not None else "",
        replayed_lsn=observation.instance.replayed_lsn if observation.instance is not None else 0,
        kept_directories=(observation.replaced_kept_s is not None) + (observation.lost is not None),
    )


def has_helped(remedy: Remedy, before: Baseline, state: ClusterState, observation: Observation) -> bool:
    """Return whether the remedy has had its effect, or the situation is new, so that it deserves a fresh start."""
    now = baseline(state, observation)
    if now.timeline != before.timeline or now.reinit not in {"", before.reinit}:
        return True
    match remedy:
        case Remedy.REWIND | Remedy.RESTORE | Remedy.CLONE:
            return (
                observation.instance is not None
                and observation.instance.gets_wal
                and observation.instance.timeline == now.timeline
            )
        case Remedy.RESTART:
            return now.replayed_lsn > before.replayed_lsn
        case Remedy.DISCARD:
            return now.kept_directories < before.kept_directories
        case _:
            assert_never(remedy)


def is_exhausted(remedy: Remedy, observation: Observation) -> bool:
    attempts = observation.ineffective.get(remedy)
    return attempts is not None and attempts.count >= ATTEMPTS[remedy]


def unless_paused(decision: Decision, observation: Observation) -> Decision | None:
    """Return the decision, unless it would repeat a last way too soon. None lets the later rules run."""
    if not observation.ineffective:
        return decision
    remedies = (remedy_of(action, decision.rule) for action in decision.actions)
    remedy = next((each for each in remedies if each is not None and _is_paused(each, observation)), None)
    if remedy is None:
        return decision
    if remedy is not Remedy.CLONE:
        return None
    if observation.directory.kind is not DirectoryKind.CLUSTER:
        return decision  # the last copy is gone, so another one does change something
    # The later rules would start PostgreSQL in a directory that has been given up.
    return Decision(f"{_REPORTS[remedy][0]}: pausing before the next one", rule=decision.rule)


def _is_paused(remedy: Remedy, observation: Observation) -> bool:
    if remedy not in _REPORTS or not is_exhausted(remedy, observation):
        return False
    attempts = observation.ineffective[remedy]
    doublings = min(attempts.count - ATTEMPTS[remedy], 10)
    return attempts.seconds < min(_LONGEST_PAUSE_S, FIRST_PAUSE_S * (1 << doublings))


def alerts(observation: Observation) -> Iterator[Alert]:
    for remedy, (message, hint) in _REPORTS.items():
        if is_exhausted(remedy, observation) and observation.ineffective[remedy].seconds > _EFFECT_S:
            yield Alert("member.remedy_ineffective", message, f"{hint}; the node tries again at growing intervals")
