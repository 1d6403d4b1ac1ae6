"""Check this member for an upgrade, and perform the steps that need the new version's programs."""

from collections.abc import Iterator

from appliance.cluster.config import stored_policy
from appliance.cluster.json_values import from_json
from appliance.cluster.links.values import LinkKind
from appliance.cluster.sites.roles import link_of
from appliance.cluster.upgrade.values import Built
from appliance.features.upgrade import statistics
from appliance.features.upgrade.current.rounds import JOB, VIEWS_JOB, Rounds
from appliance.features.upgrade.jobs.server import Server
from appliance.features.upgrade.rules.messages import (
    AskBundle,
    CheckRollback,
    CheckUpgrade,
    CopyToKept,
    MatchKept,
    UpgradeChecked,
)
from appliance.features.upgrade.runtime import transfer
from appliance.features.upgrade.runtime.host import Host
from appliance.frozen import replace
from appliance.ha.model.checks import Check
from appliance.ha.model.observation import Alert
from appliance.ha.model.pooling.session_protection import members_need_module
from appliance.ha.model.reports import Report
from appliance.ha.model.upgrade import UpgradeStep as Step
from appliance.node.features.service import Job, Node, Runtime, Service
from appliance.node.features.transfer import read_piece
from appliance.node.instance.upgrade_steps import PerformStep
from appliance.node.runtime.local_state import new_incarnation
from appliance.postgres.client import citus_upgrade
from appliance.postgres.jobs.upgrade_directory import WorkDirectory
from appliance.status.snapshot import NodeSnapshot

_ROUND_LIMIT_S = 86400.0
"""It may copy materialized views."""


class UpgradeService(Service):
    def __init__(self, node: Node, runtime: Runtime) -> None:
        super().__init__(node, runtime)
        self._host = Host(node.config, lambda: node.local.desired.parameters)
        self._work = WorkDirectory(node.config.postgresql.data_dir)
        self._current = Rounds(node, runtime, self._host.programs)

    def plan(self, snapshot: NodeSnapshot) -> Iterator[Job]:
        state = snapshot.state
        if (state.upgrade and state.upgrade.current) or state.generation.subscribed:
            yield Job(
                JOB,
                self._current.run,
                _ROUND_LIMIT_S,
                (state.upgrade, state.epoch, state.lease, bool(snapshot.report.gate)),
            )
            yield Job(VIEWS_JOB, self._current.copy_views, _ROUND_LIMIT_S, state.epoch)
        else:
            self._current.error = self._current.views_error = ""

    def alerts(self) -> Iterator[Alert]:
        if error := self._current.error or self._current.views_error:
            yield Alert("upgrade.step_failed", f"cannot keep the old version current: {error}", "the node keeps trying")

    def amend(self, report: Report) -> Report:
        return replace(
            report,
            upgrade=report.upgrade
            and replace(
                report.upgrade, kept_lag_bytes=self._current.lag_bytes, kept_bytes_per_s=self._current.bytes_per_s
            ),
        )

    def answer(
        self, peer: str, question: CheckUpgrade | CheckRollback | AskBundle | MatchKept | CopyToKept | PerformStep
    ) -> object:
        if isinstance(question, MatchKept | CopyToKept):
            return self._current.match(peer, question)
        if isinstance(question, AskBundle):
            return read_piece(self._work.bundle, question.offset)
        if isinstance(question, CheckUpgrade | CheckRollback):
            return self._check(question)
        if question.step not in {Step.ANALYZE, Step.CITUS}:
            return self._run_job(question)
        section, major = self.node.config.postgresql, question.state.generation.major
        server, citus = Server(section.socket_dir, section.port, major), stored_policy(question.state.config).citus
        if question.step is Step.CITUS:
            for database in citus.databases if citus is not None else ():
                server.ask(citus_upgrade.LOAD, database)
        elif major < statistics.KEPT_SINCE:
            statistics.analyze_minimally(server, lambda: not question.continues(""))
        return None

    def _check(self, question: CheckUpgrade | CheckRollback) -> UpgradeChecked:
        if isinstance(question, CheckUpgrade):
            snapshot = self.runtime.snapshot
            is_needed = snapshot is not None and members_need_module(snapshot.state, snapshot.policy, snapshot.reports)
            return self._host.check(question, needs_session_module=is_needed)
        found = self._current.check_rollback(question)
        return UpgradeChecked(tuple(Check("upgrade.keep_current", self.node.config.name, *each) for each in found))

    def _run_job(self, asked: PerformStep) -> Built | None:
        step, state, record = asked.step, asked.state, asked.record
        upgrade, appointment = state.upgrade, state.appointment
        assert upgrade is not None
        assert appointment is not None
        converted = upgrade.converted
        if step is Step.CARRY and converted is not None:
            others = {m.name for m in state.members.values() if m.incarnation} - {self._host.config.name}
            sources = sorted(others, key=lambda name: (name != appointment.node, name))
            link = None if upgrade.plan.primary else link_of(state, LinkKind.SITE)
            site = self.runtime.service("link").watchers.get(link.id) if link is not None else None
            transfer.fetch(self.node.cluster, sources, converted.bundle, self._work.bundle, asked.continues, site)
        spec = replace(
            self._host.spec(step, upgrade.plan),
            incarnation=new_incarnation(state.recovery.number),
            checkpoint=appointment.ended if converted is None else converted.source.checkpoint,
            converted=converted,
            source_id=record.source,
            late=upgrade.previous is not None or not upgrade.plan.primary,
        )
        built: Built | None = from_json(Built | None, self._host.run(spec, asked.continues))
        return built
