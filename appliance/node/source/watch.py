"""The control loop's part of a standby cluster: survey the source in a thread, and derive the upstream (R24)."""

import math
import threading
from collections.abc import Mapping
from concurrent.futures import Future
from contextlib import suppress

from appliance.cluster.config import Policy
from appliance.cluster.links.values import LinkKind
from appliance.cluster.sites.roles import link_of
from appliance.cluster.standby.commands import AdoptHistory
from appliance.cluster.standby.values import StandbyCluster, StandbyStage
from appliance.cluster.state import ClusterState
from appliance.cluster.timelines import descent
from appliance.cluster.values import NodeRole, Position
from appliance.config.model import NodeConfig
from appliance.frozen import replace
from appliance.ha.model.disk.storage import may_hang
from appliance.ha.model.linked.source import NO_SOURCE, SourceReport, SourceSeen
from appliance.ha.model.observation import Alert, Observation
from appliance.ha.model.predicates import needs_rebuild, primary_report, promoted_by_hand, same_cluster
from appliance.ha.model.reports import FRESH_S, ReportSeen
from appliance.ha.slots.sites import with_feedback
from appliance.node.runtime.clock import boottime_s
from appliance.node.source.drain import Drain
from appliance.node.source.hosts import Server
from appliance.node.source.login import LINK_CA, Login, linked_login, login_of, refresh_passwords
from appliance.node.source.survey import Question, Survey, after_archiving, survey
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.files import write_if_changed
from appliance.postgres.wal.timeline_history import TimelineSwitch, read_history, real_histories, without_empty

_EVERY_S = 3.0
_WAITING_EVERY_S = 0.5
"""Between surveys while the source's hosts deliver no WAL."""
_ARCHIVE_EVERY_S = 15.0
"""Each check of the archive fetches a segment."""
_THOROUGH_EVERY_S = 60.0
_ASTRAY_S = 10.0


