"""Which certificate clients see."""

from datetime import timedelta

import pytest

from appliance.config.model import NodeConfig
from appliance.frozen import replace
from appliance.ha.model.reports import ServerCertificateSeen
from appliance.node.tls.certificates import read
from appliance.node.tls.server_certificate import ServerCertificate
from tests.harness.certificates import Certificates, write
from tests.harness.company import Company
from tests.unit.api.building import published


class Host:
    def __init__(self, directory):
        self.company, self.pooler = Company(directory / "company"), ""
        tls = Certificates(directory / "tls", "shop").deliver("pg1", "10.0.0.1", directory / "own")
        node = {"name": "pg1", "cluster": "shop", "members": {"pg1": "10.0.0.1:7400"}, "state_dir": str(directory)}
        postgresql = {"advertise": "db1.example.com:5432"}
        self.config = NodeConfig.read(node | {"tls": tls | self.company.section("pg1"), "postgresql": postgresql})
        self.own, self.first = read(self.config.tls.cert)[0], self.company.issue("pg1")
        self.restart()

    def restart(self):
        self.keeper = ServerCertificate(self.config, self.config.tls, lambda: self.pooler, lambda _: None)
        return self.step()

    def step(self):
        self.keeper.step()
        return read(self.config.server_tls.cert)[0]

    def others_trust(self, cas):
        snapshot, seen = published(), ServerCertificateSeen(cas)
        reports = {
            n: replace(r, report=replace(r.report, server_certificate=seen)) for n, r in snapshot.reports.items()
        }
        self.keeper.snapshot = replace(snapshot, reports=reports)
        return self.step()


@pytest.fixture
def host(tmp_path):
    return Host(tmp_path)


@pytest.fixture
def serving(host):
    assert host.others_trust(host.keeper.seen.cas) == host.first
    return host


def test_it_is_served_only_when_members_and_pooler_can_verify_it(host):
    cas = host.keeper.seen.cas
    assert host.others_trust("") == host.own
    assert "pg2, pg3" in host.keeper.seen.notice
    host.pooler = "its PgBouncer has another configuration"
    assert (host.others_trust(cas), host.keeper.seen.cas) == (host.own, "")
    host.pooler = ""
    assert (host.step(), host.keeper.seen.problem, host.keeper.seen.notice) == (host.first, "", "")
    assert host.config.server_tls.key.stat().st_mode & 0o777 == 0o600


def test_a_restart_and_a_renewal_wait_for_no_member(serving):
    assert serving.restart() == serving.first
    renewed = serving.company.issue("pg1")
    assert serving.others_trust("") == renewed


@pytest.mark.parametrize(
    ("spoil", "words"),
    [
        (lambda c: c.issue("pg1", hosts=("db2.example.com",)), "does not list db1.example.com"),
        (lambda c: c.issue("pg1", age=timedelta(days=91)), "expired on"),
        (lambda c: c.issue("pg1", age=timedelta(days=-1)), "not yet valid"),
        (lambda c: (c.issue("new"), (c.directory / "new.key").replace(c.directory / "pg1.key")), "does not match"),
        (lambda c: write(c.directory / "pg1.key", b"junk"), "no PEM private key"),
        (lambda c: (c.directory / "pg1.crt").unlink(), "no such file"),
        (lambda c: write(c.ca, b""), "tls.server_ca"),
    ],
)
def test_unusable_files_leave_the_last_certificate(serving, spoil, words):
    spoil(serving.company)
    assert serving.step() == serving.restart() == serving.first
    assert words in serving.keeper.seen.problem


def test_the_expiry_is_announced(serving):
    serving.company.issue("pg1", age=timedelta(days=80))
    serving.step()
    assert "expires on" in serving.keeper.seen.problem
