"""Members and a router of the last release go through the changelog's upgrade steps under load.

The tests run in order, and each continues with the hosts of the previous one.
"""

import subprocess

import psycopg
import pytest

from appliance import __version__
from appliance.postgres.config.modules import SESSIONS_REVISION
from tests.compatibility.releases import PREVIOUS, source_archive
from tests.harness.router import TABLE
from tests.lab.host import SHARED, wait_until
from tests.lab.test_major_upgrade import starts
from tests.lab.test_release_upgrade import versions
from tests.lab.test_routers import clients, listed, offer_pgbouncer, poolers

pytestmark = [pytest.mark.long, pytest.mark.ordered]


def router(lab):
    (found,) = listed(lab)["routers"]
    return found


def connect(lab):
    uri = lab.hosts["n1"].run("appliance dsn --via router")
    return lab.network.at("n4", lambda: psycopg.connect(uri, autocommit=True))


def tenant_seen_by_another_client(lab):
    with connect(lab) as first, connect(lab) as second:
        first.execute("SET app.tenant = 'first'")
        return second.execute("SELECT nullif(current_setting('app.tenant', true), '')").fetchone()[0]


def deploy(lab, release, checkout):
    """Build members and a router with the release's own playbooks, and back up a table that is then dropped."""
    subprocess.run(["tar", "-x", "-C", checkout], input=source_archive(release), check=True)
    lab.hosts["n4"].boot()
    lab.hosts["n4"].run("DEBIAN_FRONTEND=noninteractive apt-get -qq purge 'postgresql*' pgbouncer")
    offer_pgbouncer(lab, members_install=True)
    lab.hosts["n1"].run(f"install -d -o postgres -g postgres {SHARED}/backups")
    lab.groups = {"routers": {"n4": {}}}
    lab.variables = {
        "appliance_postgres_own_repository": True,
        "appliance_postgres_memory_mb": 512,
        "appliance_backup_path": f"{SHARED}/backups",
    }
    lab.play("site", checkout=checkout)
    lab.play("routers", checkout=checkout)
    primary = lab.healthy()
    primary.sql(f"SET ROLE app; {TABLE}")
    primary.sql("CREATE TABLE precious AS SELECT generate_series(1, 1000) AS n")
    primary.run("appliance backup now")
    primary.sql("CREATE TABLE moment AS SELECT clock_timestamp()")
    primary.sql("DROP TABLE precious")
    assert versions(lab) == {router(lab)["version"]} == {release.version}


def upgrade_under_load(lab, release):
    host = lab.hosts["n4"]
    servers, children = starts(lab), poolers(host)
    lab.hosts["n1"].run("appliance config set synchronous_mode_strict=true --yes")
    assert "http.open" in lab.play("upgrade_appliance", fails=True).said
    assert versions(lab) == {release.version}
    lab.variables["appliance_node"] = {"http": {"tls": True, "open": "monitoring"}}
    with clients(lab) as running:
        lab.play("upgrade_appliance")
        running.await_progress()
        assert (versions(lab), router(lab)["version"]) == ({__version__}, release.version)
        lab.play("routers")
        wait_until(lambda: router(lab)["version"] == __version__, 30, "the router runs the new release")
        running.await_progress()
        assert starts(lab) == servers
        lab.hosts["n1"].run("appliance restart --pending --rolling --yes")
        running.await_progress()
    assert set().union(*running.printed("write").values()) <= set(lab.healthy().sql("TABLE written").split())
    assert (running.errors, poolers(host)) == ([], children)


def restore_old_backup(lab):
    primary = lab.healthy()
    moment = primary.sql("TABLE moment")
    primary.run(f"appliance restore --to '{moment}' --yes")
    wait_until(lambda: all(h.sql("SELECT count(*) FROM precious") == "1000" for h in lab), 300, "the table is back")
    with connect(lab) as connection:
        assert connection.execute("SELECT count(*) FROM written").fetchone() == (0,)


def test_the_old_playbooks_build_the_members_and_a_router(own_lab, tmp_path):
    deploy(own_lab, PREVIOUS, tmp_path)


def test_applications_see_no_error_and_the_new_module_is_loaded(own_lab):
    lab = own_lab
    upgrade_under_load(lab, PREVIOUS)
    assert {member.sql("SHOW appliance.session_module_revision") for member in lab} == {str(SESSIONS_REVISION)}
    wait_until(lambda: not router(lab)["unprotected"], 60, "the router reports no missing protection")
    assert tenant_seen_by_another_client(lab) is None


def test_pooled_clients_are_pinned_on_request(own_lab):
    lab = own_lab
    lab.healthy().run("appliance config set pooled_sessions=pin --yes")
    with connect(lab) as pinned, connect(lab) as other:
        pinned.execute("CREATE TEMPORARY TABLE own ()")
        assert other.execute("SELECT to_regclass('own')").fetchone() == (None,)
        assert pinned.execute("SELECT count(*) FROM own").fetchone() == (0,)


def test_the_upgraded_cluster_restores_the_old_backup(own_lab):
    restore_old_backup(own_lab)
