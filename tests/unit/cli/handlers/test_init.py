"""`appliance init`: the files that it writes, the input that it refuses, and the script that installs the files."""

import errno
import os
import shutil
import subprocess

import pytest

from appliance.config.model import NodeConfig
from appliance.node.runtime.privileges import run_user
from appliance.node.tls import certificates
from raft.certificates import Subject
from raft.tls import Tls
from tests.harness.places import fresh_directory

THREE = ("pg1=10.0.0.11", "pg2=10.0.0.12", "pg3=10.0.0.13")


@pytest.fixture
def init(appliance, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    return lambda *arguments: appliance("init", "--cluster", "shop", *arguments)


def tree(root):
    return {str(path.relative_to(root)): path.stat().st_mode & 0o777 for path in root.rglob("*") if path.is_file()}


def hosts(home):
    return list(certificates.describe(home / "tls/node.crt")[0].hosts)


def test_each_host_gets_a_valid_file_and_its_own_certificate(init, tmp_path):
    ran = init(*THREE)

    assert (ran.code, ran.err) == (0, "")
    assert f"scp -rp {tmp_path}/shop/pg2 10.0.0.12:" in ran.out
    assert (tmp_path / "shop").stat().st_mode & 0o777 == 0o700
    for name, host in (member.split("=") for member in THREE):
        home = tmp_path / "shop" / name
        public = dict.fromkeys(("node.yml", "install.sh", "tls/ca.crt", "tls/node.crt"), 0o644)
        assert tree(home) == public | {"tls/ca.key": 0o600, "tls/node.key": 0o600}
        config = NodeConfig.load(home / "node.yml")
        assert config.members == {f"pg{n}": f"10.0.0.1{n}:7400" for n in (1, 2, 3)}
        assert (config.api_url, config.postgres_address) == (f"https://{host}:8008", f"{host}:5432")
        assert (str(config.tls.key), config.tls.required) == ("/var/lib/appliance/tls/node.key", True)
        tls = Tls(tmp_path / "shop/ca.crt", home / "tls/node.crt", home / "tls/node.key")
        assert (tls.problem(), tls.subject(), hosts(home)) == (None, Subject("shop", name), [host])


@pytest.mark.parametrize(
    ("given", "address", "listen", "named"),
    [
        ("PG1.Example.com.", "pg1.example.com:7400", "0.0.0.0:7400", ["pg1.example.com"]),
        ("10.0.0.11:7500,pg1.example.com", "10.0.0.11:7500", "0.0.0.0:7500", ["10.0.0.11", "pg1.example.com"]),
        ("FD00:0::11", "[fd00::11]:7400", "[::]:7400", ["fd00::11"]),
        ("[fd00::11]", "[fd00::11]:7400", "[::]:7400", ["fd00::11"]),
        ("[fd00::11]:7500", "[fd00::11]:7500", "[::]:7500", ["fd00::11"]),
        ("pg1.example.com,fd00::11", "pg1.example.com:7400", "[::]:7400", ["pg1.example.com", "fd00::11"]),
        ("::1", "[::1]:7400", "[::1]:7400", ["::1"]),
    ],
)
def test_forms_of_a_host(init, tmp_path, given, address, listen, named):
    assert init(f"pg1={given}", "--host", "db.example.com", "--out", "a/b").code == 0

    config = NodeConfig.load(tmp_path / "a/b/pg1/node.yml")
    assert (config.raft_address, config.raft.listen) == (address, listen)
    assert sorted(hosts(tmp_path / "a/b/pg1")) == sorted([*named, "db.example.com"])


@pytest.mark.parametrize("name", ["no", "007", "1e3", "0o7", "1.10", "null", "2027-01-31", "node", "tls"])
def test_a_name_that_looks_like_something_else_stays_a_name(appliance, tmp_path, name):
    assert appliance("init", "--cluster", name, f"{name}=10.0.0.11", "--out", tmp_path / "out").code == 0

    config = NodeConfig.load(tmp_path / "out" / name / "node.yml")
    assert (config.name, config.cluster, list(config.members)) == (name, name, [name])


@pytest.mark.parametrize(
    ("option", "holders", "warned"),
    [((), ["pg2", "pg3"], "pg1"), (("--ca-key", "all"), ["pg1", "pg2", "pg3"], ""), (("--ca-key", "none"), [], "pg3")],
)
def test_a_witness_gets_the_ca_key_only_on_request(init, tmp_path, option, holders, warned):
    ran = init(*THREE, "--witness", "pg1", "--synchronous-mode-strict", *option)

    assert sorted(path.parts[-3] for path in tmp_path.glob("shop/*/tls/ca.key")) == holders
    assert f"{warned} cannot renew" in ran.err if warned else ran.err == ""
    assert NodeConfig.load(tmp_path / "shop/pg1/node.yml").postgres_address == ""
    assert "create the first primary on pg2" in ran.out


def test_an_even_number_of_members_gets_a_warning(init):
    ran = init(*THREE[:2], "--no-synchronous-mode-strict")
    assert (ran.code, "add a witness" in ran.err) == (0, True)


@pytest.mark.parametrize(
    ("option", "strict"), [("--synchronous-mode-strict", True), ("--no-synchronous-mode-strict", False)]
)
def test_two_data_nodes_need_a_choice_about_commits_without_the_standby(init, tmp_path, option, strict):
    ran = init(*THREE, "--witness", "pg3")
    assert (ran.code, option in ran.err, (tmp_path / "shop").exists()) == (2, True, False)
    assert init(*THREE, "--witness", "pg3", option).code == 0
    assert NodeConfig.load(tmp_path / "shop/pg1/node.yml").bootstrap.config == {"synchronous_mode_strict": strict}


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ("10.0.0.11", "a member is NAME=HOST"),
        ("pg1=", "a member is NAME=HOST"),
        ("../pg1=10.0.0.11", "not a valid name"),
        ("ca=10.0.0.11", "reserved"),
        ("pg1=10.0.0.11,pg2=10.0.0.12", "separate members with spaces"),
        ("pg1=10.0.0.256", "not an IP address or host name"),
        ("pg1=10.0.0", "not an IP address or host name"),
        ("pg1=10.0.0.11/24", "not an IP address or host name"),
        ("pg1=10.0.0.11,", "not an IP address or host name"),
        ("pg1=root@pg1", "not an IP address or host name"),
        ("pg1=a\x1b[2J", r"'a\x1b[2J' is not"),
        ("pg1=10.0.0.11:70000", "not host:port"),
        ("pg1=10.0.0.11:5432", "port 5432 is already used"),
        ("pg1=0.0.0.0", "other hosts cannot connect"),
        ("pg1=fe80::1%eth0", "other hosts cannot connect"),
        ("pg1=10.0.0.11 pg1=10.0.0.12", "listed twice"),
        ("pg-1=10.0.0.11 pg_1=10.0.0.12", "differ only in case or punctuation"),
        ("pg1=fd00::1 pg2=fd00:0::1", "already the host of pg1"),
        ("pg1=localhost pg2=10.0.0.12", "pg2 cannot reach the loopback address"),
        ("pg1=10.0.0.11 --witness pg2=10.0.0.12", "not one of the members"),
        ("pg1=10.0.0.11 --witness pg1", "at least one must run PostgreSQL"),
        ("pg1=10.0.0.11 --host db..example", "--host: 'db..example'"),
        ("pg1=10.0.0.11 --state-dir state", "absolute path"),
        ("pg1=10.0.0.11 --cluster a/b", "--cluster: 'a/b'"),
    ],
)
def test_bad_input_is_named_and_nothing_is_written(init, tmp_path, arguments, message):
    ran = init(*arguments.split())
    assert (ran.code, message in ran.err, os.listdir(tmp_path)) == (2, True, []), ran.err


