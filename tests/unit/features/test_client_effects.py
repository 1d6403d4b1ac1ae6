"""The effects of features on load balancers, monitoring, PgBouncer and the files of a former manager."""

from types import SimpleNamespace
from unittest.mock import MagicMock, Mock

import pytest

from appliance.api.metrics import metrics
from appliance.api.patroni.documents import patroni_document
from appliance.api.patroni.health import health
from appliance.cluster.config import policy_in_force
from appliance.config.model import NodeConfig
from appliance.node.routing import pooler
from appliance.node.routing.sessions import Sessions
from appliance.node.routing.targets import Destination
from appliance.postgres.config.originals import Originals, Upstream
from tests.unit.api.building import TAKEN_S, instance, published, report, seen
from tests.unit.cluster import sites, standbys


def in_recovery(name, state):
    snapshot = published(name, state=state, policy=policy_in_force(state), report=report(name))
    return seen(snapshot, instance=instance(primary=False), lease=None)


@pytest.mark.parametrize(
    ("name", "role", "codes"),
    [("pg1", "standby_leader", [200, 200, 503, 200, 503]), ("pg2", "replica", [503, 503, 503, 200, 200])],
)
def test_the_health_routes_of_a_standby_cluster(name, role, codes):
    snapshot = in_recovery(name, standbys.following())
    paths = ("/standby-leader", "/leader", "/primary", "/read-only", "/replica")
    assert [health(snapshot, path, {}, TAKEN_S) for path in paths] == codes
    assert patroni_document(snapshot, TAKEN_S)["role"] == role


@pytest.mark.parametrize(("state", "expected"), [(sites.linked(), [1, 1]), (sites.following(), [0, 2])])
def test_the_metrics_show_a_sites_role_and_term(state, expected):
    lines = sorted(metrics(in_recovery("pg2", state), TAKEN_S).splitlines())
    names = ("appliance_site_primary", "appliance_site_term")
    assert [float(line.split()[-1]) for line in lines if line.startswith(names)] == expected


def test_finishing_an_adoption_removes_patronis_file(tmp_path):
    (data := tmp_path / "data").mkdir()
    for name in ("postgresql.conf", "patroni.dynamic.json"):
        (data / name).touch()
    originals = Originals(tmp_path, data)
    originals.copy_files()
    originals.complete(Upstream())
    originals.remove()
    assert sorted(path.name for path in tmp_path.rglob("*")) == ["data", "postgresql.conf"]


def test_pgbouncers_clients_wait_without_its_timeout_until_an_upgrade_has_ended(monkeypatch, tmp_path):
    console, clock = MagicMock(deadline_s=75.0), SimpleNamespace(monotonic=lambda: 0.0)
    console.aliases.return_value = {}
    console.default_target.return_value = ("127.0.0.1", 5432)
    console.resume.side_effect = lambda: console.configure_mock(timer=None, paused=False)
    for name, stand_in in {
        "Control": lambda *_: console,
        "PoolerSessions": lambda *_: Mock(
            settings="", connect_option="", entry_options="", closed="", needs_restart=False, is_overruled=lambda: False
        ),
        "Thread": Mock(),
        "time": clock,
    }.items():
        monkeypatch.setattr(pooler, name, stand_in)
    document = {"name": "pg1", "cluster": "shop", "members": {"pg1": "127.0.0.1:7400"}, "state_dir": str(tmp_path)}
    bouncer = pooler.Pooler(NodeConfig.read(document | {"pgbouncer": {"port": 6432}}), "psql")

    def sent():
        return [call.args for call in console.method_calls if call[0] == "run"]

    unlimited = "SET query_wait_timeout = 0"
    assert (bouncer.pause(4, 60.0), sent()) == ("", [(unlimited,), ("SHOW VERSION",)])
    console.start.assert_called_once_with("PAUSE")
    bouncer.follow(Destination(5, "127.0.0.1:5432", sessions=Sessions()))
    bouncer.poll()
    assert (("RELOAD", unlimited) in sent(), ("RELOAD",) in sent()) == (True, False)
    clock.monotonic = lambda: 10.0
    bouncer.poll()
    assert (("RELOAD",) in sent(), bouncer.problem) == (True, "")
