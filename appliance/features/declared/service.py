"""Start a round on the primary after each change and at an interval, and store the passwords that it asks for."""

from collections import deque
from collections.abc import Iterator
from functools import partial

from appliance.cluster.declared.commands import EndDrops
from appliance.cluster.declared.policy import absent_in
from appliance.cluster.declared.values import GENERATED, ObjectPath
from appliance.features.declared.converge import EVERYTHING, OutdatedError, Round
from appliance.features.declared.examine import find_objects
from appliance.features.declared.rules import suspended
from appliance.frozen import frozen, replace
from appliance.ha.model.declared import AskObjects, DeclaredReport, Failure, FoundObjects
from appliance.ha.model.reports import Report
from appliance.node.features.service import IsCurrent, Job, Node, Runtime, Service
from appliance.node.runtime.clock import boottime_s
from appliance.node.runtime.cluster_access import Applied
from appliance.postgres.config.credentials import Credentials, new_password
from appliance.postgres.util.errors import PostgresError
from appliance.status.current import CurrentStatus
from appliance.status.snapshot import NodeSnapshot

EVERY_S = 30.0
_RETRY_S = 10.0
_ROUND_LIMIT_S = 3600.0
_RESULT_LASTS_S = 3 * EVERY_S
_PROPOSE_LIMIT_S = 5.0
_FAILURES_REPORTED = 10


@frozen
class _Inputs:
    epoch: int
    recovery: int
    config_version: int
    passwords_at: str
    lacking: tuple[str, ...]


