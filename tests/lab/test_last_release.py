"""Members and a router of the last release go through the changelog's upgrade steps under load.

The tests run in order, and each continues with the hosts of the previous one.
"""

import pytest

from appliance.postgres.config.modules import SESSIONS_REVISION
from tests.compatibility.releases import PREVIOUS
from tests.lab.host import wait_until
from tests.lab.test_router_upgrade import (
    connect,
    deploy,
    restore_old_backup,
    router,
    tenant_seen_by_another_client,
    upgrade_under_load,
)

pytestmark = [pytest.mark.long, pytest.mark.ordered]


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
