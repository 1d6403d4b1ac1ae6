"""The role `backup`, with a repository that the hosts share and the distribution's pgBackRest."""

import json
import socket
import zipfile

import pytest

from tests.harness.network import CLIENT
from tests.lab.host import SHARED, wait_until

SECRET = "s3cr3t-7f3a"
PASSPHRASE = f'{SECRET} "quoted" #\'$x'
FILES = f"cd {SHARED}; find backup -type f | sort | xargs sha256sum"


def backups(lab):
    return lab.healthy().view()["backup"]


def enable(lab):
    lab.variables |= {"appliance_backup_path": SHARED, "appliance_backup_cipher_pass": PASSPHRASE}
    lab.variables["appliance_config"]["backup"] = {
        "from": "standby",
        "full": "off",
        "incremental": "off",
        "drill": "off",
    }
    assert "is not a directory" in lab.play("site", "-e", f"appliance_backup_path={SHARED}/absent", fails=True).said
    lab.play("site", "--diff", "-vvv")
    assert [backup["full"] for backup in backups(lab)["backups"]] == [True]
    for host in lab:
        assert host.sql("SHOW archive_mode") == "on"
        assert host.run("stat -c '%U %a' /etc/appliance/backup.secrets") == "postgres 600"
        assert f"cipher-pass={PASSPHRASE}\n" in host.run("cat /var/lib/appliance/backup/pgbackrest.conf")
    address = lab.healthy().address
    with pytest.raises(TimeoutError):
        lab.network.at(CLIENT, lambda: socket.create_connection((address, 8432), 0.5))


def back_up_and_restore(lab):
    primary = lab.healthy()
    primary.sql("CREATE TABLE precious AS SELECT generate_series(1, 1000) AS n")
    primary.run("appliance backup now")
    operations = json.loads(primary.run("appliance operations list -o json"))
    assert next(o["task"]["member"] for o in operations if o["kind"] == "backup") in set(lab.nodes) - {primary.name}
    assert [backup["full"] for backup in backups(lab)["backups"]] == [True, False]
    primary.run("appliance backup drill")
    assert "pg_amcheck found no corruption" in backups(lab)["passed_drill"]["message"]

    primary.sql("INSERT INTO precious VALUES (1001)")
    before = primary.sql("SELECT clock_timestamp()")
    primary.sql("DROP TABLE precious")
    primary.run(f"appliance restore --to '{before}' --yes")
    lab.healthy(300)
    wait_until(
        lambda: all(host.sql("SELECT count(*) FROM precious") == "1001" for host in lab), 60, "the table is back"
    )


def run_again(lab, logs):
    assert lab.play("site").changed == 0
    assert "cannot change its passphrase" in lab.play("site", "-e", "appliance_backup_cipher_pass=x", fails=True).said
    lab.play("collect_logs", "-e", f"appliance_logs_dir={logs}")
    texts = [lab.said, *(host.run("journalctl --all") for host in lab)]
    for host in lab:
        with zipfile.ZipFile(logs / host.name / "report.zip") as report:
            texts += [report.read(name).decode() for name in report.namelist()]
    assert not any(SECRET in text for text in texts)


def start_over(lab):
    host, stanza = lab.healthy(), backups(lab)["stanza"]
    kept = host.run(FILES)
    lab.play("destroy", "-e", "appliance_confirm=main appliance_wipe=true")
    assert host.run(FILES) == kept
    assert f"the repository has backups of this cluster: {stanza} (" in lab.play("site").said
    assert backups(lab)["windows"]
    assert backups(lab)["stanza"] != stanza


@pytest.mark.long
def test_site_enables_backups_that_restore_a_dropped_table_and_outlive_the_cluster(lab, tmp_path, record_property):
    enable(lab)
    record_property("figure", lab.healthy().run("pgbackrest version; psql --version").replace("\n", ", "))
    back_up_and_restore(lab)
    run_again(lab, tmp_path)
    start_over(lab)
