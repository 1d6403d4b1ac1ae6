"""A member's part in an adoption (R20). The rest of the feature is in appliance/features/adopt.

`take_over` comes before all other rules. Until a server runs with the appliance's files in an initialized cluster, it
answers in every iteration, so that no other rule touches that server.
"""

from appliance.cluster.adoption.commands import AdvanceMember, AppointAdopted
from appliance.cluster.adoption.values import Adoption, AdoptionPhase, Stage
from appliance.cluster.config import Policy
from appliance.cluster.names import slot_name
from appliance.cluster.records import OperationKind
from appliance.cluster.state import ClusterState
from appliance.cluster.values import Position, SyncSet
from appliance.ha.agent.startup import wait_after_failed_start
from appliance.ha.agent.stop import checkpoint_first, is_checkpointed, why_kill
from appliance.ha.election.sync_selection import wanted_next
from appliance.ha.model.actions import Decision, Propose, StartPrimary
from appliance.ha.model.adoption import AdoptionSeen
from appliance.ha.model.adoption_actions import (
    ConvertFiles,
    PrepareServer,
    RemoveOriginals,
    StartAsBefore,
    StartWithOldUpstream,
    StopServer,
    StreamWithoutSlot,
)
from appliance.ha.model.backup.archiving import ARCHIVE_SLOT
from appliance.ha.model.disk.directory_kind import DirectoryKind
from appliance.ha.model.observation import Observation
from appliance.ha.model.predicates import behind, holds_lease, may_resume, me
from appliance.ha.slots.actions import CreateSlots, DropSlots

_CHECKPOINT = "adoption"


def is_foreign(state: ClusterState, name: str, *, converted: bool) -> bool:
    """Return whether this member's server is still outside the ordinary rules."""
    adoption = state.adoption
    if not state.initialised:
        return True
    if adoption is None or name not in adoption.stages.keys() - adoption.left_out:
        return False
    return not converted and adoption.stages[name] is not Stage.GUARDED


def restarts(state: ClusterState) -> bool:
    """Return whether the servers are being restarted, so that every step must follow promptly."""
    phases = (AdoptionPhase.STANDBYS, AdoptionPhase.PRIMARY, AdoptionPhase.OPENING)
    return state.adoption is not None and state.adoption.phase in phases