class DeclaredService(Service):
    def __init__(self, node: Node, runtime: Runtime) -> None:
        super().__init__(node, runtime)
        self._local, self._events = node.local, node.events
        self._ran_bootstrap = False
        self._previous: NodeSnapshot | None = None
        self._unlogged: dict[ObjectPath, str | None] = {}
        self._finished = deque[tuple[Round, _Inputs]](maxlen=1)
        self._last_inputs: _Inputs | None = None
        self._read_s = 0.0
        self._report: DeclaredReport | None = None
        self._doubtful: dict[str, str] = {}
        """Stored passwords that were not enforced for a time, in which the role may have got another."""

    def amend(self, report: Report) -> Report:
        if self._report is None or boottime_s() - self._read_s > _RESULT_LASTS_S:
            return report
        return replace(report, declared=self._report)

    def answer(self, _peer: str, question: AskObjects) -> FoundObjects:
        return find_objects(question, self._target(), self._local.monitor.database)

    def _target(self) -> dict[str, str]:
        section = self._local.config.postgresql
        return {"host": str(section.socket_dir), "port": str(section.port)}

    def _track_unlogged(self, previous: NodeSnapshot, snapshot: NodeSnapshot) -> None:
        """Note the drops in the configuration of a bootstrap, which the log does not record.

        They end with the epoch or with this process.
        """
        before, after = previous.state, snapshot.state
        self._ran_bootstrap |= after.bootstrap is not None and snapshot.observation.job is not None
        if (before.epoch, before.recovery) != (after.epoch, after.recovery) or after.standby is not None:
            restored = before.bootstrap_plan or self._local.config.bootstrap.restore or after.standby
            is_new = self._ran_bootstrap and before.bootstrap is not None and after.epoch == 1 and not restored
            self._unlogged = dict.fromkeys(absent_in(after.config.document) if is_new else ())
        elif before.config.version != after.config.version:
            unchanged = absent_in(before.config.document) & absent_in(after.config.document)
            for path in self._unlogged.copy().keys() - unchanged:
                self._unlogged.pop(path, None)

    def observe(self, snapshot: NodeSnapshot) -> None:
        self._track_unlogged(self._previous or snapshot, snapshot)
        self._previous = snapshot
        for name, password in (
            self._local.passwords.credentials.roles.items() if self._local.passwords.credentials else ()
        ):
            role = snapshot.policy.roles.get(name)
            if snapshot.state.standby is not None or role is None or role.password != GENERATED:
                self._doubtful[name] = password

    def plan(self, snapshot: NodeSnapshot) -> Iterator[Job]:
        if self._finished:
            work, started_with = self._finished.pop()
            if started_with == self._inputs_of(snapshot):
                self._take(work, started_with)
            self.node.wake()
        if (inputs := self._inputs_of(snapshot)) is None:
            self._report = self._last_inputs = None
        else:
            yield Job(
                "round", partial(self._run, snapshot, inputs, self._local.passwords.credentials), _ROUND_LIMIT_S, inputs
            )

    def _inputs_of(self, snapshot: NodeSnapshot) -> _Inputs | None:
        """Return None unless this member is to apply the declarations now."""
        state, policy, credentials = snapshot.state, snapshot.policy, self._local.passwords.credentials
        if not (policy.roles or policy.databases) or state.appointment is None or credentials is None:
            return None
        status = CurrentStatus(snapshot, 0.0)
        if not status.writable or suspended(state) or state.running_operation() is not None:
            return None
        if policy.citus is not None and not set(policy.citus.databases) <= set(state.citus.facts.databases):
            return None
        # A password is set only when the streaming standbys have it, so that it survives a failover.
        own, heard = credentials.rotated_at, {name: seen.report for name, seen in status.heard().items()}
        times = {sender.member: "" for sender in snapshot.report.senders if sender.streaming and sender.member}
        times |= {name: r.passwords_at for name, r in heard.items() if r.streaming or r.passwords_at > own}
        lacking = sorted(name for name, at in times.items() if at != own and name != snapshot.node)
        return _Inputs(state.appointment.epoch, state.recovery.number, state.config.version, own, tuple(lacking))

    def _run(
        self, snapshot: NodeSnapshot, inputs: _Inputs, credentials: Credentials | None, is_current: IsCurrent
    ) -> float:
        assert credentials is not None
        application = self.node.config.bootstrap.application
        doubtful = [name for name, password in credentials.roles.items() if self._doubtful.get(name) == password]
        doubtful += [application.user] if application and credentials.application else []
        work = Round(
            self._target(),
            snapshot.policy,
            credentials.by_role(application.user if application else None),
            inputs.lacking,
            is_current,
            lambda step: self._events.emit("declared.changed", setting=step.key, action=step.action),
            frozenset(doubtful),
            snapshot.state.drops,
            self._unlogged,
            keeps_passwords=snapshot.state.access.passwords_kept,
        )
        try:
            work.run(self._local.monitor.database)
        except OutdatedError:
            return _RETRY_S
        if work.ended and not isinstance(
            self.node.cluster.propose(EndDrops(tuple(work.ended)), _PROPOSE_LIMIT_S), Applied
        ):
            return _RETRY_S  # the next round proposes it again
        self._finished.append((work, inputs))
        self.node.wake()
        return _RETRY_S if work.failures else EVERY_S

    def _take(self, work: Round, inputs: _Inputs) -> None:
        is_repeat, self._last_inputs = inputs == self._last_inputs, inputs
        try:
            self._store_passwords(work)
            if not work.lacking and EVERYTHING not in work.failures:
                self._doubtful = {name: old for name, old in self._doubtful.items() if name in work.password_removed}
        except (OSError, PostgresError) as error:
            work.failures["roles"] = f"cannot store the passwords: {error}"
        if work.awaits_passwords and not is_repeat:  # a failure only if it lasts until the retry
            self._report = None
            return
        failures = tuple(Failure(*each) for each in work.failures.items())[:_FAILURES_REPORTED]
        for failure in failures:
            if self._report is None or failure not in self._report.failures:
                self._events.emit("declared.failed", "warning", setting=failure.key, error=failure.error)
        kept = tuple(sorted(work.kept))[:_FAILURES_REPORTED]
        open_to_all = work.open_to_all[:_FAILURES_REPORTED]
        self._report = DeclaredReport(
            inputs.epoch, inputs.config_version, len(work.failures), failures, kept, work.preloaded, open_to_all
        )
        self._read_s = boottime_s()

    def _store_passwords(self, work: Round) -> None:
        """Add the new ones, and forget those that are verified to be gone. The other members fetch the result."""
        credentials = self._local.passwords.credentials
        assert credentials is not None
        kept = {name: password for name, password in credentials.roles.items() if name not in work.password_removed}
        kept |= {name: new_password() for name in work.without_password}
        if kept != credentials.roles and not work.lacking:
            rotated = Credentials.load(self._local.config.credentials_file)  # by `passwords rotate`, a moment ago
            if rotated is not None and rotated.rotated_at > credentials.rotated_at:
                self._local.passwords.take_from_file(rotated)
            else:
                self._local.passwords.take_newer(replace(credentials, roles=kept).stamped_after(credentials))
