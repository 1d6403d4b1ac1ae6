"""Real Patroni, repmgr and Debian clusters are adopted under load, and returned (R20)."""

import json
import os
import signal
import subprocess

import psycopg
import pytest

from tests.harness.certificates import Certificates, write
from tests.harness.ledger import expect_same_everywhere
from tests.harness.old_clusters import (
    HBA,
    DebianCluster,
    PatroniCluster,
    PlainCluster,
    RepmgrCluster,
    Writers,
    append,
    expect,
)

pytestmark = pytest.mark.timeout(400)
SETTINGS = (
    "SELECT lower(name), current_setting(name) FROM pg_settings WHERE source <> 'override' AND context <> 'internal'"
)
MODES = {"off": {}, "on": {"synchronous_mode": True}, "quorum": {"synchronous_mode": "quorum"}}


def settings(cluster):
    return {node.name: dict(node.order(SETTINGS)) for node in cluster.servers}


def inodes(cluster):
    return {n.name: [(n.data_dir / name).stat().st_ino for name in ("base", "base/1/1259")] for n in cluster.servers}


def listed_as_changed(cluster):
    checks = json.loads(expect(cluster["n1"].command("adopt", "--dry-run", "-o", "json")).stdout)["checks"]
    changes = [check for check in checks if check["code"] in {"setting.changed", "setting.unsupported"}]
    return {
        node.name: {c["detail"].partition(":")[0] for c in changes if node.name in (c["candidate"] or node.name)}
        for node in cluster.servers
    }


def adopt_under_load(cluster, *, synchronous):
    """Run every step of the manual, and check what it promises."""
    primary = cluster.primary()
    primary.sql("CREATE UNLOGGED TABLE kept AS SELECT 1 AS one")
    before, files, pids = settings(cluster), inodes(cluster), [node.postmaster for node in cluster.servers]
    cluster.plan().watch()
    with Writers(cluster) as writers:
        listed = listed_as_changed(cluster)
        cluster.release()
        assert [node.postmaster for node in cluster.servers] == pids
        assert not writers.errors
        writers.wait_for_writes(20, more=5)
        cluster.adopt()
        assert cluster.wait_whole() is primary
        writers.wait_for_writes(20)
        audit = writers.audit(primary)
    audit.expect_no_loss()
    assert len({row.timeline for row in audit.acknowledged}) == 1
    assert len(writers.outages()) == 1, writers.outages()
    assert not (synchronous and "" in writers.synchronous)
    assert inodes(cluster) == files
    assert [node.jobs() for node in cluster.servers] == [[] for _ in cluster.servers]
    assert primary.sql("SELECT one FROM kept") == [(1,)]
    for name, after in settings(cluster).items():
        assert {key for key, value in before[name].items() if after[key] != value} <= listed[name]
    assert all(node.sql("SHOW app.region") == [("01234",)] for node in cluster)
    assert [member["drift"] for member in primary.view()["members"]] == [[], [], []]
    return primary


def fail_over_and_rewind(cluster, old):
    with Writers(cluster) as writers:
        old.lose_host_diverged()
        new = cluster.wait_until(lambda: (n := cluster.writable_node()) is not old and n, 30, "another primary")
        writers.wait_for_writes(30, on=[new])
        old.start()
        cluster.wait_whole()
        audit = writers.audit(new)
    expect_same_everywhere(cluster)
    assert ("clone", "done") not in old.jobs()
    return audit


def finish(cluster):
    expect(cluster["n1"].command("adopt", "finish", "--yes"))
    cluster.wait_until(lambda: not list(cluster.directory.glob("*/adoption")), 10, "the saved files are removed")
    slots = {name for node in cluster for (name,) in node.order("SELECT slot_name FROM pg_replication_slots")}
    assert slots == {"appliance_n1", "appliance_n2", "appliance_n3"}
    expect(cluster["n1"].command("adopt", "undo", "--yes"), 4)


