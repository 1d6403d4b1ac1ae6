"""Check this member for an upgrade, and perform the steps that need the new version's programs."""

from appliance.cluster.json_values import from_json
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
        if question.step is not Step.ANALYZE:
            return self._run_job(question)
        section, major = self.node.config.postgresql, question.state.generation.major
        if major < statistics.KEPT_SINCE:
            server = Server(section.socket_dir, section.port, major)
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
            transfer.fetch(self.node.cluster, sources, converted.bundle, self._work.bundle, asked.continues)
        spec = replace(
            self._host.spec(step, upgrade.plan),
            incarnation=new_incarnation(state.recovery.number),
            checkpoint=held.ended if converted is None else converted.source.checkpoint,
            converted=converted,
            source_id=record.source,
            late=upgrade.previous is not None,
        )
        built: Built | None = from_json(Built | None, self._host.run(spec, asked.continues))
        return built
