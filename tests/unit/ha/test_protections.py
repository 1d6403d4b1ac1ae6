"""Each protection is in force, or turned off by name. Every way into a cluster reads the same table."""

import pytest

from appliance.cluster.config import read_policy
from appliance.cluster.records import Config, Order, Right
from appliance.cluster.sites.card import site_card
from appliance.cluster.state import FORMAT, ClusterState
from appliance.cluster.values import NodeRole
from appliance.config.model import NodeConfig
from appliance.frozen import replace
from appliance.ha.admission.bootstrap import bootstrap_checks, bootstrap_command
from appliance.ha.admission.maintenance import maintenance_checks
from appliance.ha.admission.protections import change_checks, lost_protections
from appliance.ha.admission.spec import RequestContext
from appliance.ha.model import protections
from appliance.ha.model.commit_wait import CommitWait
from appliance.ha.model.disk.directory_kind import DirectoryKind
from appliance.ha.model.host_setup import HostSetup
from appliance.ha.model.protections import PROTECTIONS, Host, Subject
from appliance.ha.model.replicas import Replicas
from appliance.ha.model.requests import Bootstrap
from tests.unit.cluster import sites
from tests.unit.cluster.building import NAMES, member, state, with_members
from tests.unit.docs.test_reason_codes import ROOT
from tests.unit.ha.building import heard, report

THREE = state(format=FORMAT, config=Config(1, {}))
TWO = with_members(THREE, member("pg3", NodeRole.WITNESS))
SAFE = Host("pg1", HostSetup(), CommitWait(in_force=True))
RULES = {"postgresql": {"pg_hba": ["host all all 10.0.0.9/32 reject"]}}


def missing(document, host=SAFE, cluster=THREE):
    found = protections.missing(Subject(cluster, read_policy(document), document), [host])
    return [gap.protection.code for gap in found]


def test_three_members_that_keep_every_default_lack_nothing():
    assert missing({}) == []


@pytest.mark.parametrize(
    ("host", "code", "off"),
    [
        (replace(SAFE, commit_wait=CommitWait(False)), "commit_wait.in_force", {"commit_wait": "off"}),
        (replace(SAFE, commit_wait=CommitWait(True, 0, "it is gone")), "commit_wait.in_force", {"commit_wait": "off"}),
        (replace(SAFE, commit_wait=CommitWait(False)), "commit_wait.in_force", {"synchronous_mode": "off"}),
    ],
)
def test_a_host_lacks_the_module_until_that_is_chosen(host, code, off):
    assert (missing({}, host), missing(off, host)) == ([code], [])


@pytest.mark.parametrize("strict", [True, False])
def test_one_standby_needs_a_choice(strict):
    assert (missing({}, cluster=TWO), missing({"synchronous_mode_strict": strict}, cluster=TWO)) == (
        ["sync.one_disk"],
        [],
    )


def node_yml(host, **more):
    members = {"pg1": f"{host}:7400", "pg2": f"{host}:7401"}
    return NodeConfig.read({"name": "pg1", "cluster": "shop", "members": members, **more})


TLS = {"ca": "/ca.crt", "cert": "/node.crt", "key": "/node.key"}


@pytest.mark.parametrize(
    ("host", "more", "codes"),
    [
        ("127.0.0.1", {}, []),
        ("127.0.0.1", {"raft": {"listen": "0.0.0.0:7400"}}, ["raft.unencrypted"]),
        ("127.0.0.1", {"postgresql": {"advertise": "10.0.0.1:5432"}}, ["raft.unencrypted"]),
        ("127.0.0.1", {"http": {"listen": "0.0.0.0:8008"}}, ["raft.unencrypted"]),
        ("127.0.0.1", {"pgbouncer": {"port": 6432}}, ["raft.unencrypted"]),
        ("10.0.0.1", {}, ["raft.unencrypted"]),
        ("10.0.0.1", {"tls": None}, ["raft.unencrypted"]),
        ("10.0.0.1", {"tls": "off"}, []),
        ("10.0.0.1", {"tls": False}, []),
        ("10.0.0.1", {"tls": TLS}, ["host.http_tls"]),
        ("10.0.0.1", {"tls": TLS, "http": {"tls": None}}, ["host.http_tls"]),
        ("10.0.0.1", {"tls": TLS, "http": {"tls": False, "open": "all"}}, []),
        ("10.0.0.1", {"tls": TLS, "http": {"listen": "127.0.0.1:8008"}}, []),
        ("10.0.0.1", {"tls": TLS | {"required": False}, "http": {"tls": True}}, []),
    ],
)
def test_nothing_crosses_the_network_in_clear_unless_node_yml_says_so(host, more, codes):
    assert missing({}, replace(SAFE, setup=node_yml(host, **more).setup)) == codes


@pytest.mark.parametrize(
    ("host", "more", "listens_on"),
    [("127.0.0.1", {}, "127.0.0.1"), ("127.0.0.1", {"tls": "off"}, "0.0.0.0"), ("10.0.0.1", {}, "0.0.0.0")],
)
def test_members_on_loopback_without_tls_keep_their_ports_there(host, more, listens_on):
    file = node_yml(host, **more)
    assert {each.listen.rpartition(":")[0] for each in (file.raft, file.http, file.postgresql)} == {listens_on}


