"""All hosts are destroyed, and one playbook brings the application back on empty ones."""

import psycopg
import pytest

from tests.harness.network import CLIENT
from tests.lab.clients import dsn
from tests.lab.host import SHARED

pytestmark = pytest.mark.long
SECRET = "s3cr3t-91be"


def test_one_playbook_restores_every_archived_row_and_the_old_password_works(own_lab):
    lab = own_lab
    lab.variables = {
        "appliance_backup_path": SHARED,
        "appliance_backup_cipher_pass": SECRET,
        "appliance_pgbouncer": True,
        "appliance_config": {"pooled_sessions": "off"},
        "appliance_postgres_memory_mb": 1024,
        "appliance_restore_ca_dir": str(lab.directory / "delivered"),
    }
    said = lab.play("site").said
    assert "location, and appliance_backup_cipher_pass" in said
    assert "EMPTY database" not in said
    assert "nothing is restored" in lab.play("restore", fails=True).said
    ways = [dsn(lab), dsn(lab, "--via", "pgbouncer")]
    primary = lab.healthy()
    primary.run("appliance config set postgresql.parameters.work_mem=7MB --yes; appliance backup now")
    primary.sql("SET ROLE app; CREATE TABLE precious AS SELECT generate_series(1, 1000) AS n")
    primary.run("appliance backup check")
    old_stanza = primary.view()["backup"]["stanza"]

    for host in lab:
        host.cut_power()
    for host in lab:
        host.replace_disks()
        host.boot()
    assert (
        "main-00000000 is not in"
        in lab.play("restore", "-e", "appliance_restore_stanza=main-00000000", fails=True).said
    )
    said = lab.play("restore").said

    ca = lab.directory / "delivered/main-ca.crt"
    assert str(ca) in said
    assert SECRET not in lab.said
    for way in ways:
        conninfo = f"{way} sslrootcert={ca} sslmode=verify-full"
        with lab.network.at(CLIENT, lambda conninfo=conninfo: psycopg.connect(conninfo)) as application:
            application.execute("UPDATE precious SET n = n")
            state = "SELECT count(*), current_setting('work_mem') FROM precious"
            assert application.execute(state).fetchone() == (1000, "7MB")
    backups = lab.healthy().view()["backup"]
    assert backups["windows"]
    assert backups["stanza"] != old_stanza
