"""`doctor` names what a PgBouncer lacks, and never takes an unknown state for a current one."""

import random
import shutil
import subprocess

import pytest

from appliance.features.router.process import main as router
from appliance.node.routing import pgbouncer_updates
from appliance.node.routing.pgbouncer_checks import evaluate, pgbouncer_checks, router_checks
from appliance.node.routing.pgbouncer_updates import Update, read_apt_policy, update_for

POLICY = """pgbouncer:
  Installed: {}
  Candidate: {}
  Version table:
 *** 1.18.0-1+deb12u1 500
        100 /var/lib/dpkg/status
"""
REPOSITORY = "        500 file:/mirror bookworm/main amd64 Packages\n"


@pytest.mark.parametrize(
    ("printed", "expected"),
    [
        (POLICY.format("1.18.0-1+deb12u1", "1.18.0-1+deb12u2") + REPOSITORY, Update.OFFERED),
        (POLICY.format("1.18.0-1+deb12u1", "1.18.0-1+deb12u1") + REPOSITORY, Update.NONE),
        (POLICY.format("1.18.0-1+deb12u1", "1.18.0-1+deb12u1"), Update.UNKNOWN),
        (POLICY.format("(none)", "1.18.0-1+deb12u1") + REPOSITORY, Update.UNKNOWN),
        (POLICY.format("1.18.0-1+deb12u1", "1.18.0-1+deb12u1") + "     1.17.0-1 500\n" + REPOSITORY, Update.UNKNOWN),
        ("", Update.UNKNOWN),
    ],
)
def test_what_apt_offers(printed, expected):
    assert read_apt_policy(printed) is expected


def test_incomplete_output_never_hides_an_update():
    chance, lines = random.Random(1), (POLICY.format("1.0", "1.1") + REPOSITORY).splitlines()
    for _ in range(500):
        assert read_apt_policy("\n".join(line for line in lines if chance.random() < 0.8)) is not Update.NONE


@pytest.mark.parametrize(
    ("candidate", "days", "expected"),
    [("1.0", 29, Update.NONE), ("1.0", 31, Update.UNKNOWN), ("1.1", 31, Update.OFFERED)],
)
def test_old_package_lists_prove_no_absence_of_updates(candidate, days, expected, monkeypatch):
    pgbouncer_updates._ask_apt.cache_clear()
    monkeypatch.setattr(pgbouncer_updates, "run", lambda *_, **__: POLICY.format("1.0", candidate) + REPOSITORY)
    assert pgbouncer_updates.package_update(0, 0, days * 86400) is expected


def test_a_failing_apt_is_asked_again_only_later(tmp_path, monkeypatch):
    (program := tmp_path / "apt-cache").write_text(f"#!/bin/sh\necho >>{tmp_path}/calls\nexit 100\n")
    program.chmod(0o755)
    monkeypatch.setattr("os.defpath", str(tmp_path))
    assert {pgbouncer_updates.package_update(1, 1, now_s) for now_s in range(0, 700, 10)} == {Update.UNKNOWN}
    assert (tmp_path / "calls").read_text().count("\n") == 2


def test_a_process_whose_program_was_replaced_needs_a_restart(tmp_path):
    program = shutil.copy("/bin/cat", tmp_path)
    with subprocess.Popen([program], stdin=subprocess.PIPE) as process:
        assert update_for(process.pid) is Update.UNKNOWN
        shutil.move(shutil.copy("/bin/cat", tmp_path / "new"), program)
        assert update_for(process.pid) is Update.RESTART
    assert update_for(0) is Update.UNKNOWN


@pytest.mark.parametrize(
    ("version", "update", "failed"),
    [
        ("1.24.1", "none", []),
        ("1.24.1", "offered", ["advisories"]),
        ("1.24.1", "restart", ["advisories"]),
        ("1.24.1", "", ["advisories"]),
        ("1.24.1", "of a later release", ["advisories"]),
        ("", "none", ["advisories"]),
        ("1.18.0", "none", []),
        ("2.0.0", "none", ["untested"]),
    ],
)
def test_a_router_is_checked_by_its_report(version, update, failed):
    codes = [check.code for check in router_checks(version, update) if not check.ok]
    assert codes == [f"host.pgbouncer_{name}" for name in failed]


@pytest.mark.parametrize(
    ("version", "settings", "remedies"),
    [
        ("1.18.0", {}, []),  # it gives each client its own connection
        ("1.24.0", {"max_prepared_statements": "0"}, []),
        ("1.24.0", {"max_prepared_statements": "200"}, ["generate"]),
        ("1.24.0", {"max_prepared_statements": "200", "auth_type": "hba"}, []),
    ],
)
def test_prepared_statements(version, settings, remedies):
    checks = evaluate(f"PgBouncer {version}", settings, Update.NONE)
    assert [check.remedy.split()[0] for check in checks if check.code == "host.pgbouncer_prepared"] == remedies


def test_an_unknown_version_does_not_pass(tmp_path):
    for (check,) in (pgbouncer_checks(tmp_path, 6432), evaluate("something else", {}, Update.NONE)):
        assert not check.ok
        assert "cannot read PgBouncer's version" in check.detail


@pytest.mark.parametrize("setting", ["ignore_startup_parameters", "track_extra_parameters", "neither"])
def test_extra_float_digits_must_be_in_one_of_the_lists(setting):
    codes = {check.code for check in evaluate("PgBouncer 1.24.1", {setting: "extra_float_digits"}, Update.NONE)}
    assert ("host.pgbouncer_startup" in codes) == (setting == "neither")


@pytest.mark.parametrize(
    ("version", "warns"), [("1.26.1", False), ("1.26.9", False), ("1.27.0", True), ("2.0.0", True)]
)
def test_doctor_and_the_router_warn_of_a_newer_release_series(version, warns, tmp_path, capfd):
    codes = {check.code for check in evaluate(f"PgBouncer {version}", {}, Update.NONE)}
    assert ("host.pgbouncer_untested" in codes) == warns
    (program := tmp_path / "pgbouncer").write_text(f"#!/bin/sh\necho PgBouncer {version}\n")
    program.chmod(0o755)
    router._check_version(str(program))
    assert ("is newer than" in "".join(capfd.readouterr())) == warns
