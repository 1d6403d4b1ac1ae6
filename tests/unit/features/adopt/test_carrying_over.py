"""Everything that the old manager gave a server is carried over, or fails a check that names it."""

import random
from pathlib import Path

import pytest

from appliance.cli.term.exits import CommandError
from appliance.cluster.config import Policy
from appliance.cluster.redaction import hidden_setting
from appliance.config.errors import ConfigProblem
from appliance.config.model import NodeConfig
from appliance.features.adopt import environment, mapping
from appliance.features.adopt.managers import patroni_config, repmgr_config
from appliance.features.adopt.managers.repmgr_config import Registered, read_settings
from appliance.features.adopt.parameters import FileEntry, Parameter, in_force, unapplied
from appliance.features.adopt.runtime.losses import losses, pending
from appliance.frozen import replace
from appliance.node.instance.archive_settings import archive_parameters
from appliance.postgres.config.settings import parameter_lines, server_environment
from appliance.postgres.config.ssl import relative_files
from appliance.postgres.util import subprocesses
from appliance.postgres.util.environment import configure_variables, original_environment
from tests.unit.cluster.adoptions import watching
from tests.unit.features.adopt.test_reading import server

RUNNING = {
    **dict.fromkeys(("archive_command", "recovery_end_command", "ssl_ca_file"), ""),
    "archive_mode": "on",
    "ssl": "on",
    "ssl_cert_file": "/t/cert",
    "ssl_min_protocol_version": "TLSv1.2",
    "unix_socket_directories": "/run/postgresql",
}
NODES = {
    "pg1": Registered("primary", "a", 100, "default", ""),
    "pg2": Registered("standby", "b", 100, "default", "pg1"),
    "pg3": Registered("standby", "c", 10, "default", "pg2"),
}


def node(not_kept=(), **postgresql):
    return NodeConfig.read(
        {
            "name": "pg1",
            "cluster": "shop",
            "members": {"pg1": "10.0.0.1:7400"},
            "tls": {"ca": "/t/ca", "cert": "/t/cert", "key": "/t/key"},
            "postgresql": postgresql,
            "adopt": {"from": "pgdata", "not_kept": dict.fromkeys(not_kept, "why")},
        }
    )


def test_variables_are_carried_over_or_named_and_their_values_stay_hidden():
    wanted = {"WAL_KEY": "s3cret", "PGBACKREST_STANZA": "main", "PGHOST": "/run"}
    variables = {**wanted, "PGPASSWORD": "s3cret", "INVOCATION_ID": "1", "LANG": "de_DE", "PATRONI_NAME": "a"}
    assert environment.carried(variables) == wanted
    found = list(losses(node(environment=wanted), replace(server(**RUNNING), environment={**variables, "LATER": "1"})))
    assert [detail.partition(":")[0].split()[-1] for _, detail in found] == ["LATER", "PGPASSWORD"]
    assert "s3cret" not in repr([found, hidden_setting("", node(environment=wanted).model_dump(mode="json"))])


@pytest.mark.parametrize("given", [["A"], {"A=B": "s3cret"}, {"A": "s3cret\0"}, {"A": True}, {"PGPASSWORD": "s3cret"}])
def test_unusable_variables_are_rejected(given):
    with pytest.raises(ConfigProblem) as raised:
        node(environment=given)
    (problem,) = raised.value.problems
    assert (problem.count("postgresql.environment"), "s3cret" in problem) == (1, False)


def test_the_server_and_scripts_get_all_variables_and_jobs_only_harmless_ones(request):
    given = {"LD_LIBRARY_PATH": "/opt/lib", "PGBACKREST_STANZA": "old", "PYTHONHOME": "/opt/python"}
    request.addfinalizer(lambda: configure_variables({}))
    configure_variables(given)
    assert given.items() <= server_environment().items() & original_environment().items()
    assert given.items() & subprocesses.environment().items() == {("LD_LIBRARY_PATH", "/opt/lib")}


def test_old_pgbackrest_variables_do_not_redirect_the_built_in_archive():
    state = replace(watching(), backups=replace(watching().backups, stanza="new"))
    policy = Policy(backup=replace(Policy().backup, enabled=True))
    found = archive_parameters(node(environment={"PGBACKREST_REPO1_PATH": "/old"}), state, policy, {})
    assert (
        found["archive_command"].split(" %p ")[1].startswith("/usr/bin/env --unset=PGBACKREST_REPO1_PATH pgbackrest ")
    )


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("ssl_ca_file", "root.crt"),
        ("unix_socket_directories", "/run/postgresql, /tmp"),
        ("recovery_end_command", "notify"),
        ("ssl_min_protocol_version", "TLSv1"),
    ],
)
def test_a_lost_parameter_fails_a_check(name, value):
    found = losses(node(), server(**RUNNING | {name: value}))
    assert [(code, detail.split()[0]) for code, detail in found] == [("adopt.not_kept", name)]