@pytest.mark.parametrize(("mode", "version"), [("off", ""), ("on", ""), ("quorum", ""), ("on", "4.1"), ("on", "3.3")])
def test_patroni(mode, version):
    with PatroniCluster() as cluster:
        calls = cluster.directory / "calls"
        cluster.build(version, f"/bin/sh -c 'echo $1 $OF_THE_UNIT >> {calls}'", **MODES[mode]).start_proxy()
        primary = adopt_under_load(cluster, synchronous=mode != "off")
        view = primary.view()
        assert view["sync"]["mode"] == mode
        assert [member["tags"] for member in view["members"]] == [{"rack": f"r-n{n}"} for n in (1, 2, 3)]
        assert all(process.poll() is not None for process in cluster.patroni.values())
        primary.order("COPY (SELECT) TO PROGRAM 'cat; test $OF_THE_UNIT = kept'")
        write(calls, b"")
        audit = fail_over_and_rewind(cluster, primary)
        assert f"{'master' if version == '3.3' else 'primary'} kept" in calls.read_text().splitlines()
        assert mode == "off" or not audit.lost
        finish(cluster)
        assert not list(cluster.directory.glob("*/data/patroni.dynamic.json"))


def test_the_sites_and_the_settings_by_role_of_patroni_5_survive_a_switchover():
    sites = {"n1": {"site": "east"}, "n2": {"site": "west"}, "n3": {"site": "west"}}
    by_role = {
        "parameters": {"statement_timeout": "600s"},
        "parameters_primary": {"statement_timeout": "30s", "max_connections": 20},
        "pg_hba_primary": [*HBA, "host all writer 127.0.0.2/32 scram-sha-256"],
    }

    def timeout_of(node):
        with psycopg.connect(cluster.dsn([node]), target_session_attrs="any") as connection:
            return connection.execute("SHOW statement_timeout").fetchone()[0]

    def expect_roles(primary):
        for node in cluster:
            timeout, writers = ("30s", 1) if node is primary else ("10min", 0)
            cluster.wait_until(lambda: timeout_of(node) == timeout, 30, "its role applies")  # noqa: B023
            assert len(node.order("SELECT FROM pg_hba_file_rules WHERE user_name = '{writer}'")) == writers
            assert node.sql("SHOW max_connections") == [("137",)]

    with PatroniCluster() as cluster:
        cluster.build(local=sites, by_role=by_role, synchronous_mode="quorum", synchronous_cross_site="prefer_remote")
        first = adopt_under_load(cluster, synchronous=True)
        expect_roles(first)
        assert first.get("config")["document"]["synchronous_cross_site"] == "prefer_remote"
        members = cluster.ask(first, "/cluster")["members"]
        assert {member["name"]: {"site": member["site"]} for member in members} == sites
        expect(first.command("switchover", "--zone", "west", "--yes"))
        expect_roles(cluster.wait_whole())


def test_a_host_whose_settings_by_role_differ_fails_a_check():
    local = {
        "n2": {"postgresql": {"parameters": {"statement_timeout": "5min"}}},
        "n3": {"postgresql": {"parameters_replica": {"work_mem": "1MB"}}},
    }
    with PatroniCluster() as cluster:
        cluster.build(local=local, by_role={"parameters_primary": {"statement_timeout": "30s"}}).plan().watch()
        checks = json.loads(expect(cluster["n1"].command("adopt", "--dry-run", "-o", "json"), 4).stdout)["checks"]
    failed = {each["candidate"]: each["detail"] for each in checks if each["code"] == "adopt.not_kept"}
    assert "statement_timeout depends on the role" in failed["n2"]
    assert "parameters_replica is not kept" in failed["n3"]


def test_repmgr():
    with RepmgrCluster() as cluster:
        cluster.build()
        for name, included in (("n2", {"priority": 10}), ("n3", {"failover": "manual"})):
            append(cluster[name].directory / "site.conf", included)
            append(cluster.file(cluster[name]), {"include_if_exists": "site.conf"})
        primary = adopt_under_load(cluster, synchronous=True)
        tags = [member["tags"] for member in primary.view()["members"]]
        assert tags == [{"failover_priority": 100}, {"failover_priority": 10}, {"nofailover": True}]
        expect(primary.command("members", "tag", "n3", "nofailover=false", "--yes"))  # for strict mode after a failover
        cluster.wait_whole()
        assert primary.get("config")["document"]["synchronous_mode_strict"] is True
        fail_over_and_rewind(cluster, primary).expect_no_loss()
        finish(cluster)
        assert primary.get("config")["document"]["postgresql"]["parameters"]["shared_preload_libraries"] == ""


@pytest.fixture
def debian(monkeypatch):
    with DebianCluster() as cluster:
        monkeypatch.setenv("PG_CLUSTER_CONF_ROOT", cluster.build().variables["PG_CLUSTER_CONF_ROOT"])
        yield cluster