class SourceWatch:
    """Used by the control loop only."""

    def __init__(self, config: NodeConfig, major: int) -> None:
        self._config = config
        self.login: Login = login_of(config, major)
        self._peer_authorities = ""
        self.address = ""
        """The server that the standby leader is to stream from."""
        self._surveyed = False
        self.alerts: tuple[Alert, ...] = ()
        self._key: object = None
        """What the next result must have been asked under. An earlier one says nothing about the present."""
        self._running: tuple[object, Future[Survey]] | None = None
        self._result: Survey | None = None
        self._lag_bytes: int | None = None
        self._due_s = self._archive_s = self._thorough_s = self._passwords_s = 0.0
        self._problem = self._login_problem = ""
        self._drain = Drain()
        self._drain_source: object = None
        self._draining = False
        self._astray_since_s = math.inf
        self._archive_delivers: bool | None = None

    def observe(
        self,
        state: ClusterState,
        policy: Policy,
        observation: Observation,
        reports: Mapping[str, ReportSeen],
        segment_bytes: int,
        archive_command: str,
    ) -> SourceSeen:
        standby, leads = state.standby, state.standby_leader == observation.me.name
        self._choose_login(state, observation)
        if not leads:
            self.address, self.alerts, self._key, self._result, self._problem = "", (), None, None, ""
            self._archive_delivers = None
        if (source := standby and (standby.source.addresses, standby.source.restore_command)) != self._drain_source:
            self._drain, self._drain_source, self._archive_delivers = Drain(), source, None
        if standby is None or observation.me.role is NodeRole.WITNESS:
            return NO_SOURCE
        if not self.login.linked:
            self._refresh_passwords(observation)
        may_rewind = bool(self.login.rewind_user) or state.last_primary is not None
        if not leads:
            leader = primary_report(state, reports)
            if leader is not None and leader.source is not None and standby.adopted:
                self._drain = Drain(leader.source)
            self.alerts = self._alerts()
            ready = standby.adopted and leader is not None and not leader.wants_rebuild
            astray = self._is_astray(state, observation, leader.source if leader is not None else None)
            return SourceSeen(may_copy=ready, may_rewind=may_rewind, astray=astray)
        if not self._surveyed and observation.instance is not None and observation.instance.streaming:
            self.address = observation.instance.upstream  # chosen before the node process restarted
        asked = self._question(state, standby, observation, segment_bytes)
        own_timeline = asked.own.timeline if asked.own is not None else 0
        self._collect(
            (state.config.version, state.epoch, standby, asked.known, own_timeline, asked.streaming), observation
        )
        if self._running is None and boottime_s() >= self._due_s:
            end = (
                standby.end
                if standby.last_primary == observation.me.name and policy.archives and archive_command
                else None
            )
            self._start(asked, archive_command, end)
        found = self._derive(state, standby, observation, reports, asked)
        self.alerts = self._alerts()
        return replace(found, may_rewind=may_rewind, astray=self._is_astray(state, observation, found.report))

    def _choose_login(self, state: ClusterState, observation: Observation) -> None:
        link = link_of(state, LinkKind.SITE)
        pem = link.card.authorities.pem if link is not None and link.card is not None else ""
        if pem == self._peer_authorities or may_hang(observation.storage):
            return
        self.login, self._login_problem = (linked_login if pem else login_of)(self._config, self.login.major), ""
        with suppress(OSError):  # tried again by the next observation, and libpq reports the missing file
            if pem:
                write_if_changed(self._config.state_dir / LINK_CA, pem)
            self._peer_authorities = pem

    def _is_astray(self, state: ClusterState, observation: Observation, source: SourceReport | None) -> bool:
        """Only a primary proves that no higher timeline exists. Wait until its answer is newer than the file."""
        appointment, instance, now_s = state.appointment, observation.instance, boottime_s()
        waits = instance is not None and not instance.streaming and not may_hang(observation.storage)
        proven = source is not None and source.current and source.writable
        try:
            wal_dir = self._config.postgresql.data_dir / "pg_wal"
            astray = bool(appointment and waits and proven and real_histories(wal_dir, appointment.timeline))
        except OSError:
            astray = False
        self._astray_since_s = min(self._astray_since_s, now_s) if astray else math.inf
        return now_s - self._astray_since_s >= _ASTRAY_S

    def _refresh_passwords(self, observation: Observation) -> None:
        if boottime_s() < self._passwords_s or may_hang(observation.storage):
            return
        self._passwords_s, self._login_problem = boottime_s() + _EVERY_S, ""
        try:
            refresh_passwords(self._config)
        except PostgresError as error:
            self._login_problem = str(error)

    def _question(
        self, state: ClusterState, standby: StandbyCluster, observation: Observation, segment_bytes: int
    ) -> Question:
        appointment, instance, directory = state.appointment, observation.instance, observation.directory
        assert appointment is not None
        steps = descent(state.timelines, appointment.timeline, state.timelines[0].number)[::-1]
        history = tuple(TimelineSwitch(step.parent, step.switch_lsn or 0) for step in steps)
        own = (
            Position(instance.timeline, instance.replayed_lsn)
            if instance is not None and instance.in_recovery
            else None
        )
        if (
            own is None
            and same_cluster(state, observation)
            and directory.incarnation
            and not promoted_by_hand(state, observation)
        ):
            own = Position(directory.timeline, max(directory.checkpoint_lsn, directory.min_recovery_lsn))
        return Question(
            source=with_feedback(state, standby.source),
            login=self.login,
            system_identifier=state.system_identifier,
            data_dir=self._config.postgresql.data_dir,
            segment_bytes=segment_bytes,
            known=Server("", appointment.timeline, history),
            adopted=standby.adopted,
            own=None if observation.me.name in state.reclone or not directory.incarnation else own,
            written_here=frozenset(timeline.number for timeline in state.timelines if timeline.node),
            current=self.address,
            streaming=instance is not None and instance.streaming,
            thorough=boottime_s() >= self._thorough_s
            or not (standby.adopted and self._archive_delivers)
            or standby.stage is StandbyStage.DRAINING,
            draining=standby.stage is StandbyStage.DRAINING,
            checks_archive=boottime_s() >= self._archive_s,
        )

    def _collect(self, key: object, observation: Observation) -> None:
        if key != self._key:
            self._key, self._result, self._due_s = key, None, 0.0
        if self._running is None or not self._running[1].done():
            return
        (asked_under, future), self._running = self._running, None
        if asked_under != key:
            return
        self._result = result = future.result()
        self._surveyed = True
        self._problem, instance, server = result.problem, observation.instance, result.server
        self._lag_bytes = max(0, server.lsn - instance.lsn) if server and server.lsn and instance else None
        receives = instance is not None and (instance.streaming or (instance.restoring and not result.problem))
        self._due_s = boottime_s() + (_EVERY_S if receives and not self._draining else _WAITING_EVERY_S)

    def _start(self, asked: Question, archive_command: str, end: Position | None) -> None:
        future = Future[Survey]()

        def work() -> None:
            try:
                future.set_result(survey(asked) if end is None else after_archiving(asked, archive_command, end))
            except (PostgresError, OSError, ValueError) as error:
                future.set_result(Survey(problem=str(error), refusal=str(error)))
            finally:
                if not future.done():
                    problem = "the survey of the source failed; see the node's log"
                    future.set_result(Survey(problem=problem, refusal=problem))

        self._thorough_s = boottime_s() + _THOROUGH_EVERY_S if asked.thorough else self._thorough_s
        self._archive_s = boottime_s() + _ARCHIVE_EVERY_S if asked.checks_archive else self._archive_s
        self._running = (self._key, future)
        threading.Thread(target=work, name="source", daemon=True).start()

    def _derive(
        self,
        state: ClusterState,
        standby: StandbyCluster,
        observation: Observation,
        reports: Mapping[str, ReportSeen],
        asked: Question,
    ) -> SourceSeen:
        result = self._result
        server = result.server if result is not None else None
        adopt = _adoption(state, reports, asked, server, foreign=result is not None and result.foreign)
        current = server is not None and adopt is None
        if not standby.adopted or self.address not in standby.source.addresses:
            self.address = ""
        if result is not None and adopt is None and ((server is not None and server.address) or not asked.streaming):
            self.address = server.address if server is not None else ""
        self._draining = draining = standby.stage is StandbyStage.DRAINING
        if draining and adopt is None and result is not None:
            adopt = _own_history(state, asked)
        self._drain.observe(result, observation.instance, boottime_s(), draining=draining)
        report = SourceReport(self.address, server.writable if server else None, current)
        report = self._drain.amend(report, observation.instance, boottime_s(), linked=state.site is not None)
        if adopt is not None or needs_rebuild(state, observation) is not None:
            report = replace(report, drained=False, stalled=False)
        self._archive_delivers = report.archive_delivers
        removed = result is not None and result.wal_removed and current
        lsn = (server.lsn or 0) if server is not None and current else 0
        return SourceSeen(report, self._lag_bytes, adopt, removed, may_copy=current and bool(self.address), lsn=lsn)

    def _alerts(self) -> tuple[Alert, ...]:
        if self._login_problem:
            return (Alert("source.login", self._login_problem, "correct source_login in this member's node.yml"),)
        if self._result is not None and self._result.unarchived and not self._problem:
            hint = "correct archive_command; a cluster that is promoted from this archive would lack the last commits"
            return (Alert("archive.failing", self._result.unarchived, hint),)
        if self._archive_delivers is False:
            hint = "check the archive, and run restore_command as the user postgres on this member"
            return (
                Alert("source.unusable", "; ".join(filter(None, (self._drain.archive_problem, self._problem))), hint),
            )
        where = "`appliance link status`" if self.login.linked else "standby_cluster in the configuration"
        hint = f"check the source, and {where}; the standby leader keeps trying"
        return (Alert("source.unusable", f"cannot follow the source: {self._problem}", hint),) if self._problem else ()


