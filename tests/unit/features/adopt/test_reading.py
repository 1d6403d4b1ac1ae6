"""What `adopt plan` makes of a server's files and of Patroni's configuration."""

import random
from pathlib import Path

import pytest

from appliance.cluster.config import Policy, read_policy
from appliance.features.adopt import mapping
from appliance.features.adopt.managers import patroni_config
from appliance.features.adopt.server import Server, command_line
from appliance.frozen import replace
from appliance.postgres.client.foreign_server import standby_name, synchronous_rule
from appliance.postgres.config.originals import Originals, Upstream


def server(directory=Path("/data"), configured=(), **running):
    values = {"server_version_num": "160004", **dict(configured), **running}
    return Server(directory, directory, values, frozenset(dict(configured)), (), (), False, "7", 1, False, {}, {})


@pytest.mark.parametrize(
    ("names", "rule"),
    [
        ("", (0, False)),
        ("pg2", (1, False)),
        ('"any", pg3', (1, False)),
        ("*", (1, False)),
        ("2 (a, b, c)", (2, False)),
        ("first 2(a,b)", (2, False)),
        ('ANY 3 ("a (x)",\n b, c)', (3, True)),
    ],
)
def test_synchronous_standby_names(names, rule):
    assert synchronous_rule(names) == rule


def test_a_standbys_name_has_postgresqls_defaults():
    assert standby_name("host=a application_name='my name'", "shop") == "my name"
    assert standby_name("postgresql://a/?application_name=uri", "shop") == "uri"
    assert (standby_name("host=a", "shop"), standby_name("not valid", "")) == ("shop", "walreceiver")


@pytest.mark.parametrize("seed", range(20))
def test_the_old_command_line_is_read_back(seed):
    chance = random.Random(seed)
    words = ["".join(chance.choices("a -='\\$é", k=chance.randint(1, 9))).replace("-D", "") for _ in range(5)]
    argv = ["/opt/my postgres/bin/postgres", "-D", "/data", *words]
    written = argv[0] + "".join(f' "{word}"' for word in argv[1:]) + "\n"
    assert command_line(written, Path("/elsewhere")) == argv


def test_a_missing_or_relative_data_directory_is_filled_in():
    expected = ["/bin/postgres", "-D", "/srv/data"]
    assert command_line("/bin/postgres\n", Path("/srv/data")) == expected
    assert command_line('/bin/postgres "-D" "data"\n', Path("/srv/data")) == expected


def test_hba_rules_keep_their_quotes_and_their_included_files(tmp_path):
    (tmp_path / "more").mkdir()
    (tmp_path / "more" / "b.conf").write_text("host b @admins all md5\n")
    (tmp_path / "more" / "a.conf").write_text("host a all all md5\r\n")
    (tmp_path / "hba").write_text(
        '# comment\nlocal   "my # db"\tall peer # why\ninclude_dir more\ninclude_if_exists none\n'
        'host all \\\n all all ldap ldapprefix="cn= "\n'
    )
    assert server(hba_file=str(tmp_path / "hba")).lines("hba_file") == (
        'local "my # db" all peer',
        "host a all all md5",
        f"host b @{tmp_path}/more/admins all md5",
        'host all all all ldap ldapprefix="cn= "',
    )


def test_parameters_are_carried_over_unless_the_appliance_needs_its_own():
    configured = {
        "work_mem": "7MB",
        "port": "5433",
        "fsync": "off",
        "lc_messages": "de_DE.UTF-8",
        "wal_keep_size": "1GB",
    }
    defaults = {"max_wal_senders": "10", "max_connections": "100", "wal_retrieve_retry_interval": "5s"}
    found = mapping.proposed_parameters(server(configured=configured, **defaults))
    assert found == {"max_wal_senders": "10", "wal_keep_size": "1GB", "work_mem": "7MB"}


def test_a_host_keeps_its_own_values_except_those_that_all_must_share():
    shared = {"work_mem": "7MB", "shared_buffers": "8GB", "max_connections": "200", "ssl_cert_file": "/a"}
    proposed = {"work_mem": "7MB", "jit": "off", "max_connections": "300", "ssl_cert_file": "/b"}
    own = mapping.own_values(
        Policy(parameters=shared), Policy(parameters=proposed), {"shared_buffers": "128MB"}, tls=True
    )
    assert own == {"jit": "off", "shared_buffers": "128MB"}