def test_debian(debian):
    primary = adopt_under_load(debian, synchronous=False)
    assert all(node.sql("SHOW maintenance_work_mem") == [("77MB",)] for node in debian)
    refused = debian.run("pg_ctlcluster", debian.version, "main", "start", check=False, **debian.variables)
    assert "disabled" in refused.stderr
    fail_over_and_rewind(debian, primary).expect_no_loss()
    assert "switch over to n1" in expect(debian.primary().command("adopt", "undo", "--yes"), 4).stderr
    finish(debian)


def test_variables_and_certificate_logins_survive_an_adoption_and_a_switchover(debian):
    first, *empty = debian
    clients, archive = Certificates(debian.directory / "clients", "clients"), debian.directory / "clients"
    own, client = clients.member("server"), clients.member("app")
    tls = {"ssl": "on", "ssl_ca_file": own.ca, "ssl_cert_file": own.cert, "ssl_key_file": own.key}
    archiving = {"archive_mode": "on", "archive_command": "test -f $PGDATA/%p && touch ${PGARCHIVE:?}/%f"}
    append(debian.etc / "postgresql.conf", tls | archiving)
    append(debian.etc / "environment", {"PGARCHIVE": archive})
    hba = debian.etc / "pg_hba.conf"
    hba.write_text("hostssl postgres app all cert\n" + hba.read_text())
    debian.run("pg_ctlcluster", debian.version, "main", "restart", **debian.variables)
    empty[0].config["postgresql"]["client_ca"] = str(archive / "missing.crt")
    debian.plan().watch()
    refused = expect(first.command("adopt", "--dry-run", "-o", "json"), 4)
    failed = {(c["candidate"], c["code"]): c["detail"] for c in json.loads(refused.stdout)["checks"] if not c["ok"]}
    assert "missing.crt" in failed["n2", "config.parameters"]
    assert "postgresql.client_ca, postgresql.environment.PGARCHIVE;" in failed["n3", "adopt.not_kept"]
    for node in empty:
        node.config["postgresql"] |= {"client_ca": str(own.ca), "environment": {"PGARCHIVE": str(archive)}}
        node.end(signal.SIGINT)
        node.start()
    accept = ("--accept", "adopt.certificate")
    debian.wait_until(lambda: first.command("adopt", "--dry-run", *accept).returncode == 0, 60, "the checks pass")
    debian.release(*accept)
    debian.adopt()

    def expect_as_before(node):
        login = {
            "user": "app",
            "dbname": "postgres",
            "sslmode": "require",
            "sslcert": client.cert,
            "sslkey": client.key,
        }
        psycopg.connect(host="127.0.0.1", port=node.place.postgres_port, **login).close()
        node.order("SELECT pg_create_restore_point('written')")
        ((segment,),) = node.order("SELECT pg_walfile_name(pg_switch_wal())")
        debian.wait_until((archive / segment).exists, 30, f"{node.name} archives")

    expect_as_before(debian.wait_whole())
    switchover = ("switchover", "--to", "n2")
    debian.wait_until(lambda: first.command(*switchover, "--dry-run").returncode == 0, 30, "n2 has the new segment")
    expect(first.command(*switchover, "--yes"))
    expect_as_before(debian["n2"])


def files_of(cluster):
    names = ("postgresql.conf", "postgresql.auto.conf", "pg_hba.conf", "pg_ident.conf", "postgresql.base.conf")
    files = (node.data_dir / name for node in cluster.servers for name in names)
    return {file: file.read_bytes() for file in files if file.exists()}


def test_undo_for_debian(debian):
    node, files, before = debian["n1"], files_of(debian), settings(debian)
    debian.plan().watch().release()
    debian.adopt()
    debian.wait_whole()
    debian.undo()
    assert (files_of(debian), settings(debian)) == (files, before)
    assert (debian.etc / "start.conf").read_text().split()[-1] == "auto"
    assert node.order("SELECT slot_name FROM pg_replication_slots") == []
    assert [other.postmaster for other in debian if other is not node] == [None, None]


