"""The node serves a certificate exactly if real PostgreSQL starts with it, and its libpq then logs in."""

import os
import subprocess
import threading
from dataclasses import replace

import pytest

from appliance.config.checks import file_problems as node_file_problems
from appliance.node.tls import libpq_login, server_certificate
from appliance.node.tls.certificates import key_for_postgres, names, read
from appliance.node.tls.renewal import Renewal
from appliance.node.tls.server_certificate import ServerCertificate, file_problems
from appliance.node.tls.server_pair import NotCheckedError, read_cas, read_pair
from appliance.postgres.client.conninfo import keywords
from appliance.postgres.config.credentials import REPLICATION_ROLE
from appliance.postgres.config.ssl import Certificate
from appliance.postgres.util.errors import SettingsError
from appliance.postgres.util.subprocesses import environment
from raft.certificates import Subject
from raft.tls import Contexts, Tls, TlsError
from tests.harness import signatures
from tests.harness.certificates import write
from tests.unit.node.tls.test_server_certificate import Host

KINDS = signatures.USABLE | signatures.UNUSABLE


@pytest.fixture
def host(tmp_path):
    return Host(tmp_path)


@pytest.fixture
def serving(host):
    assert host.others_trust(host.keeper.seen.cas) == host.first
    return host


def starts(server, certificate):
    server.settings = replace(server.settings, certificate=certificate)
    server.start(wait=False)
    while server.process.poll() is None and server.monitor.poll(1) is None:
        threading.Event().wait(0.02)
    return server.process.poll() is None


def standby_logs_in(server, tls):
    if not starts(server, Certificate(tls.ca, tls.server_cert, tls.server_key)):
        return False
    place = {"host": "db1.example.com", "hostaddr": "127.0.0.1", "port": str(server.settings.port)}
    login = {"user": REPLICATION_ROLE, "password": server.credentials.replication, "replication": "true"}
    target = keywords({**place, **login, "sslmode": "verify-full", "sslrootcert": str(tls.server_ca)})
    command = [server.binaries.tool("psql"), "--no-psqlrc", "--command=IDENTIFY_SYSTEM", target]
    return subprocess.run(command, env=environment(), capture_output=True, check=False).returncode == 0


@pytest.mark.parametrize("kind", KINDS)
def test_the_node_its_check_and_postgresql_agree(host, copies, kind):
    tls = host.config.tls
    signatures.issue(host.company.directory, "pg1", **KINDS[kind])
    host.step()
    is_served = host.others_trust(host.keeper.seen.cas) == read(tls.server_cert)[0]
    passes_check = not list(file_problems(host.config, tls, lambda _: True))
    expected = kind in signatures.USABLE
    assert (is_served, not host.keeper.seen.problem, passes_check) == (expected,) * 3, host.keeper.seen
    assert standby_logs_in(copies("one"), tls) is expected
    assert names(read(tls.server_cert)[0], "db1.example.com") is (kind != "another name")


def test_a_copy_in_use_that_libpq_cannot_use_is_kept_and_reported_but_not_renewed(host):
    tls, kind = host.config.tls, KINDS["Ed25519 CA"]
    signatures.issue(host.company.directory, "pg1", **kind)
    write(host.config.server_tls.cert, read_pair(tls.server_cert, tls.server_key).pem.encode())
    in_use, cas = read(tls.server_cert)[0], tls.server_ca.read_bytes()
    assert host.restart() == in_use
    assert "digest" in host.keeper.seen.problem
    assert "is kept" in host.keeper.seen.problem
    for next_kind, is_accepted in ((kind, False), ({}, True)):
        signatures.issue(host.company.directory, "pg1", **next_kind)
        write(tls.server_ca, cas + tls.server_ca.read_bytes())
        host.step()
        assert host.others_trust(host.keeper.seen.cas) == (read(tls.server_cert)[0] if is_accepted else in_use)
        assert bool(host.keeper.seen.problem) is not is_accepted


def test_a_copy_that_does_not_verify_is_replaced_by_the_nodes_certificate(host):
    tls = host.config.tls
    write(host.config.server_tls.cert, read_pair(tls.server_cert, tls.server_key).pem.encode())
    signatures.issue(host.company.directory, "pg1")  # under another CA
    assert host.restart() == host.own


def test_a_delivered_node_certificate_that_libpq_cannot_use_is_reported(host):
    tls = host.config.tls
    signatures.issue(host.company.directory, "pg1", **KINDS["Ed25519 CA"])
    tls.cert.write_bytes(tls.server_cert.read_bytes())
    with pytest.raises(SettingsError, match="no hash function"):
        key_for_postgres(tls.model_copy(update={"server_cert": None}), os.geteuid())


