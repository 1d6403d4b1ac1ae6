"""`appliance dsn --all-sites`."""

from dataclasses import replace

import pytest
from psycopg.conninfo import conninfo_to_dict

from appliance.cli.client.api import Client
from appliance.cli.handlers.dsn import Form
from appliance.cluster.links.values import Link, LinkKind
from tests.unit.api.sites import MEMBERS, linked, pem

OWN = pem("T1dO")


@pytest.fixture
def dsn(appliance, node, config, tmp_path):
    node.value = linked()
    (tmp_path / "ca.crt").write_text(OWN)
    (tmp_path / "application.password").write_text("secret")
    files = f"ca: {tmp_path}/ca.crt, cert: {tmp_path}/cert, key: {tmp_path}/key"
    config.write_text(config.read_text().rstrip().removesuffix("}") + f", tls: {{{files}}}}}")
    return lambda *words: appliance("dsn", "--all-sites", "--config", config, *words)


@pytest.mark.parametrize(
    ("role", "hosts", "ports"),
    [
        ("primary", "10.0.0.1,10.0.0.2,10.0.0.3,10.1.0.1,fd00::2", "5432,5432,5432,5432,5433"),
        ("standby", "fd00::2,10.1.0.1,10.0.0.1,10.0.0.2,10.0.0.3", "5433,5432,5432,5432,5432"),
    ],
)
def test_the_primary_comes_first_and_a_witness_is_left_out(dsn, node, role, hosts, ports):
    node.value = linked(role)
    found = dsn("--ca", "/etc/app/both.crt")
    read = conninfo_to_dict(found.out.strip())
    assert (found.code, found.err, read["host"], read["port"]) == (0, "", hosts, ports)
    assert (read["sslmode"], read["sslrootcert"]) == ("verify-full", "/etc/app/both.crt")


@pytest.mark.parametrize("form", Form)
def test_every_format_has_both_sites_and_the_bundle(dsn, form):
    found = dsn("--ca", "both.crt", "-f", form)
    assert all(word in found.out for word in ("10.0.0.3", "10.1.0.1", "both.crt"))


def test_the_bundle_has_only_the_certificates_and_can_be_written_again(dsn, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "ca.crt").write_text(f"{OWN}-----BEGIN PRIVATE KEY-----\nS0VZ\n-----END PRIVATE KEY-----\n")
    bundle = tmp_path / "both.crt"
    assert conninfo_to_dict(dsn("--write-ca", "both.crt").out.strip())["sslrootcert"] == str(bundle)
    assert conninfo_to_dict(dsn("--write-ca", bundle, "--ca", "/app.crt").out.strip())["sslrootcert"] == "/app.crt"
    assert bundle.read_text().partition("\n")[2] == OWN + pem("RkFS")
    assert bundle.stat().st_mode & 0o777 == 0o644
    assert dsn("--ca", bundle).err == ""


@pytest.mark.parametrize(
    ("name", "code", "words"),
    [
        ("ca.crt", 4, "is tls.ca"),
        ("alias.crt", 4, "is tls.ca"),
        ("node.yml", 4, "exists and is not from --write-ca"),
        ("run", 4, "exists and is not from --write-ca"),
        ("missing/both.crt", 1, "no such file"),
    ],
)
def test_no_other_file_is_overwritten(dsn, tmp_path, name, code, words):
    (tmp_path / "alias.crt").symlink_to("ca.crt")
    found = dsn("--write-ca", tmp_path / name)
    assert (found.code, found.out, words in found.err) == (code, "", True)
    assert (tmp_path / "ca.crt").read_text() == OWN


def test_the_own_ca_is_not_enough(dsn, tmp_path):
    found = dsn()
    assert (found.code, found.out, "--write-ca FILE" in found.err) == (2, "", True)
    assert "lacks a CA of far" in dsn("--ca", tmp_path / "ca.crt").err


def test_without_node_yml_there_are_hosts_but_no_bundle(appliance, node, url, tmp_path):
    node.value = linked()
    assert "10.1.0.1:5432" in appliance("dsn", "--all-sites", "--api", url).out
    found = appliance("dsn", "--all-sites", "--api", url, "--write-ca", tmp_path / "both.crt")
    assert (found.code, "--write-ca needs node.yml" in found.err) == (2, True)


def test_a_site_that_does_not_answer_is_listed_with_a_warning(dsn, node):
    node.value = linked(up=False)
    found = dsn("--ca", "/both.crt")
    assert (found.code, "10.1.0.1" in found.out, "far does not answer" in found.err) == (0, True, True)


def test_a_site_without_addresses_fails(dsn, node):
    node.value = linked(members={"far3": MEMBERS["far3"]})
    found = dsn("--ca", "/both.crt")
    assert (found.code, "no member of far has reported" in found.err) == (1, True)


@pytest.mark.parametrize("links", [{}, {"a": Link("a", LinkKind.SITE, "far")}], ids=["none", "invited"])
def test_a_cluster_without_a_link_is_refused(dsn, node, links):
    node.value = replace(node.value, state=replace(node.value.state, links=links, site=None))
    found = dsn("--ca", "/both.crt")
    assert (found.code, "shop is not linked to another site" in found.err) == (4, True)


def test_a_node_without_the_fields_is_refused(dsn, monkeypatch):
    monkeypatch.setattr(Client, "cluster", lambda _: {"name": "shop", "node": "pg1", "version": "0.1.0"})
    found = dsn()
    assert (found.code, "pg1 runs version 0.1.0" in found.err) == (4, True)


@pytest.mark.parametrize(
    ("arguments", "words"),
    [
        (["--all-sites", "--via", "vip"], "one site only"),
        (["--all-sites", "--via", "pgbouncer"], "one site only"),
        (["--all-sites", "--member", "pg1"], "a single member"),
        (["--all-sites", "--role", "primary"], "a single member"),
        (["--all-sites", "--write-ca", ""], "is blank"),
        (["--write-ca", "both.crt"], "needs --all-sites"),
    ],
)
def test_options_that_do_not_fit_are_usage_errors(appliance, url, arguments, words):
    found = appliance("dsn", "--api", url, *arguments)
    assert (found.code, words in found.err) == (2, True)