def test_a_tag_that_leaves_one_standby_needs_the_choice():
    tagged = with_members(THREE, member("pg3", tags={"nosync": True}))
    assert [check.code for check in lost_protections(THREE, tagged)] == ["sync.one_disk"]
    chosen = Config(2, {"synchronous_mode_strict": True})
    assert lost_protections(replace(THREE, config=chosen), replace(tagged, config=chosen)) == ()


def test_maintenance_counts_the_members_that_are_down():
    def blocks(name):
        checks = maintenance_checks(THREE, heard(report("pg1"), report("pg2")), read_policy({}), name, None)
        return [check.code for check in checks if not check.ok]

    assert (blocks("pg2"), blocks("pg3")) == (["sync.strict"], [])


@pytest.mark.parametrize(
    ("applied", "document", "codes"),
    [
        ("none", {}, []),
        ("none", RULES, ["pooler.hba_ignored"]),
        ("ours", RULES, []),
        ("ours", {"postgresql": {"pg_hba": ["host all +staff all reject"]}}, ["pooler.hba_unsupported"]),
        ("own", {"postgresql": {"pg_hba": ["host all +staff all reject"]}}, []),
    ],
)
def test_pg_hba_holds_on_a_members_pgbouncer(applied, document, codes):
    assert missing(document, replace(SAFE, pooler_hba=applied)) == codes


def test_a_standby_site_does_not_admit_the_clients_that_the_primary_site_rejects():
    standby = sites.following()
    strict = site_card(replace(standby, config=Config(9, RULES)))
    link = standby.links[sites.SITE]
    linked = replace(standby, links={sites.SITE: replace(link, card=replace(link.card, site=strict))})
    assert [missing(rules, cluster=linked) for rules in ({}, RULES)] == [["site.hba_missing"], []]
    assert missing({}, cluster=standby) == []


def bootstrap(members, document, **reported):
    reports = heard(*(report(name, directory=DirectoryKind.EMPTY, **reported) for name in members))
    replicas = Replicas(leader="pg1", roles=dict.fromkeys(NAMES, "voter"), up=frozenset(members))
    new = ClusterState(members=members, format=FORMAT)
    context = RequestContext("op", Order("anna"), Right.ADMIN, False, new, reports, replicas, 0.0, 1.0, lambda _: "")
    request = Bootstrap("pg1", "shop", document)
    assert bootstrap_command(request, context).document == document, "no default is stored"
    return {check.code: check.detail for check in bootstrap_checks(request, context) if not check.ok}


def test_a_bootstrap_is_refused_with_the_fix():
    assert bootstrap(THREE.members, {}) == {}
    lacking = {"commit_wait": CommitWait(problem="the commit wait module is not installed")}
    assert "`appliance commit-wait build" in bootstrap(THREE.members, {}, **lacking)["commit_wait.in_force"]
    assert bootstrap(THREE.members, {"commit_wait": "off"}, **lacking) == {}
    assert "bootstrap.config.synchronous_mode_strict" in bootstrap(TWO.members, {})["sync.one_disk"]
    assert list(bootstrap(THREE.members, {}, setup=HostSetup(plain_cluster=True))) == ["raft.unencrypted"]


@pytest.mark.parametrize(
    ("cluster", "before", "code"),
    [
        (TWO, {"synchronous_mode_strict": True}, "sync.one_disk"),
        (THREE, {"backup": {"enabled": True}}, "backup.enabled"),
    ],
)
def test_leaving_a_key_out_gives_up_no_protection(cluster, before, code):
    cluster = replace(cluster, config=Config(1, before))
    assert [check.code for check in change_checks(cluster, {}, {})] == [code]
    named = {"synchronous_mode_strict": False, "backup": {"enabled": False}}
    assert change_checks(cluster, named, {}) == ()


def choices(document, cluster, chosen=()):
    host = replace(SAFE, setup=HostSetup(chosen=frozenset(chosen)))
    found = protections.upgrade_choices(Subject(cluster, read_policy(document), document), [host])
    return sorted(
        row.key
        for check in found
        for row in PROTECTIONS
        if row.key and f" {row.key}" in check.detail.replace("=", " ") and f"{row.key}_" not in check.detail
    )


def test_an_upgrade_asks_only_for_the_values_that_could_affect_this_clusters_clients():
    old = replace(THREE, format=6)
    assert choices({}, old) == ["commit_wait", "http.open", "synchronous_mode_strict"]
    assert choices({"commit_wait": "off", "synchronous_mode_strict": False}, old, ["http.open"]) == []
    assert choices({"synchronous_mode": "off"}, old, ["http.open"]) == []
    assert choices({}, THREE) == []

    chosen = {"commit_wait": "auto", "synchronous_mode_strict": True, "zones": ["east", "west"]}
    west = member("pg3", tags={"zone": "west"}, api_url="https://pg3:8008")
    stretched = with_members(old, member("pg1", tags={"zone": "east"}), west)
    assert choices(chosen, stretched, ["http.open"]) == ["api_certificates", "synchronous_cross_site"]


def test_the_manual_explains_every_protection():
    page = (ROOT / "docs/reference/protections.md").read_text()
    assert [row.code for row in PROTECTIONS if f"`{row.code}`" not in page] == []