def advance(cluster, step):
    cluster.plan().watch()
    if step == "one host released":
        expect(cluster.primary().command("adopt", "release", "--yes"))
    elif step != "watching":
        cluster.release()
    if step == "a standby restarted":
        adopting = cluster["n1"].begin("adopt", "--yes")
        cluster.wait_until(lambda: "restarting" in cluster.adoption()["stages"].values(), 30, "a standby restarts")
        frozen = next(
            name for name, stage in cluster.adoption()["stages"].items() if stage == "prepared" and name != "n1"
        )
        os.kill(receiver := cluster[frozen].walreceiver(), signal.SIGSTOP)
        cluster[frozen].tell(signal.SIGSTOP)
        cluster.wait_until(lambda: "guarded" in cluster["n1"].view()["adoption"]["stages"].values(), 30, "it has")
        adopting.kill()
        adopting.communicate()
        os.kill(receiver, signal.SIGCONT)
        assert cluster["n1"].post("adoption", {"step": "undo", "member": "n1"}).status == 200
        cluster[frozen].tell(signal.SIGCONT)
    if step in {"adopted", "switched over"}:
        cluster.adopt()
        cluster.wait_whole()
    if step == "switched over":
        expect(cluster["n1"].command("switchover", "--to", "n2", "--yes"))
        cluster.wait_whole()


@pytest.mark.parametrize(
    ("step", "version"),
    [
        *((step, "") for step in ("watching", "one host released", "released", "a standby restarted", "adopted")),
        ("switched over", ""),
        ("switched over", "3.3"),
    ],
)
def test_undo_for_patroni(step, version):
    with PatroniCluster() as cluster:
        before = settings(cluster.build(version, **MODES["on" if version else "quorum"]))
        with Writers(cluster) as writers:
            advance(cluster, step)
            primary = cluster.primary()
            cluster.undo()
            assert cluster.wait_healthy() is primary
            for name, after in settings(cluster).items():
                changed = {key for key, value in before[name].items() if after[key] != value}
                assert changed <= {"primary_conninfo", "primary_slot_name", "synchronous_standby_names"}
            assert not [
                row for n in cluster for row in n.order("SELECT FROM pg_replication_slots WHERE slot_name ~ 'appl'")
            ]
            cluster.patroni[primary.name].terminate()
            new = cluster.wait_until(
                lambda: (n := cluster.writable_node()) is not primary and n, 60, "Patroni fails over"
            )
            writers.wait_for_writes(30)
            writers.audit(new).expect_no_loss()


@pytest.mark.parametrize("step", ["a standby restarted", "adopted"])
def test_an_undo_leaves_the_slots_that_standbys_use(step):
    """A cluster that has left the appliance before still has slots with its names."""
    with PlainCluster() as cluster:
        primary = cluster.build("ANY 1 (n2, n3)")["n1"]
        query = "SELECT slot_name, active FROM pg_replication_slots WHERE slot_name <> 'old_n3' ORDER BY 1"
        for name in ("appliance_n3", "archive_appliance"):
            primary.order(f"SELECT pg_create_physical_replication_slot('{name}', true)")
        cluster["n3"].order("ALTER SYSTEM SET primary_slot_name = 'appliance_n3'")
        cluster["n3"].order("SELECT pg_reload_conf()")
        cluster.wait_until(lambda: ("appliance_n3", True) in primary.order(query), 30, "n3 uses that slot")
        advance(cluster, step)
        cluster.undo()
        unused = [] if step == "adopted" else [("archive_appliance", False)]
        wanted = [("appliance_n3", True), *unused, ("old_n2", True)]
        cluster.wait_until(lambda: primary.order(query) == wanted, 30, "the standbys stream through their slots")


def test_an_undo_drops_no_slot_if_the_release_has_recorded_none():
    with PlainCluster() as cluster:
        primary = cluster.build("ANY 1 (n2, n3)")["n1"]
        primary.order("SELECT pg_create_physical_replication_slot('appliance_n3', true)")
        advance(cluster, "released")
        record = primary.config_file.with_name("adoption.json")
        record.write_text(json.dumps({k: v for k, v in json.loads(record.read_text()).items() if k != "slots"}))
        assert "kept the slots appliance_n3," in expect(primary.command("adopt", "undo", "--yes", limit_s=200)).stderr
        assert ("appliance_n3",) in primary.order("SELECT slot_name FROM pg_replication_slots")


def use_appliance_slot(cluster):
    """Let n3 stream as it does in a cluster that has left the appliance before."""
    cluster["n1"].order("SELECT pg_create_physical_replication_slot('appliance_n3', true)")
    cluster["n3"].order("ALTER SYSTEM SET primary_slot_name = 'appliance_n3'")
    cluster["n3"].order("SELECT pg_reload_conf()")
    wait_for_appliance_slot(cluster)


def wait_for_appliance_slot(cluster):
    query = "SELECT slot_name FROM pg_replication_slots WHERE active"
    cluster.wait_until(lambda: ("appliance_n3",) in cluster["n1"].order(query), 30, "n3 uses that slot")