def test_a_value_that_depends_on_the_role_is_never_a_hosts_own():
    shared = Policy(parameters_primary={"statement_timeout": "30s"})
    proposed = Policy(parameters={"statement_timeout": "10min"})
    assert mapping.own_values(shared, proposed, {}, tls=False) == {}
    (lost,) = mapping.lost_by_role(shared, proposed)
    assert "statement_timeout depends on the role" in lost
    assert list(mapping.lost_by_role(replace(shared, parameters=proposed.parameters), proposed)) == []


def test_the_list_of_settings_hides_secrets():
    configured = {"archive_command": "push --key s3cret", "app.key": "s3cret", "external_pid_file": "/run/pid"}
    checks = mapping.listed("pg1", server(configured=configured), {"archive_command": "", "app.key": "s3cret"}, {})
    found = {check.detail.partition(":")[0]: check for check in checks}
    assert {name: check.code for name, check in found.items()} == {
        "app.key": "setting.kept",
        "archive_command": "setting.changed",
        "external_pid_file": "setting.unsupported",
    }
    assert "s3cret" not in repr(found)


def test_every_key_of_patroni_is_kept_or_listed():
    dynamic = {
        "ttl": 30,
        "pause": True,
        "failsafe_mode": True,
        "maximum_lag_on_failover": 1048576,
        "slots": {"barman": None, "other": {"type": "physical"}},
        "invented": 1,
        "postgresql": {"use_slots": True, "parameters": {"a": 1}, "parameters_replica": {"work_mem": "9MB"}},
    }
    document, not_kept = patroni_config.document(dynamic)
    policy = read_policy(document)
    assert (policy.synchronous_mode, policy.slots, policy.parameters_standby) == (
        "off",
        ("barman", "other"),
        {"work_mem": "9MB"},
    )
    assert sorted(not_kept) == ["failsafe_mode", "invented", "pause", "postgresql.use_slots", "ttl"]


def test_patronis_own_file_gives_tags_callbacks_and_the_api():
    local = {
        "restapi": {"listen": "0.0.0.0:8008", "certfile": "/a.crt"},
        "postgresql": {"callbacks": {"on_start": "/bin/a x", "on_stop": "relative.sh"}},
        "tags": {"nofailover": "True", "failover_priority": 5, "nosync": False, "rack": "7"},
        "etcd3": {},
    }
    settings, not_kept = patroni_config.node_settings(local, {}, "4.1.0")
    assert settings == {
        "http": {"listen": "0.0.0.0:8008"},
        "postgresql": {"callbacks": {"on_start": "/bin/a x"}},
        "tags": {"nofailover": True, "custom": {"rack": "7"}},
    }
    assert sorted(not_kept) == ["etcd3", "postgresql.on_stop", "restapi.certfile"]


def test_the_original_files_come_back_byte_for_byte(tmp_path):
    data, state = tmp_path / "data", tmp_path / "state"
    (data / "pg_wal").mkdir(parents=True)
    state.mkdir()
    (tmp_path / "shared.conf").write_text("local all all peer\n")
    (data / "pg_hba.conf").symlink_to(tmp_path / "shared.conf")
    (data / "postgresql.conf").write_bytes(b"# gr\xfc\xdf\r\nport = 1\n")
    (data / "postgresql.conf").chmod(0o640)
    for timeline in (2, 3):
        (data / "pg_wal" / f"{timeline:08X}.history").write_text("1\t0/1\tx\n")

    def tree():
        files = (path for path in (tmp_path / "shared.conf", *data.rglob("*")) if path.is_file())
        return {path: (path.is_symlink(), path.stat().st_mode, path.read_bytes()) for path in files}

    before, originals = tree(), Originals(state, data)
    originals.copy_files()
    originals.complete(Upstream())
    for _ in range(2):
        originals.convert(timeline=2)
    assert [path.name for path in (data / "pg_wal").iterdir()] == ["00000002.history"]
    for _ in range(2):
        originals.restore()
    assert tree() == before


@pytest.mark.parametrize(
    ("addresses", "own", "expected"),
    [
        ("localhost", "10.0.0.11:7400", "10.0.0.11,localhost:5432"),
        ("::1, 10.0.0.5", "10.0.0.11:7400", "10.0.0.5,[::1]:5432"),
        ("*", "10.0.0.11:7400", "*:5432"),
        ("", "[fd00::1]:7400", "[fd00::1]:5432"),
        ("localhost", "127.0.0.1:7400", "localhost:5432"),
    ],
)
def test_the_other_members_can_reach_an_adopted_server(addresses, own, expected):
    assert mapping.listen(addresses, "5432", own) == expected