def test_an_existing_directory_is_never_changed(init, tmp_path):
    init(*THREE)
    before = (tmp_path / "shop/ca.key").read_bytes()

    ran = init(*THREE)

    assert (ran.code, "shop already exists" in ran.err) == (4, True)
    assert ((tmp_path / "shop/ca.key").read_bytes(), os.listdir(tmp_path)) == (before, ["shop"])


def test_a_failure_at_the_last_member_leaves_nothing(init, tmp_path, monkeypatch):
    issue = certificates.issue

    def until_full(directory, member, *more):
        if member == "pg3":
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        return issue(directory, member, *more)

    monkeypatch.setattr(certificates, "issue", until_full)
    ran = init(*THREE)
    assert (ran.code, "cannot create shop: no space left" in ran.err, os.listdir(tmp_path)) == (1, True, [])


@pytest.fixture
def host():
    """A directory that the nodes' user can enter."""
    directory = fresh_directory()
    yield directory
    shutil.rmtree(directory)


def install(home, host):
    command = ["sh", home / "install.sh", host / "etc/node.yml"]
    return subprocess.run(
        command, env={"PATH": "/usr/bin:/bin"}, umask=0o077, capture_output=True, text=True, check=False
    )


def test_the_installer_sets_owners_and_modes_whatever_the_copy_has(init, tmp_path, host):
    state = host / "it's $HOME"
    init(*THREE, "--state-dir", state)
    for path in (tmp_path / "shop/pg1").rglob("*"):
        path.chmod(0o777)

    assert [install(tmp_path / "shop/pg1", host).returncode for _ in range(2)] == [0, 0]

    assert tree(state / "tls") == {"ca.crt": 0o644, "node.crt": 0o644, "ca.key": 0o600, "node.key": 0o600}
    assert {path.stat().st_uid for path in (state, *state.rglob("*"))} == {run_user().pw_uid}
    assert (state.stat().st_mode & 0o777, tree(host / "etc")) == (0o700, {"node.yml": 0o644})
    tls = NodeConfig.load(host / "etc/node.yml").tls
    assert certificates.certificate_problem(tls, "shop", "pg1", run_user(), postgres=True) == ""


def test_the_installer_does_not_replace_the_files_of_another_node(init, tmp_path, host):
    for out in ("first", "second"):
        init(*THREE, "--state-dir", host / "state", "--out", out)
    install(tmp_path / "first/pg1", host)
    before = {name: (host / name).read_bytes() for name in tree(host)}

    for other, file in (("first/pg2", "node.yml"), ("second/pg1", "ca.crt")):
        done = install(tmp_path / other, host)
        assert (done.returncode, f"{file} exists with other content" in done.stderr) == (1, True)
    assert {name: (host / name).read_bytes() for name in tree(host)} == before
