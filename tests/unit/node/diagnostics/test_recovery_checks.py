"""`doctor` names what a restore on new hosts would lack."""

from types import SimpleNamespace

import pytest

from appliance.cluster.backup.values import Backups
from appliance.cluster.records import Config
from appliance.cluster.state import ClusterState
from appliance.config.backup import BackupSection
from appliance.node.diagnostics.recovery_checks import recovery_checks

PLAIN = {"postgresql": {"parameters": {"work_mem": "4MB"}, "pg_hba": ("host all all all md5",)}}
SECRET = {"postgresql": {"parameters": {"work_mem": "4MB", "myapp.key": "s3cr3t"}}}


@pytest.mark.parametrize(
    ("secrets", "document", "codes"),
    [
        ("cipher_pass: s3cr3t\n", SECRET, ["backup.passphrase"]),
        ("# kept in:\ncipher_pass: s3cr3t\n", PLAIN, ["backup.passphrase"]),
        ("# kept in: the vault\ncipher_pass = s3cr3t\n", SECRET, []),
        ("# cipher_pass: none\n", SECRET, ["backup.settings"]),
        ("s3_key: s3cr3t\n", PLAIN, []),
    ],
)
def test_only_what_cannot_be_replaced_is_named(tmp_path, secrets, document, codes):
    (tmp_path / "secrets").write_text(secrets)
    section = BackupSection(repository={"path": "/mnt/backup"}, secrets_file=str(tmp_path / "secrets"))
    state = ClusterState(config=Config(1, document), backups=Backups(stanza="shop-1"))
    checks = list(recovery_checks(SimpleNamespace(backup=section), state))
    assert [check.code for check in checks] == codes
    assert "s3cr3t" not in repr(checks)
