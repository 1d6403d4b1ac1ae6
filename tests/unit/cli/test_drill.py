"""The connection string of `demo load --dsn`."""

import random

import pytest

from appliance.cli.demo import load, target
from appliance.cli.demo.audit import Checked
from appliance.cli.demo.writer import Ledger
from appliance.cli.main import run
from appliance.cli.term.exits import CommandError
from appliance.cli.term.output import Format


@pytest.mark.parametrize(
    "dsn",
    [
        "",
        " ",
        "host=a password=top secret",
        "postgresql://app:secret@[::1/app",
        "postgresql://app:top@secret@a/app",
        "postgresql://app:secret/1@a/app",
        "postgresql://app:1/secret@a/app",
        "postgresql://app:secret%zz@a/app",
        "postgresql://app:secret",
        "jdbc:postgresql://a/app?password=secret",
        "host=a\0 password=secret",
        "password=secret\udc80",
    ],
)
def test_a_bad_string_is_refused_and_not_printed(dsn, capsys):
    assert run(["demo", "load", "--dsn", dsn]) == 2
    assert "secret" not in "".join(capsys.readouterr())


def test_no_end_of_a_password_becomes_an_address_or_a_name():
    chance = random.Random(1)
    for _ in range(2000):
        password = "".join(chance.choices(["@", "/", ":", "%", "?", "#", ",", "=", "&", "1", "zz"], k=4))
        try:
            parameters = target.parse(f"postgresql://app:{password}secret@a/app")
        except CommandError as error:
            parameters = {"error": str(error)}
        assert not [key for key, value in parameters.items() if "secret" in value and key != "password"], password


def test_the_string_overrides_the_defaults():
    assert "target_session_attrs" not in target.parse("host=a")
    assert target.parse("postgresql://a,b/app")["target_session_attrs"] == "read-write"
    own = target.parse("host=a,b target_session_attrs=primary connect_timeout=9")
    assert (own["target_session_attrs"], own["connect_timeout"]) == ("primary", "9")


def test_every_host_of_a_service_is_known(tmp_path, monkeypatch):
    (file := tmp_path / "services").write_text(f"[shop]\nhost={tmp_path}/a,{tmp_path}/b\nport=1,2\n")
    monkeypatch.setenv("PGSERVICEFILE", str(file))
    servers = target.each_server(target.parse("service=shop"))
    assert [(each["host"], each["port"]) for each in servers] == [(f"{tmp_path}/a", "1"), (f"{tmp_path}/b", "2")]


@pytest.mark.parametrize(
    "dsn",
    [
        "host=localhost",
        "host=localhost,127.0.0.2 port=1",
        "postgresql://127.0.0.1,127.0.0.2:2,[::1]:3/app",
        "hostaddr=127.0.0.1,127.0.0.2 port=1,2",
        "host=a,b hostaddr=127.0.0.1,127.0.0.2",
        "host=/tmp,127.0.0.1",
        "dbname=app",
    ],
)
def test_each_listed_host_is_recognized_when_it_answers(dsn):
    parameters = target.parse(dsn)
    assert set(target.listed_addresses(parameters)) == set(map(target.address, target.each_server(parameters)))


def test_a_name_that_answers_in_one_address_family_is_not_silent():
    parameters = target.parse("host=db,db hostaddr=::1,127.0.0.1")
    asked = target.each_server(parameters)
    assert target.silent_addresses(parameters, asked, asked[1:]) == []
    assert set(target.silent_addresses(parameters, asked, [])) == {"db"}


def test_a_name_that_answers_on_ipv4_may_have_several_ipv6_addresses():
    parameters = target.parse("host=db,db,db hostaddr=::1,::2,127.0.0.1")
    asked = target.each_server(parameters)
    assert target.silent_addresses(parameters, asked, asked[2:]) == []


def test_each_address_of_a_silent_name_counts_as_a_host():
    parameters = target.parse("host=db,db hostaddr=127.0.0.1,127.0.0.2")
    asked = target.each_server(parameters)
    assert set(target.silent_addresses(parameters, asked, [])) == {
        "db",
        "127.0.0.1",
        "127.0.0.2",
    }


@pytest.mark.parametrize(("silent", "ending"), [((), "lost  0\n"), (("a:1",), "lost  0, unless a:1 is the primary\n")])
def test_no_loss_is_stated_with_its_condition_if_a_host_was_not_checked(capsys, silent, ending):
    ledger = Ledger(0.0, acknowledged=[1])
    outcome = Checked(0, "b:1", None, silent)
    assert load._conclude(ledger, outcome, Format.TABLE, {}, [], load._condition(outcome)) == 0
    assert capsys.readouterr().out.endswith(ending)


def test_a_host_without_a_port_is_recognized_only_on_the_default_port():
    assert target.spellings(("db", "10.0.0.1"), 5432) == {"db", "db:5432", "10.0.0.1", "10.0.0.1:5432"}
    assert target.spellings(("/tmp", ""), 5433) == {"/tmp:5433"}


def test_an_interruption_counts_although_it_is_not_over():
    ledger = Ledger(began_s=100.0)
    ledger.note(1, 101.0)
    ledger.end(108.0)
    assert (ledger.longest_gap_s, ledger.open_gap_s) == (7.0, 7.0)
