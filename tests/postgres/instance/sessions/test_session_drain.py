"""The node's drain, against a real module and a real session port. tests/nodes/router/test_drain.py has whole stops."""

from threading import Event
from types import SimpleNamespace
from unittest.mock import Mock

import psycopg
import pytest

from appliance.cluster.records import Operation, OperationKind, Phase
from appliance.frozen import replace
from appliance.ha.model.pooling.session_module import SessionModuleSeen
from appliance.node.routing import drain
from tests.lab.host import wait_until
from tests.unit.api.building import published


def snapshot(kind=None, *, has_pooler=True):
    idle = published("pg1")
    report = replace(idle.report, has_pooler=has_pooler, session_module=SessionModuleSeen(loaded=True))
    operations = () if kind is None else (Operation("a", kind, "", "", "pg1", "", idle.state.epoch, Phase.STOPPING),)
    return replace(idle, report=report, state=replace(idle.state, operations=operations))


class Node:
    def __init__(self, rig, kind=OperationKind.SWITCHOVER, **options):
        section = SimpleNamespace(socket_dir=rig.server.root, port=rig.server.port)
        self.events, self.woken, self.snapshot = Mock(), Event(), snapshot(kind, **options)
        self.drain = drain.SessionDrain(
            SimpleNamespace(postgresql=section, pgbouncer=None), self.events, self.woken.set
        )
        self.drain.see(self.snapshot)

    def drained(self, *, paused=True):
        return self.drain.drained(self.snapshot.state, paused=paused)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.drain.see(snapshot())


def is_closed(client):
    try:
        client.execute("SELECT 1")
    except psycopg.OperationalError:
        return True
    return False


def session(rig, statement="SELECT 1"):
    client = rig.client("sessions")
    client.execute(statement)
    return client


def has_connection(rig):
    found = "SELECT FROM pg_stat_activity WHERE pid <> pg_backend_pid() AND application_name = 'appliance'"
    return bool(rig.server.monitor.execute(found))


def test_the_stop_waits_for_a_session_that_a_router_has_not_waited_for(rig):
    idle, busy = session(rig), session(rig, "BEGIN")
    with Node(rig) as node:
        wait_until(lambda: node.drained() or is_closed(idle), 10, "it drains")
        assert not node.drained()
        busy.execute("COMMIT")
        assert node.woken.wait(10)
        assert node.drained()
    wait_until(lambda: node.events.emit.called, 10, "it is logged")
    assert node.events.emit.call_args.kwargs["problem"] == ""


def test_a_count_from_before_the_pause_allows_no_stop(rig):
    idle = session(rig)
    with Node(rig) as node:
        wait_until(lambda: node.drained(paused=False) or is_closed(idle), 10, "it drains")
        late = session(rig, "BEGIN")
        assert not node.drained()
        late.execute("COMMIT")
        wait_until(node.drained, 10, "the last session is gone")


@pytest.mark.parametrize("ends", ["its reason is gone", "the control loop no longer asks"])
def test_a_stop_that_is_given_up_closes_no_more_sessions(rig, monkeypatch, ends):
    monkeypatch.setattr(drain, "_LEASE_MS", 600_000)
    idle, busy = session(rig), session(rig, "BEGIN")
    with Node(rig) as node:
        wait_until(lambda: node.drained() or is_closed(idle), 10, "it drains")
        if ends == "its reason is gone":
            node.drain.see(snapshot())
        else:
            monkeypatch.setattr(drain, "_ABANDONED_S", 0.0)
            node.drain.see(node.snapshot)
        wait_until(lambda: not has_connection(rig), 10, "the drain has ended")
        busy.execute("COMMIT")
        assert not is_closed(busy)


def test_a_failover_does_not_wait(rig):
    session(rig, "BEGIN")
    with Node(rig, OperationKind.FAILOVER) as node:
        assert node.drained()


def test_a_server_that_is_down_delays_no_stop(rig):
    rig.server.stop()
    with Node(rig) as node:
        node.drained()
        assert node.woken.wait(10)
        assert node.drained()


def test_a_cluster_without_poolers_starts_no_drain(rig):
    with Node(rig, has_pooler=False) as node:
        assert node.drained(paused=False)
        assert not has_connection(rig)


def test_only_the_named_backends_are_closed(rig):
    named, other, direct = session(rig), session(rig), rig.client("direct")
    pids = [client.execute("SELECT pg_backend_pid()").fetchone()[0] for client in (named, direct)]
    drain.close_backends(rig.server.monitor, [*pids, 2**31 - 1])
    wait_until(lambda: is_closed(named), 10, "it is closed")
    assert not is_closed(other)
    assert not is_closed(direct)
