"""A server connection's check for the module needs no privilege, and leaves nothing behind."""

import shutil
import subprocess
import tempfile
from pathlib import Path
from unittest.mock import patch

import psycopg
import pytest

from appliance.features.commit_wait import build
from appliance.node.routing.sessions import Sessions
from appliance.postgres.config import modules
from tests.compatibility.releases import RELEASES, NoHistoryError, source_archive
from tests.harness import commit_wait as built

SOURCE = "appliance/features/sessions/module"
HARDEN = "REVOKE EXECUTE ON ALL FUNCTIONS IN SCHEMA pg_catalog FROM PUBLIC"


@pytest.fixture(scope="module", params=["current", pytest.param("0.5.0", marks=pytest.mark.slow)])
def libraries(request, libraries, server, scratch):
    if request.param == "current":
        yield libraries
        return
    sources = Path(tempfile.mkdtemp(dir=scratch))
    own = built.DIRECTORY / f"check-{sources.name}"
    try:
        with built.as_root():
            archive = source_archive(next(release for release in RELEASES if release.version == request.param))
    except NoHistoryError as error:
        pytest.skip(str(error))
    subprocess.run(["tar", "-x", "-C", sources, SOURCE], input=archive, check=True)
    with built.as_root(), patch.dict(build.SOURCES, {modules.SESSIONS: sorted((sources / SOURCE).iterdir())}):
        old, _ = build.build(modules.SESSIONS, server, own, download=True)
    assert modules.revision_of(old) < modules.SESSIONS_REVISION
    yield [old, *libraries[1:]]
    with built.as_root():
        shutil.rmtree(own)


@pytest.mark.parametrize("port", ["writes", "sessions"])
@pytest.mark.parametrize("needs_interval", [False, True])
def test_clients_are_served_with_unchanged_settings(rig, port, needs_interval):
    rig.follow(sessions=Sessions("refuse", has_module=True, needs_check_interval=needs_interval))
    rig.administer(HARDEN)
    first, second = rig.client(port), rig.client(port)
    assert first.execute("SHOW exit_on_error").fetchone() == ("off",)
    first.execute("SET work_mem = '7MB'")
    with pytest.raises(psycopg.errors.UndefinedObject):
        first.execute("SHOW no_such_setting")
    assert [each.execute("SHOW work_mem").fetchone() == ("7MB",) for each in (first, second)] == [True, False]
    assert second.execute("SHOW exit_on_error").fetchone() == ("off",)


def test_a_hardened_server_without_the_module_serves_no_client(rig):
    rig.administer(HARDEN)
    rig.endpoint()
    rig.restart(with_module=False, tell_router=False)
    with pytest.raises(psycopg.OperationalError):
        rig.client(connect_timeout=3).execute("SELECT 1")
    assert rig.client("direct").execute("SELECT 1").fetchone() == (1,)
