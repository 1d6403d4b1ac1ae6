"""Problems that only the node itself can see. They travel in its report and become findings of `status`."""

from collections.abc import Iterator

from appliance.cluster.state import ClusterState
from appliance.ha.agent import remedies
from appliance.ha.agent.adoption import is_foreign
from appliance.ha.model.activity import STALL_LIMIT_S, Work, progresses
from appliance.ha.model.disk.rebuild import Way
from appliance.ha.model.observation import Alert, Observation
from appliance.ha.model.predicates import crash_loop, foreign_directory, may_resume, orphaned_wal, owns_directory


def alerts(state: ClusterState, observation: Observation) -> tuple[Alert, ...]:
    return (
        *_server(state, observation),
        *_directory(state, observation),
        *_senders(observation),
        *remedies.alerts(observation),
        *observation.alerts,
    )


def _server(state: ClusterState, observation: Observation) -> Iterator[Alert]:
    watched = observation.adoption is not None and is_foreign(
        state, observation.me.name, converted=observation.adoption.converted
    )
    pid = 0 if watched else observation.directory.stray_pid
    if pid and not owns_directory(state, observation):
        message = f"its data_dir is in use by a PostgreSQL server (pid {pid}) that does not belong to this cluster"
        yield Alert("member.foreign_server", message, "correct postgresql.data_dir in node.yml")
    elif pid:
        role = "standby" if observation.directory.standby_signal else "primary"
        message = f"PostgreSQL (pid {pid}) was started outside the appliance and runs as a {role}"
        yield Alert("member.unmanaged", message, "`appliance resume` restarts it under the guard")
    if crash_loop(observation) and may_resume(state, observation) is not None:
        message = "PostgreSQL crashed on several primaries in a row; it is now restarted in place, without a failover"
        yield Alert(
            "primary.crash_loop", message, "`appliance logs --postgres` shows the statement or extension that crashes"
        )
    activity = observation.activity
    if activity is not None and activity.work is Work.CHECKPOINT and not progresses(activity):
        message = f"its checkpoint has made no progress for over {STALL_LIMIT_S:g} s"
        yield Alert("member.checkpoint_stalled", message, "check its disks, and the checkpointer in pg_stat_activity")


def _directory(state: ClusterState, observation: Observation) -> Iterator[Alert]:
    name = observation.me.name
    if foreign_directory(state, observation):
        hint = f"correct postgresql.data_dir in node.yml, or replace that directory with `appliance reinit {name}`"
        yield Alert("member.foreign_directory", "its data_dir holds a server that it has never managed", hint)
    notes, copies = (
        observation.notes,
        observation.job is not None and observation.job.running and observation.job.done_bytes,
    )
    has_data = bool(observation.directory.system_identifier or observation.directory.problem)
    is_refused = notes.way is Way.IN_PLACE and has_data and bool(notes.lacks_space) and observation.job is None
    if is_refused or (notes.way is Way.BLOCKED and not copies):
        consent = f", or give up its data directory with `appliance reinit {name} --in-place`"
        hint = f"add disk space on {name}{consent * has_data}"
        yield Alert("member.no_space", f"{notes.way_reason}; but {notes.lacks_space}", hint)
    if observation.directory.reverted:
        message = "its data directory has less WAL than it had before: it was restored from a snapshot or backup"
        hint = "start the other members; it is rebuilt from the next primary and is never elected automatically"
        yield Alert("member.reverted", message, hint)
    if (orphaned := orphaned_wal(state, observation)) is not None:
        hint = f"copy its data directory and recover the missing rows, then run `appliance reinit {name}`"
        yield Alert("member.orphaned_commits", orphaned, hint, critical=True)


def _senders(observation: Observation) -> Iterator[Alert]:
    for description in sorted({sender.description for sender in observation.foreign_senders if sender.lasting}):
        message = f"replication client {description} uses the name or slot of a member, but is not that member"
        hint = "stop that client, or give it an application_name and a slot of its own"
        yield Alert("replication.foreign", message, hint)
