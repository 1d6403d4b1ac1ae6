"""A restart of the primary pauses the poolers. tests/nodes/test_pooled_clients.py has real ones."""

from concurrent.futures import Future
from unittest.mock import MagicMock, Mock

from appliance.cluster.records import Operation, OperationKind, Phase, Step
from appliance.config.sections import PgbouncerSection
from appliance.frozen import replace
from appliance.node.routing import router
from appliance.node.runtime.rpc import PauseForRestart, PausePooler, decode
from tests.unit.api.building import TAKEN_S, published


def with_poolers():
    value = published("pg1")
    reports = {
        name: replace(seen, report=replace(seen.report, has_pooler=True)) for name, seen in value.reports.items()
    }
    return replace(value, reports=reports)


def test_the_pause_comes_before_the_stop_and_ends_with_the_step(monkeypatch):
    pooler, replica, config, idle = Mock(problem=""), Mock(), Mock(), with_poolers()
    for name, value in {"Pooler": lambda *_: pooler, "boottime_s": lambda: TAKEN_S, "PATIENCE_S": 0}.items():
        monkeypatch.setattr(router, name, value)
    config.name, epoch = "pg1", idle.state.epoch
    config.pgbouncer = PgbouncerSection()
    replica.view.return_value.state = idle.state
    routing = router.Router(config, {}, MagicMock(), replica, Mock())
    routing.see(idle)
    for count, started in enumerate(("first", "second")):
        steps, replica.request.return_value = (Step("pg1", started),), Future()
        operation = Operation("a", OperationKind.RESTART, "", "", "pg1", "", epoch, Phase.RUNNING, steps=steps)
        state = replace(idle.state, operations=(operation,))
        assert not routing.drained(state)
        message = decode(replica.request.call_args.args[1])
        assert message == PauseForRestart(epoch, started)
        routing.see(replace(idle, state=state))
        replica.request.return_value.set_result(routing.pause(message))
        assert (routing.drained(state), pooler.allow_resume.call_count) == (True, count)
        routing.see(idle)
        routing.pause(message)  # too late: nothing would end it
        assert pooler.pause.call_count == pooler.allow_resume.call_count == count + 1


def test_a_primary_that_shuts_down_alone_pauses_the_poolers_but_no_node_waits_for_its_successor(monkeypatch):
    pooler, replica, config, idle = Mock(problem="", paused=True), Mock(), Mock(), with_poolers()
    monkeypatch.setattr(router, "Pooler", lambda *_: pooler)
    monkeypatch.setattr(router, "boottime_s", lambda: TAKEN_S)
    config.name, config.pgbouncer = "pg1", PgbouncerSection()
    replica.request.return_value = Future()
    routing = router.Router(config, {}, MagicMock(), replica, Mock())
    routing.see(replace(idle, report=replace(idle.report, ending=True)))
    assert not routing.drained(idle.state)
    assert decode(replica.request.call_args.args[1]) == PausePooler(idle.state.epoch)
    assert not routing.awaits_primary

    operation = Operation("a", OperationKind.SWITCHOVER, "", "", "pg1", "", idle.state.epoch, Phase.STOPPING)
    routing.see(replace(idle, state=replace(idle.state, operations=(operation,))))
    routing.see(idle)
    assert routing.awaits_primary
    pooler.paused = False
    assert not routing.awaits_primary
