"""Install the product outside the checkout, as the playbooks and as users do. These tests need no host."""

import json
import shutil
import subprocess
import sys

import pytest
from packaging.utils import canonicalize_name

from appliance import __version__
from tests.harness.places import fresh_directory
from tests.harness.sweeper import REPOSITORY
from tests.lab.test_files import ANSIBLE
from tests.suite.debian import call
from tests.unit.harness.test_lock import locked

pytestmark = pytest.mark.slow


@pytest.fixture
def home(monkeypatch):
    """Has the wheel, the sdist, and the unpacked sdist as `source`."""
    monkeypatch.delenv("PYTHONPATH", raising=False)
    directory = fresh_directory(on_disk=True)
    call(sys.executable, "-m", "hatchling", "build", "--directory", directory, cwd=REPOSITORY)
    call("tar", "-xf", *directory.glob("*.tar.gz"), "--transform=s,^[^/]*,source,", "--no-same-owner", cwd=directory)
    monkeypatch.chdir(directory)
    yield directory
    shutil.rmtree(directory)


@pytest.fixture
def release(home, monkeypatch):
    """Return a function that runs the playbooks' module, and returns the packages that it installed."""
    plugins = shutil.copytree(ANSIBLE / "plugins", home / "ansible_collections/pg_appliance/cluster/plugins")
    with (plugins / "module_utils/cli.py").open("a") as cli:
        cli.write(f"HOME = '{home}'\n")
    monkeypatch.setenv("ANSIBLE_COLLECTIONS_PATH", str(home))

    def install(source):
        module = ("-m", "pg_appliance.cluster.release", "-a", f"source={source} python={sys.executable}")
        result = call(sys.executable, "-m", "ansible", "adhoc", "localhost", *module, input=b"")
        listed = call(f"{json.loads(result.partition('=>')[2])['path']}/bin/pip", "list", "--format=json")
        return {(canonicalize_name(each["name"]), each["version"]) for each in json.loads(listed)}

    return install


def test_a_checkout_and_a_wheel_install_the_same_locked_packages(home, release):
    packages = release(REPOSITORY)
    assert release(*home.glob("*.whl")) == packages
    pins = {pin[:2] for pin in (*locked("runtime"), *locked("build"))}
    assert {name for name, _ in packages - pins} == {"pg-appliance"}
    for library in home.glob("releases/*/lib/python*/site-packages"):
        assert list(library.glob("appliance/features/integrity/__pycache__/scan.*.pyc"))
        assert list(library.glob("numpy/__pycache__/__init__.*.pyc"))


def test_a_host_without_an_index_installs_its_own_wheels(home, release, monkeypatch):
    (wheel,) = home.glob("*.whl")
    call(sys.executable, "-m", "pip", "wheel", "--wheel-dir", home / "own", wheel)
    monkeypatch.setenv("PIP_NO_INDEX", "1")
    monkeypatch.setenv("PIP_FIND_LINKS", str(home / "own"))
    assert {"pg-appliance", "pysyncobj"} <= dict(release(wheel)).keys()


@pytest.mark.parametrize(("version", "warns"), [("9.0.0.dev0", True), ("9.0.0", False)])
def test_the_installation_of_a_development_version_has_a_warning(home, release, version, warns):
    file = home / "source/appliance/__init__.py"
    file.write_text(file.read_text().replace(__version__, version))
    module = ("-m", "pg_appliance.cluster.release", "-a", f"source={home}/source python={sys.executable}")
    command = [sys.executable, "-m", "ansible", "adhoc", "localhost", *module]
    done = subprocess.run(command, input="", capture_output=True, text=True, check=True)
    assert (f"appliance {version} is a development version" in done.stderr) == warns


def test_a_download_with_another_hash_is_refused(home, release):
    (home / "source/appliance/lock/build.txt").write_text(
        f"{'=='.join(locked('build')[0][:2])} --hash=sha256:{'0' * 64}"
    )
    with pytest.raises(AssertionError, match=r"DO NOT MATCH THE HASHES.*set appliance_source"):
        release(home / "source")
    assert not list(home.glob("releases/*/complete"))


@pytest.mark.parametrize("origin", ["wheel", "git"])
def test_the_demo_runs_after_a_plain_pip_install(home, origin):
    commit = "git init; git add .; git -c user.name=test -c user.email=test@localhost commit -m source"
    call("sh", "-ec", commit, cwd=home / "source")
    call(sys.executable, "-m", "venv", "venv")
    call("venv/bin/pip", "install", f"git+file://{home}/source" if origin == "git" else next(home.glob("*.whl")))
    shutil.rmtree(home / "source")
    demo, place = (home / "venv/bin/appliance", "demo"), ("--dir", home / "demo")
    try:
        call(*demo, "up", "--detach", *place)
        status = call(*demo, "status", *place)
        assert (status.count(" primary "), status.count(" quorum_standby ")) == (1, 2), status
    finally:
        call(*demo, "down", *place)
