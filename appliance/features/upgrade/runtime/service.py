"""Check this member for an upgrade, and perform the steps that need the new version's programs."""

from appliance.cluster.config import stored_policy
from appliance.cluster.json_values import from_json
from appliance.cluster.links.values import LinkKind
from appliance.cluster.sites.roles import link_of
from appliance.cluster.upgrade.values import Built
from appliance.features.upgrade import statistics
from appliance.features.upgrade.jobs.server import Server
from appliance.features.upgrade.rules.messages import AskBundle, CheckUpgrade
from appliance.features.upgrade.runtime import transfer
from appliance.features.upgrade.runtime.host import Host
from appliance.frozen import replace
from appliance.ha.model.upgrade import UpgradeStep as Step
from appliance.node.features.service import Node, Runtime, Service
from appliance.node.features.transfer import read_piece
from appliance.node.instance.upgrade_steps import PerformStep
from appliance.node.runtime.local_state import new_incarnation
from appliance.postgres.client import citus_upgrade
from appliance.postgres.jobs.upgrade_directory import WorkDirectory


class UpgradeService(Service):
    def __init__(self, node: Node, runtime: Runtime) -> None:
        super().__init__(node, runtime)
        self._host = Host(node.config, lambda: node.local.parameters)
        self._work = WorkDirectory(node.config.postgresql.data_dir)

    def answer(self, _peer: str, question: CheckUpgrade | AskBundle | PerformStep) -> object:
        if isinstance(question, AskBundle):
            return read_piece(self._work.bundle, question.offset)
        if isinstance(question, CheckUpgrade):
            return self._host.check(question)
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

    def _run_job(self, asked: PerformStep) -> Built | None:
        step, state, record = asked.step, asked.state, asked.record
        upgrade, held = state.upgrade, state.appointment
        assert upgrade is not None
        assert held is not None
        converted = upgrade.converted
        if step is Step.CARRY and converted is not None:
            others = {m.name for m in state.members.values() if m.incarnation} - {self._host.config.name}
            sources = sorted(others, key=lambda name: (name != held.node, name))
            link = None if upgrade.plan.primary else link_of(state, LinkKind.SITE)
            site = self.runtime.service("link").watchers.get(link.id) if link is not None else None
            transfer.fetch(self.node.cluster, sources, converted.bundle, self._work.bundle, asked.continues, site)
        spec = replace(
            self._host.spec(step, upgrade.plan),
            incarnation=new_incarnation(state.recovery.number),
            checkpoint=held.ended if converted is None else converted.source.checkpoint,
            converted=converted,
            source_id=record.source,
            late=upgrade.previous is not None or not upgrade.plan.primary,
        )
        built: Built | None = from_json(Built | None, self._host.run(spec, asked.continues))
        return built
