"""The invariant on remedies: no action succeeds again and again without changing the observation.

It knows nothing of the product's list of remedies, so it also finds those that the list lacks.
"""

from appliance.frozen import replace
from appliance.ha.model.actions import (
    ApplySettings,
    Checkpoint,
    FinishJob,
    Follow,
    Promote,
    Propose,
    StartPrimary,
    StartStandby,
    StopPostgres,
)
from appliance.node.agent.executor import Executor
from tests.simulation.raft.checks import Violation

REPEATS = 8
SPACING_S = 1.0
"""A signal is sent in every iteration until it takes effect. Repeats within this time are one attempt."""


def essence(state, seen):
    """Return the observation without what changes by itself: durations, new IDs, and the WAL that clients write."""
    instance = seen.instance and replace(
        seen.instance,
        lsn=0,
        received_lsn=0,
        replayed_lsn=0,
        silent_s=0.0,
        slot_wal={},
        senders=tuple(sender.member for sender in seen.instance.senders),
        receiver_pid=0,
        conf_load_time="",
    )
    directory = replace(seen.directory, incarnation="")
    return state.epoch, directory, instance, seen.postmaster is None, seen.notes, seen.sync, seen.settings_changed


class WatchedExecutor(Executor):
    def __init__(self, world, host, *arguments, **options):
        super().__init__(*arguments, **options)
        self._world, self._host = world, host
        self._disturbances = 0
        self._proposes = False
        self._attempts = {}
        """by action and observation: the number of attempts, and the time of the last one"""
        self._job = None
        """the action that has started the running job, and its observation"""

    def run(self, decision, *arguments):
        # The other actions only prepare the proposal, and are repeated with it for as long as there is no quorum.
        self._proposes = any(isinstance(action, Propose) for action in decision.actions)
        return super().run(decision, *arguments)

    def _perform(self, action, state, seen, policy):
        job_before = self._host.job
        done = super()._perform(action, state, seen, policy)
        if not done or self._proposes:
            return done
        if isinstance(action, FinishJob):
            started, self._job = self._job, None
            if started is not None and not seen.job.failed:
                self._succeeded(*started)
        elif self._host.job is not job_before:
            self._job = action, essence(state, seen)
        elif self._has_succeeded(action, seen):
            self._succeeded(action, essence(state, seen))
        return done

    def _has_succeeded(self, action, seen):
        """A request that was sent has not succeeded while PostgreSQL is frozen, still works on it, or refuses it."""
        host = self._host
        if max(host.postgres_stands_until_s, host.disk_stands_until_s) > self._world.now_s:
            return False
        match action:
            case Promote():
                return seen.promoting_s is None
            case StopPostgres():
                return seen.stopping_s is None
            case Checkpoint():
                return host.checkpoints_fail_until_s <= self._world.now_s
            case StartPrimary() | StartStandby():
                return host.starts_fail_until_s <= self._world.now_s
            case Follow() | ApplySettings():
                return host.server is None or host.server.bad_line != "permanent"
        return True

    def _succeeded(self, action, observed):
        world = self._world
        if world.counts["disturbances"] != self._disturbances:  # a fault may have undone the effect
            self._disturbances = world.counts["disturbances"]
            self._attempts.clear()
        key = repr((action, observed))
        count, last_s = self._attempts.get(key, (0, -SPACING_S))
        if world.now_s - last_s < SPACING_S:
            return
        self._attempts[key] = count + 1, world.now_s
        if count + 1 >= REPEATS:
            raise Violation(f"{action} has succeeded {REPEATS} times on {self._host.name} and changed nothing")
