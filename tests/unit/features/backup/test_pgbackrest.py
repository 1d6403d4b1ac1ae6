"""The probe with the real pgBackRest, its errors, its versions, and programs that work in silence."""

import socketserver
import ssl
import threading
from dataclasses import replace

import pytest

from appliance.features.backup.errors import explain, for_second
from appliance.features.backup.jobs.specs import Site
from appliance.features.backup.repository import PROBE_PREFIX, Repository
from appliance.features.backup.runtime.server import _self_signed
from appliance.ha.leader.backup_members import backup_member
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.subprocesses import run
from tests.unit.features.backup.test_status import advice, shown


def member(tmp_path, name, passphrase):
    (home := tmp_path / name).mkdir()
    cipher = f"repo1-cipher-type=aes-256-cbc\nrepo1-cipher-pass={passphrase}\n" if passphrase else ""
    options = f"repo1-path={tmp_path}/repository\nlog-level-file=off\nlog-timestamp=n\n"
    options += "allow-root=y\n" * (
        "--allow-root" in run(["pgbackrest", "--config=/dev/null", "help", "info"], limit_s=30)
    )
    (home / Site.CONFIG_FILE).write_text(f"[global]\n{options}{cipher}")
    return Repository(Site("pgbackrest", str(home), "", str(home / "data"), "", "", 1), f"{PROBE_PREFIX}1-pg1.east")


@pytest.mark.parametrize(("ours", "theirs"), [("first", "second"), ("first", ""), ("", "second")])
def test_a_probe_needs_no_data_directory_and_is_read_only_with_its_passphrase(tmp_path, ours, theirs):
    writer, reader = member(tmp_path, "a", ours), member(tmp_path, "b", ours)
    assert not reader.has_probe()
    writer.write_probe()
    assert (reader.has_probe(), reader.stanzas()) == (True, [])
    with pytest.raises(PostgresError, match="cipher_pass"):
        member(tmp_path, "c", theirs).has_probe()
    writer.remove()
    assert [*tmp_path.glob("repository/*/*"), *tmp_path.glob("a/*")] == [writer.site.config_file]


@pytest.mark.parametrize(
    ("output", "kept", "hint"),
    [
        ("ERROR: [095]: unable to verify certificate presented by 's3:443': [20] no issuer", "no issuer", "ca_file"),
        (
            "ERROR: [095]: unable to load info file 'backup.info'\nCryptoError: cipher header invalid",
            "header",
            "use the cipher_pass",
        ),
        ("P00  ERROR: [029]: raised from local-1 protocol: zst error: [-20] corruption", "zst error", "damaged"),
        (
            "ERROR: [039]: failed with 403 (Forbidden):\n*** Path ***\n<Code>RequestTimeTooSkewed</Code>",
            "Skewed",
            "clock",
        ),
        (
            "P00   WARN: unable to check pg1: expected '2.45' for greeting key 'version'\nERROR: [056]: no primary",
            "2.45",
            "same pgBackRest",
        ),
    ],
)
def test_an_error_keeps_its_text_and_gets_the_hint_for_its_cause(output, kept, hint):
    text, _, added = explain(output.splitlines()).partition("; ")
    assert kept in text
    assert hint in added


@pytest.mark.parametrize("ours", ["right", ""])
def test_every_wrong_passphrase_is_named_in_readable_text(tmp_path, ours):
    member(tmp_path, "a", ours).write_probe()
    for theirs in ["", *(f"wrong{n}" for n in range(20))] if ours else ["any"]:  # each decrypts to other bytes
        with pytest.raises(PostgresError, match="use the cipher_pass") as raised:
            member(tmp_path, f"b{theirs}", theirs).describe()
        assert str(raised.value).isprintable()


def test_a_hint_about_the_second_repository_does_not_change_the_first():
    hint = for_second("run `appliance backup unpin L`, `appliance backup expire` and `appliance backup check`")
    assert hint.split("`")[1::2] == [f"appliance backup {c}" for c in ("unpin --repo 2 L", "expire --repo 2", "check")]
    assert for_second(hint) == hint


def test_an_unknown_s3_certificate_is_named(tmp_path):
    (pem := tmp_path / "s3.pem").write_text("".join(_self_signed("127.0.0.1")))
    tls, repository = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), member(tmp_path, "a", "first")
    tls.load_cert_chain(pem)
    with socketserver.TCPServer(("127.0.0.1", 0), lambda request, *_: request.recv(1)) as server:
        server.socket = tls.wrap_socket(server.socket, server_side=True)
        s3 = ("endpoint=127.0.0.1", "bucket=b", "region=r", "uri-style=path", "key=KEY", "key-secret=SECRET")
        with repository.site.config_file.open("a") as file:
            file.write(f"repo1-type=s3\nrepo1-storage-port={server.server_address[1]}\n")
            file.writelines(f"repo1-s3-{option}\n" for option in s3)
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        try:
            with pytest.raises(PostgresError, match=r"unable to verify certificate.*ca_file"):
                repository.write_probe()
        finally:
            server.shutdown()


def installed(**versions):
    value = shown({"from": "standby"})
    reports = {
        name: replace(seen, report=replace(seen.report, pgbackrest=f"pgBackRest {versions.get(name, versions['pg1'])}"))
        for name, seen in value.reports.items()
    }
    return replace(value, reports=reports, report=reports["pg1"].report)


@pytest.mark.parametrize(("version", "named"), [("2.45", False), ("2.60.3", False), ("2.61.0", True), ("3.0", True)])
def test_doctor_names_a_version_that_is_newer_than_the_tested_ones(version, named):
    assert ("backup.version" in advice(installed(pg1=version))) is named


@pytest.mark.parametrize(("others", "chosen"), [({}, "pg2"), ({"pg2": "2.55.1", "pg3": "2.55.1"}, "")])
def test_only_a_standby_with_the_version_of_the_primary_takes_a_backup(others, chosen):
    value = installed(pg1="2.45", **others)
    assert backup_member(value.state, value.reports, value.policy) == chosen
    assert ("backup.version" in advice(value)) is bool(others)


def test_a_probe_needs_no_internal_command(tmp_path):
    (program := tmp_path / "newer").write_text(
        '#!/bin/sh\ncase "$*" in *repo-put*|*repo-rm*) exit 48;; esac\nexec pgbackrest "$@"\n'
    )
    program.chmod(0o700)
    reader = member(tmp_path, "a", "first")
    writer = Repository(replace(reader.site, program=str(program)), reader.stanza)
    writer.write_probe()
    assert reader.has_probe()
    writer.remove()
    assert not reader.has_probe()


def test_a_pgbackrest_with_several_formats_is_asked_for_format_5(tmp_path):
    program = tmp_path / "pgbackrest"
    program.write_text(f'#!/bin/sh\necho "$@" >> {tmp_path}/calls\necho "  --repo-format  repository format"\n')
    program.chmod(0o755)
    repository = Repository(Site(str(program), str(tmp_path), "", str(tmp_path), "", "", 1), "shop")
    repository.create()
    repository.write_probe()
    created = [line for line in (tmp_path / "calls").read_text().splitlines() if "--stanza=shop" in line]
    assert ["--repo1-format=5" in line.split() for line in created] == [True, True]