def in_trusted_form(path):
    command = ["openssl", "x509", "-in", str(path), "-addtrust", "clientAuth", "-addtrust", "serverAuth"]
    return subprocess.run(command, capture_output=True, check=True).stdout


def test_the_other_cas_are_refused_in_a_form_that_postgresql_cannot_load(host, copies):
    tls = host.config.tls
    write(tls.server_ca, in_trusted_form(tls.server_ca))
    assert "no PEM certificate" in next(file_problems(host.config, tls, lambda _: True))
    write(tls.ca, in_trusted_form(tls.ca))
    with pytest.raises(TlsError, match="no PEM CA certificates"):
        Contexts(Tls(tls.ca, tls.cert, tls.key), Subject("shop", "pg1"))
    assert not starts(copies("one"), Certificate(tls.ca, tls.cert, tls.key))


@pytest.mark.parametrize("content", ["empty", "junk", "key", "ca", "trusted", "both forms", "remark"])
def test_client_cas_pass_the_check_exactly_if_postgresql_starts_with_them(host, copies, tmp_path, content):
    tls, client_ca = host.config.tls, tmp_path / "clients.crt"
    ca, trusted = tls.ca.read_bytes(), in_trusted_form(tls.server_ca)
    usable = {"ca": ca, "both forms": trusted + ca, "remark": "# Z\u00fcrich\n".encode() + ca}
    unusable = {"empty": b"", "junk": b"junk", "key": tls.key.read_bytes(), "trusted": trusted}
    client_ca.write_bytes((usable | unusable)[content])
    section = host.config.postgresql.model_copy(update={"client_ca": client_ca})
    problems = node_file_problems(host.config.model_copy(update={"postgresql": section}))
    passes = not any("client_ca" in each for each in problems)
    assert passes is starts(copies("one"), Certificate(tls.ca, tls.cert, tls.key, client_ca=client_ca))
    assert passes is (content in usable)
    watched = Renewal(tls, lambda _: None, "10.0.0.1", client_ca=client_ca)
    watched.poll()
    assert ("client_ca" not in watched.seen.problem) is passes


def test_a_new_ca_with_the_old_name_waits_for_the_other_members(host):
    tls = host.config.tls
    signatures.issue(host.company.directory, "pg1")
    host.step()
    old_ca, old_digest = tls.server_ca.read_bytes(), host.keeper.seen.cas
    first = host.others_trust(old_digest)
    signatures.issue(host.company.directory, "pg1")
    write(tls.server_ca, old_ca + tls.server_ca.read_bytes())
    assert host.others_trust(old_digest) == first != host.own
    assert host.others_trust(host.keeper.seen.cas) == read(tls.server_cert)[0]


def test_a_python_without_memfd_create_serves_the_certificate(tmp_path, monkeypatch):
    monkeypatch.delattr(os, "memfd_create", raising=False)
    host = Host(tmp_path)
    assert host.others_trust(host.keeper.seen.cas) == host.first


@pytest.mark.parametrize("check", ["why_rejected", "_why_libpq_fails"])
def test_a_check_that_raises_keeps_the_served_certificate_and_accepts_no_other(serving, monkeypatch, check):
    def broken(*_):
        raise RuntimeError("a defect")

    monkeypatch.setattr(server_certificate, check, broken)
    serving.company.issue("pg1")
    assert serving.step() == serving.restart() == serving.first
    assert "a defect" in serving.keeper.seen.problem
    assert "could not be checked" in next(file_problems(serving.config, serving.config.tls, lambda _: True))


@pytest.mark.parametrize("script", ["exec sleep 60", "exit 127"], ids=["hangs", "does not run"])
def test_a_client_that_does_not_work_gives_no_verdict(host, binaries, tmp_path, monkeypatch, script):
    (program := tmp_path / "pg_basebackup").write_text(f"#!/bin/sh\n{script}\n")
    program.chmod(0o700)
    monkeypatch.setattr(libpq_login, "LIMIT_S", 0.3)
    tls, broken = host.config.tls, replace(binaries, directory=tmp_path)
    with pytest.raises(NotCheckedError):
        libpq_login.why_login_fails(broken, read_pair(tls.server_cert, tls.server_key), read_cas(tls.server_ca), "db")


def test_a_file_that_hangs_does_not_hold_the_start(host, monkeypatch):
    tls, served = host.config.tls, host.config.server_tls
    served.cert.unlink()
    tls.server_cert.unlink()
    os.mkfifo(tls.server_cert)
    monkeypatch.setattr(server_certificate, "FIRST_CHECK_S", 0.1)
    keeper = ServerCertificate(host.config, tls, lambda: "", lambda _: None)
    keeper.start()
    keeper.stop()
    try:
        assert read(served.cert)[0] == host.own
        assert "still being checked" in keeper.seen.notice
    finally:
        tls.server_cert.write_bytes(b"")  # ends the read
