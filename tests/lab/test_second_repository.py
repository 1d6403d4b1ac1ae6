"""The playbooks add a second backup repository, from which a table is extracted under the systemd unit."""

import pytest

from tests.lab.host import SHARED
from tests.lab.test_backup import PASSPHRASE, SECRET

FIRST, SECOND = f"{SHARED}/first", f"{SHARED}/second"


@pytest.mark.long
def test_site_adds_a_second_repository_that_has_the_data_and_outlives_the_cluster(own_lab):
    lab, host = own_lab, own_lab.hosts["n1"]
    host.run(f"mkdir {FIRST} {SECOND}")
    lab.nodes = {"n1": {}}
    lab.variables = {"appliance_backup_path": FIRST, "appliance_backup_options": {"compress-level": 1, "resume": False}}
    lab.play("site")
    assert "resume=n\n" in host.run("cat /var/lib/appliance/backup/pgbackrest.conf; echo end")
    lab.variables["appliance_backup_second"] = {"path": SECOND, "cipher_pass": PASSPHRASE}
    assert SECRET not in lab.play("site", "--diff", "-vvv").said

    lab.healthy().sql("CREATE TABLE precious AS SELECT 4711 AS n")
    host.run("appliance backup extract --repo 2 --latest --database app --table precious --file /root/dump")
    assert "\n4711\n" in host.run("pg_restore --file - /root/dump")
    assert lab.play("site").changed == 0

    files = f"find {SECOND}/backup -type f | sort | xargs sha256sum"
    kept = host.run(files)
    lab.play("destroy", "-e", "appliance_confirm=main appliance_wipe=true")
    assert host.run(files) == kept
