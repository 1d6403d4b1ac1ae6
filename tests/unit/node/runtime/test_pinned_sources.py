"""A running node imports the version that it started with, whatever has been installed since."""

import importlib
import py_compile
import sys

import pytest

from appliance.node.runtime.pinned_sources import PinnedSources


@pytest.mark.parametrize("upgrade", ["replaced", "removed", "unchanged"])
def test_a_late_import_gets_the_source_of_the_start(tmp_path, monkeypatch, upgrade):
    package = tmp_path / f"pinned_{upgrade}"
    package.mkdir()
    (package / "__init__.py").touch()
    late = package / "late.py"
    late.write_text("VERSION = 1\n")
    monkeypatch.setattr(sys, "meta_path", [PinnedSources(package), *sys.meta_path])
    if upgrade == "replaced":
        late.write_text("VERSION = 22\n")
        py_compile.compile(str(late))
    elif upgrade == "removed":
        late.unlink()
    assert importlib.import_module(f"{package.name}.late").VERSION == 1