def take_over(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Watch a server that the cluster does not own yet, and restart it under the guard in its turn."""
    own, adoption, name = observation.adoption, state.adoption, observation.me.name
    if own is None or behind(state, observation) is not None:
        return None
    if not is_foreign(state, name, converted=own.converted):
        return (
            None
            if adoption is None
            else _first_start(state, observation, policy) or _left_out(state, observation, adoption)
        )
    if adoption is None or name not in adoption.stages:
        return (
            _watching(observation, "waiting for `appliance adopt release`")
            if observation.postmaster is not None
            else None
        )
    if name in adoption.left_out or adoption.stages[name] is Stage.WATCHED:
        return _watching(
            observation, "it is left out" if name in adoption.left_out else "the old manager is not released"
        )
    if observation.contact_s is None or observation.contact_s > policy.failure_timeout_s:
        # An older state could start a primary that the log has since appointed, without a deadline.
        return _watching(observation, "waiting for a quorum")
    if (problem := _not_as_recorded(observation, adoption)) is not None:
        return _watching(observation, problem)
    take = _primary if name == adoption.primary else _standby
    return _prepare(observation, adoption) or take(state, observation, adoption, own, policy)


def _watching(observation: Observation, reason: str) -> Decision:
    role = "standby" if observation.directory.standby_signal else "primary"
    return Decision(f"watching the {role if observation.postmaster is not None else 'stopped ' + role}: {reason}")


def _not_as_recorded(observation: Observation, adoption: Adoption) -> str | None:
    directory, instance = observation.directory, observation.instance
    if directory.problem or directory.system_identifier != adoption.system_identifier:
        return directory.problem or "the data directory does not belong to the adopted cluster"
    if directory.standby_signal == (observation.me.name == adoption.primary):
        return "its role has changed since the adoption began; run `appliance adopt undo`"
    if max(directory.timeline, instance.timeline if instance is not None else 0) > adoption.timeline:
        return f"it has left timeline {adoption.timeline}; run `appliance adopt undo`"
    return None


def _prepare(observation: Observation, adoption: Adoption) -> Decision | None:
    """Register the directory. A standby must stream on the primary's timeline, which shows that it has not diverged."""
    name, instance = observation.me.name, observation.instance
    if adoption.phase is not AdoptionPhase.STANDBYS or adoption.stages[name] is not Stage.RELEASED or instance is None:
        return None
    if instance.timeline != adoption.timeline:
        return None
    if name != adoption.primary and not (instance.streaming and adoption.stages[adoption.primary] is Stage.PREPARED):
        return None
    if observation.adoption is None or not observation.adoption.saved or not observation.directory.incarnation:
        return Decision("saving the original files, and setting up passwords and slots", (PrepareServer(),))
    command = AdvanceMember(name, Stage.PREPARED, observation.directory.incarnation)
    return Decision("the server is ready for its restart", (Propose(command),))


def _primary(
    state: ClusterState, observation: Observation, adoption: Adoption, own: AdoptionSeen, policy: Policy
) -> Decision:
    directory = observation.directory
    ours = directory.incarnation != "" and directory.incarnation == me(state, observation).incarnation
    if state.initialised:
        return _convert(state, observation, own, policy) or Decision("waiting for the restart under the guard")
    stops = adoption.phase is AdoptionPhase.PRIMARY and ours
    if observation.postmaster is not None:
        return _stop_primary(state, observation, own, policy) if stops else _watching(observation, _waits_for(adoption))
    if stops and directory.shut_down and directory.was_primary:
        end = Position(directory.timeline, directory.checkpoint_lsn)
        command = AppointAdopted(observation.me.name, directory.incarnation, end, first_synchronous_set(state, policy))
        return Decision("the primary has stopped cleanly", (Propose(command),))
    if own.rival:
        return _watching(observation, f"{own.rival} may have been promoted")
    return _start_as_before(observation)


def _stop_primary(state: ClusterState, observation: Observation, own: AdoptionSeen, policy: Policy) -> Decision:
    if observation.stopping_s is not None:
        return _await_stop(state, observation, policy)
    if observation.instance is None or not own.standbys_stream:
        return _watching(observation, "waiting until it responds and all standbys stream")
    if (checkpoint := _checkpoint(observation)) is not None:
        return checkpoint
    return Decision("stopping the primary for its restart under the guard", (StopServer(),))


def _checkpoint(observation: Observation) -> Decision | None:
    """Shorten the shutdown with a checkpoint, or on a standby with a restartpoint."""
    if observation.instance is None or (
        is_checkpointed(observation, _CHECKPOINT) and observation.failed_checkpoint is None
    ):
        return None
    return checkpoint_first(observation, _CHECKPOINT, "adoption") or Decision("adoption: waiting for a checkpoint")


def _await_stop(state: ClusterState, observation: Observation, policy: Policy) -> Decision:
    if cause := why_kill(state, observation, policy):
        return Decision(f"stopping the server immediately because {cause}", (StopServer(immediate=True),))
    return Decision("waiting for the server to stop")


def _standby(
    state: ClusterState, observation: Observation, adoption: Adoption, own: AdoptionSeen, policy: Policy
) -> Decision:
    """A standby that commits need keeps running until the primary has stopped."""
    stage = adoption.stages[observation.me.name]
    primary_stops = adoption.phase is AdoptionPhase.PRIMARY
    due = state.initialised or stage.reaches(Stage.RESTARTING) or (primary_stops and own.primary_stopped)
    if due and adoption.phase is not AdoptionPhase.UNDONE and (converting := _convert(state, observation, own, policy)):
        early = not state.initialised and not primary_stops and observation.stopping_s is None
        return (_checkpoint(observation) if early else None) or converting
    if observation.postmaster is not None:
        return (_checkpoint(observation) if primary_stops and not own.converted else None) or _watching(
            observation, _waits_for(adoption)
        )
    if not own.converted:
        return _start_as_before(observation)
    if primary_stops and own.primary_stopped:
        return Decision("waiting for the appointment of the primary")
    return wait_after_failed_start(observation) or Decision(
        "starting the standby under its guard", (StartWithOldUpstream(),)
    )


def _convert(state: ClusterState, observation: Observation, own: AdoptionSeen, policy: Policy) -> Decision | None:
    """Stop the server and replace its configuration files. Return None when that is done."""
    if own.converted:
        return None
    if observation.postmaster is None:
        return Decision("replacing the configuration files", (ConvertFiles(),))
    if observation.stopping_s is None:
        return Decision("stopping the server for its restart under the guard", (StopServer(),))
    return _await_stop(state, observation, policy)


def _start_as_before(observation: Observation) -> Decision:
    """Start a server that stopped, or whose host restarted, after the old manager was released."""
    return wait_after_failed_start(observation) or Decision(
        "starting the server with its old settings", (StartAsBefore(),)
    )


def _waits_for(adoption: Adoption) -> str:
    return {
        AdoptionPhase.RELEASING: "waiting for `appliance adopt`",
        AdoptionPhase.UNDONE: "waiting for `appliance adopt undo` on this host",
    }.get(adoption.phase, "waiting for the other members")


def _first_start(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Start the appointed primary in place. The ordinary rules would take its stop for a crash (R11)."""
    appointment, adoption = may_resume(state, observation), state.adoption
    if (
        appointment is None
        or appointment.epoch != 1
        or adoption is None
        or adoption.stages.get(appointment.node) is Stage.GUARDED
    ):
        return None
    directory = observation.directory
    if (
        observation.postmaster is not None
        or observation.failed_start is not None
        or directory.incarnation != appointment.incarnation
    ):
        return None
    if not (directory.shut_down and directory.was_primary) or directory.standby_signal or directory.reverted:
        return None
    if not holds_lease(state, observation, policy):
        return Decision("waiting for the lease of epoch 1")
    return Decision("starting the primary under its guard", (StartPrimary(appointment.epoch),))


def _left_out(state: ClusterState, observation: Observation, adoption: Adoption) -> Decision | None:
    """Leave the data of a standby that was not adopted alone, until an operator asks for its reinitialization."""
    member = me(state, observation)
    if (
        member.name not in adoption.left_out
        or member.incarnation
        or observation.directory.kind is not DirectoryKind.CLUSTER
    ):
        return None
    asked = (
        member.rebuilding or observation.notes.needs_clone or state.turn(member.name, OperationKind.REINIT) is not None
    )
    if asked or member.name in state.removed:
        return None
    return Decision(f"left out of the adoption; stop its server and run `appliance reinit {member.name}`")


def hand_back(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """After `adopt undo`, exchange the appliance's slots for the old ones, and otherwise leave the server alone."""
    adoption, instance = state.adoption, observation.instance
    if adoption is None or adoption.phase is not AdoptionPhase.UNDONE:
        return None
    if instance is None:
        return Decision(_waits_for(adoption))
    wanted = {
        slot for name, slot in adoption.old_slots.items() if name != observation.me.name and not instance.in_recovery
    }
    if (missing := wanted - instance.slots) and observation.failed_slots is None:
        return Decision("re-creating the old manager's slots", (CreateSlots(tuple(sorted(missing))),))
    if unused := instance.idle_slots & {*map(slot_name, state.members), ARCHIVE_SLOT}:
        return Decision("dropping the appliance's slots", (DropSlots(tuple(sorted(unused))),))
    return Decision(_waits_for(adoption), (StreamWithoutSlot(),) if instance.in_recovery else ())


def tidy_up(state: ClusterState, observation: Observation, policy: Policy) -> Decision | None:
    """Drop the old manager's slots, which would retain WAL for ever, and after `adopt finish` the saved files."""
    adoption, instance = state.adoption, observation.instance
    if adoption is None:
        done = state.initialised and observation.adoption is not None and observation.adoption.saved
        return Decision("the adoption is finished: removing the saved files", (RemoveOriginals(),)) if done else None
    if adoption.phase is not AdoptionPhase.ADOPTED or instance is None:
        return None
    replaced = (slot for name, slot in adoption.old_slots.items() if _has_moved(state, observation, name))
    if unused := (instance.idle_slots & set(replaced)) - set(policy.slots):
        return Decision("dropping the old manager's slots", (DropSlots(tuple(sorted(unused))),))
    return None


def _has_moved(state: ClusterState, observation: Observation, name: str) -> bool:
    """Return whether no member needs its old slot here: the primary waits until it streams through its new one."""
    assert observation.instance is not None
    if observation.instance.in_recovery or name == observation.me.name or name not in state.members:
        return True
    return slot_name(name) in observation.instance.active_slots or bool(state.members[name].tags.get("replicatefrom"))


def first_synchronous_set(state: ClusterState, policy: Policy) -> SyncSet:
    """Name the adopted standbys. In mode `on`, prefer those that have restarted: writes then resume sooner."""
    adoption = state.adoption
    assert adoption is not None
    restarted = [name for name in adoption.standbys if adoption.stages[name] is Stage.GUARDED]
    quick, full = (wanted_next(state, policy, adoption.primary, names) for names in (restarted, adoption.standbys))
    enough = quick.k == full.k and quick.members <= set(restarted)
    return quick if policy.synchronous_mode == "on" and enough else full
