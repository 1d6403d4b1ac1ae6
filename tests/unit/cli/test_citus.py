"""`--group`, the logins of clients, and the files of a demo, in a Citus cluster."""

import json
from contextlib import closing
from dataclasses import asdict
from pathlib import Path

import pytest
from psycopg.conninfo import conninfo_to_dict

from appliance.cli.client import api
from appliance.cli.client.demo_layout import Layout, plan
from appliance.cli.client.groups import selected
from appliance.cli.client.http import Answer, NoAnswerError
from appliance.cli.client.target import find_target
from appliance.cli.demo import machine
from appliance.cli.demo.ports import Ports
from appliance.cli.handlers.dsn import Form
from appliance.cli.top.drawing import _group
from appliance.config.model import NodeConfig
from appliance.features.citus.page import citus_shown
from appliance.ha.model.linked.citus import GroupMember, GroupView
from appliance.postgres.config.settings import CA_BUNDLE
from appliance.status.feature_views import CitusView

NAMES = ("coordinator", "shard1")
COORDINATOR, WORKER, OTHER = "https://n0.test", "https://n1.test", "https://other.test"
CHANGE = ("citus", "add", "new")


def view_of(number, domain="test"):
    members = [GroupMember(f"n{n}", f"n{n}.{domain}", 5432, f"https://n{n}.{domain}", "primary") for n in (0, 1)]
    groups = [asdict(GroupView(n, name, members=(members[n],))) for n, name in enumerate(NAMES)]
    section = {"group": number, "groups": groups, "databases": ["app"], "removed": False, "jobs": []}
    return {
        "name": NAMES[number],
        "quorum": True,
        "cluster_health": "healthy",
        "system_identifier": "1",
        "members": [{**asdict(members[number]), "url": members[number].api_url}],
        "citus": {**section, "ca": {name: f"CA of {name}.{domain}" for name in NAMES}},
    }


class Apis:
    """Replaces the HTTP call. A cluster's token is its name, and the key "local" stands for every Unix socket."""

    def __init__(self):
        self.views = {"local": view_of(0), COORDINATOR: view_of(0), WORKER: view_of(1)}
        self.reads_need_token, self.tokens, self.changed = False, set(), []

    def __call__(self, endpoint, method, *_, **__):
        where = "local" if endpoint.socket else endpoint.url
        if where not in self.views:
            raise NoAnswerError(ConnectionRefusedError(), sent=False)
        if endpoint.token:
            self.tokens.add((where, endpoint.token))
        is_known = where == "local" or endpoint.token == self.views[where]["name"]
        if not is_known and (method != "GET" or self.reads_need_token):
            return Answer(401, {"detail": "authentication failed"}, endpoint)
        if method == "GET":
            return Answer(200, self.views[where], endpoint)
        self.changed.append(where)
        return Answer(200, dict.fromkeys(("id", "kind", "expires_at", "token"), "x"), endpoint)


@pytest.fixture(autouse=True)
def apis(monkeypatch, tmp_path):
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
    monkeypatch.setattr(api, "call", found := Apis())
    return found


@pytest.fixture
def save(appliance, tmp_path):
    def context(name, urls):
        (tmp_path / name).write_text(name)
        assert appliance("contexts", "add", name, urls, "--token-file", tmp_path / name).code == 0

    context("coordinator", COORDINATOR)
    return context


def stored(directory, workers=1):
    directory.mkdir()
    with closing(Ports()) as ports:
        layout = plan(directory, 1, ports.reserve_from, workers=workers)
    layout.store("")
    for node in layout.all_nodes:
        (node.directory / "application.password").write_text(f"secret-{node.name}")
        node.config.write_text(node.config.read_text() + "pgbouncer: {port: 6432}\n")
    return layout


@pytest.fixture
def demo(tmp_path):
    return stored(tmp_path / "d")


@pytest.mark.parametrize(("number", "url"), [(0, COORDINATOR), (1, WORKER)])
def test_the_change_and_the_token_go_only_to_the_group(appliance, apis, number, url):
    assert appliance(*CHANGE, f"--group={number}", "--api", COORDINATOR, "--token", NAMES[number]).code == 0
    assert (apis.changed, apis.tokens) == ([url], {(url, NAMES[number])})


@pytest.mark.parametrize("closed", [False, True])
def test_each_context_keeps_its_token(appliance, apis, save, closed):
    apis.reads_need_token = closed
    found = appliance(*CHANGE, "--group", 1)
    assert (found.code, "shard1 has its own API tokens" in found.err) == (6, True)
    save("shard1", WORKER)
    assert (appliance(*CHANGE, "--group", 1).code, appliance(*CHANGE).code) == (0, 0)
    assert (apis.changed, apis.tokens) == ([WORKER, COORDINATOR], {(COORDINATOR, "coordinator"), (WORKER, "shard1")})


def test_the_token_for_the_lookup_is_not_passed_on(appliance, apis):
    apis.reads_need_token = True
    assert appliance(*CHANGE, "--group", 1, "--api", COORDINATOR, "--token", "coordinator").code == 6
    assert apis.tokens == {(COORDINATOR, "coordinator")}


@pytest.mark.parametrize("members_are_known", [True, False])
@pytest.mark.parametrize("other", [view_of(0), view_of(1, "staging.test"), view_of(1) | {"citus": None}])
def test_an_address_of_another_cluster_is_never_used(appliance, apis, save, other, members_are_known):
    apis.views[OTHER] = other
    if not members_are_known:
        apis.views[COORDINATOR]["citus"]["groups"][1]["members"] = []
    save("shard1", f"{OTHER},{WORKER}")
    assert appliance(*CHANGE, "--group", 1).code == 0
    del apis.views[WORKER]
    found = appliance(*CHANGE, "--group", 1)
    assert (found.code, "belongs to another cluster" in found.err, apis.changed) == (4, True, [WORKER])