def _adoption(
    state: ClusterState, reports: Mapping[str, ReportSeen], asked: Question, server: Server | None, *, foreign: bool
) -> AdoptHistory | None:
    """Return the command that records the server's history, unless the state has it."""
    if server is None:
        return None
    ancestors = tuple(Position(switch.timeline, switch.switch_lsn) for switch in server.history)
    known = asked.known.history
    same = server.timeline == asked.known.timeline and server.history[len(server.history) - len(known) :] == known
    if asked.adopted and same and not foreign:
        return None
    data = {member.name for member in state.members.values() if member.role is not NodeRole.WITNESS}
    ours = {asked.known.timeline, *(switch.timeline for switch in known)}
    theirs = {server.timeline, *(ended.timeline for ended in ancestors)}
    if foreign:
        reclone = data
    elif (theirs - ours) & {timeline.number for timeline in state.timelines if timeline.node}:
        # The source has taken the number of a timeline that this cluster abandoned. An offline member may be on it.
        heard = {name: seen.report for name, seen in reports.items() if seen.age_s <= FRESH_S}
        reclone = {
            name for name in data if name not in heard or not (heard[name].streaming or heard[name].timeline in ours)
        }
    else:
        reclone = set()
    return AdoptHistory(state.epoch, state.config.version, server.timeline, ancestors, frozenset(reclone))


def _own_history(state: ClusterState, asked: Question) -> AdoptHistory | None:
    """Record a timeline that PostgreSQL has followed just before the source was lost. No vote on it would count."""
    own = asked.own
    if own is None or own.timeline <= asked.known.timeline or own.timeline in asked.written_here:
        return None
    try:
        history = without_empty(read_history(asked.data_dir / "pg_wal", own.timeline))
    except (OSError, ValueError):
        return None
    ancestors = tuple(Position(switch.timeline, switch.switch_lsn) for switch in history)
    return AdoptHistory(state.epoch, state.config.version, own.timeline, ancestors)