def test_an_undo_after_a_switchover_and_back_restores_the_slots():
    with PlainCluster() as cluster:
        use_appliance_slot(cluster.build("ANY 1 (n2, n3)"))
        advance(cluster, "switched over")
        expect(cluster["n2"].command("switchover", "--to", "n1", "--yes"))
        cluster.wait_whole()
        cluster.undo()
        wait_for_appliance_slot(cluster)


def test_an_undo_fails_on_a_standby_whose_slot_was_not_recorded():
    with PlainCluster() as cluster:
        use_appliance_slot(cluster.build("ANY 1 (n2, n3)"))
        advance(cluster, "adopted")
        record = cluster["n1"].config_file.with_name("adoption.json")
        record.write_text(json.dumps({k: v for k, v in json.loads(record.read_text()).items() if k != "slots"}))
        for name in ("n1", "n2"):
            expect(cluster[name].command("adopt", "undo", "--yes", limit_s=200))
        done = cluster["n3"].command("adopt", "undo", "--yes", limit_s=200)
        assert done.returncode == 1, done
        assert "does not stream through its slot appliance_n3" in done.stderr
        cluster["n1"].order("SELECT pg_create_physical_replication_slot('appliance_n3', true)")
        wait_for_appliance_slot(cluster)


def test_an_undo_warns_of_a_host_that_is_down():
    with PlainCluster() as cluster:
        primary = cluster.build("ANY 1 (n2, n3)")["n1"]
        advance(cluster, "adopted")
        assert "warning" not in expect(primary.command("adopt", "undo", "--dry-run")).stderr
        cluster["n3"].lose_host()
        cluster.wait_until(
            lambda: "n3 is unreachable" in primary.command("adopt", "undo", "--dry-run").stderr, 30, "the dry run warns"
        )
        assert "n3 is unreachable" in expect(primary.command("adopt", "undo", "--yes", limit_s=200)).stderr
        expect(cluster["n2"].command("adopt", "undo", "--yes", limit_s=200))
        cluster["n3"].start()
        cluster.wait_until(
            lambda: "A host that missed the undo" in cluster["n3"].command("adopt", "undo", "--yes").stderr,
            60,
            "the late host names the way out",
        )


def test_an_undo_that_cannot_drop_a_slot_returns_the_host_and_fails():
    with PlainCluster() as cluster:
        primary = cluster.build("ANY 1 (n2, n3)")["n1"]
        advance(cluster, "released")
        use_appliance_slot(cluster)
        done = primary.command("adopt", "undo", "--yes", limit_s=200)
        assert done.returncode == 1, done
        assert 'replication slot "appliance_n3" is active' in done.stderr
        assert "drop the replication slots" in done.stderr
        assert not primary.running
        assert primary.config_file.with_name("node.yml.undone").exists()
        for name in ("n2", "n3"):
            expect(cluster[name].command("adopt", "undo", "--yes", limit_s=200))


def test_an_undo_during_a_slow_shutdown_starts_the_primary_again():
    with PlainCluster() as cluster:
        primary = cluster.build("ANY 1 (n2, n3)")["n1"]
        advance(cluster, "a standby restarted")
        ((checkpointer,),) = primary.order("SELECT pid FROM pg_stat_activity WHERE backend_type = 'checkpointer'")
        os.kill(checkpointer, signal.SIGSTOP)
        os.kill(primary.postmaster, signal.SIGINT)
        undoing = primary.begin("adopt", "undo", "--yes")
        cluster.wait_until(lambda: not primary.running, 60, "the node has stopped")
        with pytest.raises(subprocess.TimeoutExpired):
            undoing.communicate(timeout=3)
        os.kill(checkpointer, signal.SIGCONT)
        output = undoing.communicate(timeout=60)
        assert undoing.returncode == 0, output
        assert primary.order("SELECT slot_name FROM pg_replication_slots ORDER BY 1") == [("old_n2",), ("old_n3",)]


@pytest.mark.parametrize("step", ["released", "adopted", "switched over"])
def test_undo_for_repmgr(step):
    with RepmgrCluster() as cluster, Writers(cluster.build()) as writers:
        advance(cluster, step)
        primary = cluster.primary()
        cluster.undo()
        assert cluster.wait_healthy() is primary
        primary.lose_host()
        new = cluster.wait_until(lambda: (n := cluster.writable_node()) is not primary and n, 60, "repmgrd fails over")
        writers.wait_for_writes(60)
        writers.audit(new).expect_no_loss()
