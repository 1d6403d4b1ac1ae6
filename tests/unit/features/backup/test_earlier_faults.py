"""Faults of 0.2.0, through interfaces that it already had. A script stands in for a newer pgBackRest."""

import pytest

from appliance.features.backup.jobs.specs import Site
from appliance.features.backup.repository import Repository
from appliance.postgres.util.errors import PostgresError
from tests.unit.cluster.backups import enabled
from tests.unit.cluster.citus import worker
from tests.unit.features.backup.test_admission import RESTORE, refusals

RESTORED = 'touch "${0%/*}/postgresql.auto.conf" "${0%/*}/recovery.signal" "${0%/*}/PG_VERSION"'


def scripted(tmp_path, cases):
    (program := tmp_path / "pgbackrest").write_text(f'#!/bin/sh\ncase "$*" in {cases};; esac\n')
    program.chmod(0o700)
    (tmp_path / Site.CONFIG_FILE).write_text("[global]\n")
    return Repository(Site(str(program), str(tmp_path), "", str(tmp_path), "", "", 1), "main")


@pytest.mark.parametrize(
    "cases",
    [
        pytest.param(
            f"*help*) ;; *--type=none*) exit 58;; *--target-timeline=current*) {RESTORED}",
            id="abandoned timeline in 2.55",
        ),
        pytest.param(
            f"*help*) echo --checksum-page-error;; *--checksum-page-error=n*) {RESTORED};; *) exit 26",
            id="flagged pages in 2.60",
        ),
    ],
)
def test_a_newer_pgbackrest_restores_the_chosen_backup(tmp_path, cases):
    scripted(tmp_path, cases).restore("20260101-000000F", tmp_path, {}, lambda *_: None, delta=False)
    assert (tmp_path / "PG_VERSION").exists()


def test_a_certificate_error_is_not_blamed_on_the_passphrase(tmp_path):
    repository = scripted(tmp_path, "*) echo 'ERROR: [095]: unable to verify certificate presented by s3'; exit 95")
    with pytest.raises(PostgresError, match="unable to verify certificate") as raised:
        repository.stanzas()
    assert "cipher_pass" not in str(raised.value)


def test_a_failed_assertion_in_pgbackrest_keeps_its_text(tmp_path):
    output = "P00 ASSERT: [025]: option is not valid\\n ---\\nP00   INFO: aborted\\n"
    with pytest.raises(PostgresError, match="option is not valid"):
        scripted(tmp_path, f"*help*) ;; *) printf '{output}'; exit 25").expire_wal()


def test_one_citus_group_is_not_restored_alone():
    assert refusals(RESTORE, enabled(worker())) == ["citus.restored"]


def test_a_restore_and_an_expiry_never_read_the_default_configuration(tmp_path):
    """On Debian, only root and postgres may read /etc/pgbackrest.conf."""
    repository = scripted(tmp_path, f"*--config=*--set=*) {RESTORED};; *--config=*) ;; *) exit 41")
    repository.restore("20260101-000000F", tmp_path, {}, lambda *_: None, delta=False)
    repository.expire("20260101-000000F")
    assert (tmp_path / "PG_VERSION").exists()