def test_lost_scripts_fail_a_check_but_timings_do_not():
    found = losses(node(["ttl", "postgresql.pre_promote", "event_notification_command"]), server(**RUNNING))
    assert [detail.split()[0] for _, detail in found] == ["postgresql.pre_promote", "event_notification_command"]


def test_the_order_of_hba_lines_counts():
    lines = ("host a all all reject", "host all all all md5")
    changes = (lines, lines[::-1], (*lines, "local all all peer"))
    codes = [check.code for new in changes for check in mapping.compared_rules("pg2", "pg_hba", lines, new)]
    assert codes == ["setting.kept", "adopt.pg_hba", "setting.changed"]


def test_a_trial_finds_the_tls_files_in_the_data_directory():
    found = relative_files({"ssl": "on", "ssl_key_file": "/k", "ssl_crl_file": "a.crl", "ssl_ca_file": ""}, Path("/d"))
    assert found == {"ssl_cert_file": "/d/server.crt", "ssl_crl_file": "/d/a.crl"}


@pytest.mark.parametrize(("version", "role"), [("3.3.8", "master"), ("4.1.0", None), ("", None)])
def test_patronis_role_name_and_default_watchdog_are_kept(version, role):
    dynamic = {"postgresql": {"callbacks": {"on_start": "/bin/a"}}}
    settings, not_kept = patroni_config.node_settings({}, dynamic, version, has_watchdog=True)
    assert settings["postgresql"]["callbacks"].get("primary_role") == role
    assert (settings["watchdog"], "postgresql.callbacks" in not_kept) == ({"mode": "automatic"}, not version)


def test_repmgrs_order_of_candidates_is_kept():
    def priorities(nodes):
        return [repmgr_config.tags({"node_name": name}, nodes)["failover_priority"] for name in nodes]

    assert priorities(NODES) == [100, 100, 10]
    assert priorities({n: NODES[n]._replace(priority=p) for n, p in zip(NODES, (3000, 2000, 0), strict=True)}) == [
        2,
        1,
        0,
    ]
    manual = repmgr_config.tags({"node_name": "pg3", "failover": "manual"}, NODES)
    assert manual == {"nofailover": True, "failover_priority": None, "replicatefrom": "pg2"}


def test_repmgrs_scripts_locations_and_default_mode_are_named():
    settings = {
        "node_name": "pg1",
        "follow_command": "/bin/repmgr standby follow",
        "promote_command": "repmgr a && vip",
    }
    nodes = NODES | {"pg3": NODES["pg3"]._replace(location="west")}
    assert sorted(repmgr_config.not_kept(settings, nodes)) == ["failover", "location", "promote_command"]


def test_repmgrs_includes_are_read_in_place(tmp_path):
    (tmp_path / "d").mkdir()
    (main := tmp_path / "main").write_text("priority=1\ninclude_dir 'd'\ninclude_if_exists 'none'\nnode_id=3 # why\n")
    (tmp_path / "d/a.conf").write_text("priority=10\nnode_id=1\ninclude '../site'")
    (tmp_path / "site").write_text("failover=manual")
    assert read_settings(main) == {"priority": "10", "node_id": "3", "failover": "manual"}
    for target, error in (("site", "nested too deeply"), ("missing", "missing")):
        (tmp_path / "site").write_text(f"include '{target}'")
        with pytest.raises(CommandError, match=error):
            read_settings(main)


def test_quoted_values_are_read_back(tmp_path):
    chance = random.Random(0)
    values = {f"key{n}": "".join(chance.choices("an1 #='\\\né", k=chance.randint(0, 9))) for n in range(200)}
    (tmp_path / "conf").write_text("\n".join(parameter_lines(values)))
    assert read_settings(tmp_path / "conf") == values


def test_custom_arguments_and_inherited_locales_count_as_values():
    locale = Parameter("lc_time", "", "configuration file", "C", "", None, "user")
    running, _ = in_force([locale], [], ["postgres", "-c", "app.a=1", "--app.b=x=y"], {"LANG": "de_DE"})
    assert running == {"app.a": "1", "app.b": "x=y", "lc_time": "de_DE"}


@pytest.mark.parametrize(("text", "same"), [("7168", True), ("7168 kB", True), ("7.0MB", True), ("7GB", False)])
def test_an_edit_is_compared_by_value(text, same):
    parameter = Parameter("work_mem", "7MB", "configuration file", "4096", "7168", "kB", "user")
    entry = FileEntry("work_mem", text, "7MB", None, "/d/postgresql.conf", 1)
    assert unapplied([parameter], [entry], edited=True, patroni=False) == (() if same else ("work_mem",))


def test_a_pending_change_that_is_replaced_anyway_is_no_obstacle():
    waiting = replace(server(shared_buffers="1GB"), pending=("cluster_name", "shared_buffers", "wal_log_hints"))
    assert [text.partition(" wait")[0] for text in pending(node(), waiting)] == ["changes of shared_buffers"]
    assert not list(pending(node(parameters={"shared_buffers": "2GB"}), waiting))
