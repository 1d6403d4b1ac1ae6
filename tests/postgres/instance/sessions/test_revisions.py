"""An upgraded host notices the session module of an earlier release, and asks for a restart once it has the new one."""

import shutil
import subprocess
from unittest.mock import patch

import pytest

from appliance.features.commit_wait import build
from appliance.node.instance.preloaded_module import SessionModule
from appliance.postgres.config import modules
from tests.compatibility.releases import RELEASES, NoHistoryError, source_archive
from tests.harness import commit_wait as built

OLD = next(release for release in RELEASES if release.version == "0.5.0")
SOURCE = "appliance/features/sessions/module"


def test_the_source_has_the_revision_that_the_node_expects(libraries):
    assert modules.revision_of(libraries[0]) == modules.SESSIONS_REVISION


@pytest.mark.slow
def test_the_module_of_an_earlier_release_is_reported_and_replaced(copies, server, libraries, tmp_path, monkeypatch):
    own, packaged = tmp_path / "own", tmp_path / "packaged"
    try:
        with built.as_root():
            archive = source_archive(OLD)
    except NoHistoryError as error:
        pytest.skip(str(error))
    subprocess.run(["tar", "-x", "-C", tmp_path, SOURCE], input=archive, check=True)
    with built.as_root(), patch.dict(build.SOURCES, {modules.SESSIONS: sorted((tmp_path / SOURCE).iterdir())}):
        build.build(modules.SESSIONS, server, own, download=True)  # it passes this release's trial
    monkeypatch.setenv(modules.VARIABLE, str(own))
    monkeypatch.setattr(modules, "PACKAGED", packaged)
    member, module = copies("pg1"), SessionModule(tmp_path)
    module.wanted = True

    def observed():
        module.check(server, at_once=True)
        module.observe(member.seen(), has_poolers=True)
        return module.seen.loaded, not module.seen.pins, list(module.pending)

    member.start(environment=module.environment({}, server, None))
    assert observed() == (True, True, []), "a restart would not help"
    packaged.mkdir()
    for file in (libraries[0], libraries[0].with_suffix(".tested")):
        shutil.copy(file, packaged)
    assert observed() == (True, True, ["pooled_sessions"])
    member.stop()
    member.start(environment=module.environment({}, server, None))
    assert observed() == (True, False, [])
    with built.as_root():
        new, was_built = build.build(modules.SESSIONS, server, own, download=True)
        assert (modules.find_module(modules.SESSIONS, server.major), was_built) == (new, True)
        shutil.rmtree(own)