@pytest.mark.parametrize(("down", "cause"), [(COORDINATOR, "cannot look up"), (WORKER, "cannot connect to shard1")])
def test_an_unreachable_group_is_named(appliance, apis, down, cause):
    del apis.views[down]
    found = appliance(*CHANGE, "--group", 1, "--api", COORDINATOR)
    assert (found.code, cause in found.err, apis.changed) == (3, True, [])
    assert appliance("status", "--group", 1, "--help").code == 0


@pytest.mark.parametrize(
    ("words", "cause"),
    [
        *((f"list --group={text}", "not a group number") for text in ("", "one", "-1", "²", "9" * 11)),
        ("list --group", "requires an argument"),
        ("list --group 0 --group 1", "once"),
        ("list --group 7", "0 (coordinator), 1 (shard1)"),
        ("config haproxy --group 1", "--ca"),
        *((f"{name} --group 1", "node.yml of group 1") for name in ("config pgbouncer", "certs renew")),
        *((f"--group 1 {name} --help", "this host's files") for name in ("node", "raft recover", "raft -- recover")),
        ("demo down --group 1 --help", "whole demo"),
    ],
)
def test_a_wrong_use_is_explained(appliance, demo, words, cause):
    found = appliance("--config", demo.nodes[0].config, *words.split())
    assert (found.code, cause in found.err) == (2, True), found.err


def test_the_ca_comes_from_the_status_and_its_file_is_removed(monkeypatch):
    monkeypatch.setenv("APPLIANCE_API", COORDINATOR)
    with selected(["1"], ["status"]):
        file = Path(find_target().endpoints[0].ca)
        assert file.read_text() == "CA of shard1.test"
    assert not file.exists()


@pytest.mark.parametrize(("link", "style"), [("up", ""), ("down", "yellow")])
def test_top_has_a_line_for_a_group(link, style):
    group = GroupView(1, "shard1", link, "healthy", registration="current", shards=16)
    shown = citus_shown(CitusView(0, (), (group,), {}, False, (), {}), current=True)
    line = _group(asdict(shown.groups[0]))
    assert line.plain == f"Citus worker 1: shard1 · healthy · link {link} · rows current · shards 16"
    assert line.style == style


@pytest.mark.parametrize("form", Form)
def test_only_a_demo_hands_out_the_key(appliance, demo, form):
    found = appliance("dsn", "-f", form, "--config", demo.nodes[0].config)
    assert ("secret-n1" in found.out, "n1.key" in found.out, "PgBouncer" in found.err) == (True, False, True)
    found = appliance("dsn", "-f", form, "--config", demo.directory)
    assert "PKCS-8" in found.err if form is Form.JDBC else "n1.key" in found.out


@pytest.mark.parametrize(("groups", "removed", "shown"), [(2, False, False), (1, True, False), (1, False, True)])
def test_a_worker_prints_no_replaced_password(appliance, apis, demo, groups, removed, shown):
    view = apis.views["local"] = view_of(1)
    view["citus"] |= {"groups": view["citus"]["groups"][-groups:], "removed": removed}
    found = appliance("dsn", "--config", demo.group(1)[0].config)
    assert ("secret" in found.out, "coordinator's password" in found.err) == (shown, True)


def test_pgbouncer_gets_the_key_only_with_citus(appliance, apis, demo, tmp_path):
    def has_key(node):
        found = appliance("config", "pgbouncer", "--config", node.config)
        assert found.code == 0
        return "server_tls_key_file" in found.out

    (plain,) = stored(tmp_path / "p", 0).nodes
    assert has_key(plain)  # enabled after the bootstrap
    apis.views["local"]["citus"] = None
    assert not has_key(demo.nodes[0])
    del apis.views["local"]
    assert (has_key(demo.nodes[0]), has_key(plain)) == (True, False)
    plain.data_dir.mkdir()
    (plain.data_dir / CA_BUNDLE).touch()
    assert has_key(plain)


def test_each_group_of_a_demo_is_a_cluster(appliance, apis, demo):
    apis.views.clear()
    configs = [NodeConfig.load(node.config) for node in demo.all_nodes]
    assert [(c.cluster, list(c.members)) for c in configs] == [("coordinator", ["n1"]), ("worker1", ["n2"])]
    assert Layout.load(demo.directory) == demo
    assert "only the groups 0 to 1" in appliance("status", "--group", 2, "--config", demo.directory).err
    with selected(["1"], ["status"]):
        assert find_target().configs == [demo.directory / "worker1/n2/node.yml"]
    document = json.loads(appliance("demo", "status", "--dir", demo.directory, "-o", "json").out)
    assert [member["group"] for member in document["members"]] == [0, 1]
    assert conninfo_to_dict(document["dsn"])["port"] == str(demo.nodes[0].postgres_port)
    assert "has 1 Citus worker group;" in appliance("demo", "up", "--citus", 2, "--dir", demo.directory).err
    assert (appliance("demo", "down", "--dir", demo.directory).code, demo.directory.exists()) == (0, False)


@pytest.mark.parametrize("version", [None, "12.1-1"])
@pytest.mark.parametrize(("words", "code"), [("1", 4), ("1 --detach", 4), ("0", 2), ("5", 2), ("1 --sites 2", 2)])
def test_a_refused_demo_creates_nothing(appliance, monkeypatch, tmp_path, words, code, version):
    monkeypatch.setattr(machine, "available_version", lambda *_: version)
    found = appliance("demo", "up", "--dir", tmp_path / "d", "--citus", *words.split())
    assert (found.code, "--citus" in found.err, list(tmp_path.iterdir())) == (code, True, [])
