"""A staging copy is created from a read-only repository, and refreshed."""

import psycopg
import pytest

from tests.harness.network import CLIENT
from tests.lab.clients import dsn
from tests.lab.host import SHARED, wait_until

pytestmark = pytest.mark.long
SECRET = "s3cr3t-91be"
DATA = """
CREATE ROLE reports LOGIN PASSWORD 'of production';
CREATE SUBSCRIPTION feed CONNECTION 'host=publisher password=of-production' PUBLICATION prices WITH (connect = false);
CREATE EXTENSION postgres_fdw;
CREATE SERVER billing FOREIGN DATA WRAPPER postgres_fdw OPTIONS (host 'production');
CREATE USER MAPPING FOR app SERVER billing OPTIONS (password 'of production');
SET ROLE app;
CREATE TABLE customers AS SELECT n AS id, 'real' || n % 3 || '@example.com' AS email FROM generate_series(1, 100) n;
ANALYZE customers;
RESET ROLE;
CREATE TABLE invoices (id int) PARTITION BY LIST (id);
CREATE FOREIGN TABLE old_invoices PARTITION OF invoices DEFAULT SERVER billing;
"""
LEFT_OF_PRODUCTION = """
SELECT rolname FROM pg_authid WHERE rolname = 'reports' AND rolpassword IS NOT NULL
UNION ALL SELECT subname FROM pg_subscription WHERE subenabled OR subslotname IS NOT NULL OR subconninfo ~ 'production'
UNION ALL SELECT 'mapping' FROM pg_user_mapping WHERE umoptions IS NOT NULL
UNION ALL SELECT srvname FROM pg_foreign_server WHERE srvoptions::text ~ 'production'
UNION ALL SELECT attname FROM pg_stats WHERE most_common_vals::text ~ 'real[0-9]@'
"""


def customers(lab, conninfo):
    with lab.network.at(CLIENT, lambda: psycopg.connect(conninfo)) as application:
        return application.execute("SELECT count(*), max(email) FROM customers").fetchone()


def test_a_staging_copy_is_created_and_refreshed(own_lab):
    lab, source, first, second = own_lab, *(own_lab.hosts[name] for name in ("n1", "n2", "n3"))
    repository = {"appliance_backup_path": SHARED, "appliance_backup_cipher_pass": SECRET}
    lab.nodes = {"n1": {}}
    lab.variables = repository | {"appliance_cluster": "shop", "appliance_postgres_memory_mb": 1024}
    lab.play("site")
    source.sql(DATA)
    password = psycopg.conninfo.conninfo_to_dict(dsn(lab))["password"]

    (lab.directory / "mask.sql").write_text("BEGIN; UPDATE customers SET email = 'never committed';")
    staging = {"appliance_cluster": "stage", "appliance_staging_of": "shop", "appliance_staging_mask": "mask.sql"}
    lab.variables |= staging | {"appliance_config": {"synchronous_mode_strict": False, "backup": {"enabled": True}}}
    assert "correct the inventory" in lab.play("staging", fails=True).said
    assert source.sql("SELECT count(*) FROM customers") == "100"

    def stop_production():
        source.run("appliance backup check; systemctl stop appliance")
        return source.run(f"cd {SHARED}; find . -printf '%p %s %T@\\n' | sort")

    before = stop_production()
    lab.nodes = {"n2": {}, "n3": {}}
    for host in lab:
        host.run(f"mount -o remount,bind,ro {SHARED}")
    first.run("install -d -o postgres /var/lib/postgresql/appliance/data; touch /var/lib/postgresql/appliance/data/x")
    first.run("chown postgres /var/lib/postgresql/appliance")
    assert "needs a host without" in lab.play("staging", fails=True).said
    first.run("test ! -e /etc/appliance/node.yml")
    first.run("rm /var/lib/postgresql/appliance/data/x; rmdir /var/lib/postgresql/*/data")
    assert "inside a transaction block" in lab.play("staging", fails=True).said
    assert first.run("ls /var/lib/postgresql/appliance/data", check=False) == ""

    (lab.directory / "mask.sql").write_text("UPDATE customers SET email = 'masked';")
    lab.play("staging")
    conninfo = dsn(lab)
    assert customers(lab, conninfo) == (100, "masked")
    with pytest.raises(psycopg.OperationalError, match="password authentication failed"):
        customers(lab, psycopg.conninfo.make_conninfo(conninfo, password=password))
    assert lab.healthy().sql(LEFT_OF_PRODUCTION) == ""
    assert lab.healthy().sql("SHOW cron.max_running_jobs") == "0"
    assert first.run("appliance config set backup.enabled=true --yes >/dev/null || echo refused") == "refused"
    for host in (first, second):
        assert host.run(f"grep -rlF {SECRET} /etc/appliance /var/lib/appliance", check=False) == ""
    assert lab.play("site").changed == 0
    assert source.run(f"cd {SHARED}; find . -printf '%p %s %T@\\n' | sort") == before

    lab.healthy().sql("DELETE FROM customers")
    source.run("systemctl start appliance")
    wait_until(lambda: source.sql("INSERT INTO customers VALUES (101, 'real1@example.com')"), 60, "production is back")
    before = stop_production()
    lab.play("staging")
    assert customers(lab, conninfo) == (101, "masked")
    lab.healthy()
    assert source.run(f"cd {SHARED}; find . -printf '%p %s %T@\\n' | sort") == before
    assert SECRET not in lab.said

    lab.play("destroy", "-e", "appliance_confirm=stage", "-e", "appliance_wipe=true")
    assert first.run("systemctl is-enabled postgresql", check=False) != "masked"
    lab.variables = repository | {"appliance_cluster": "shop", "appliance_config": {"synchronous_mode_strict": False}}
    assert "is mounted read-only" in lab.play("restore", fails=True).said
    lab.variables["appliance_config"]["backup"] = {"enabled": False}
    lab.play("restore", "-e", f"appliance_restore_ca_dir={lab.directory}")
    assert [host.sql("SELECT count(*) FROM customers") for host in lab] == ["101", "101"]
