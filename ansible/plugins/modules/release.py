DOCUMENTATION = """
module: release
short_description: Install a pg-appliance release next to the running one
description: Returns its C(path), a virtual environment. Removes older releases except the last two and those in use.
author: The pg-appliance authors
options:
  source:
    description: A checkout, wheel, sdist, wheelhouse or bundle on the controller, or C(pg-appliance==VERSION).
    type: str
    required: true
  python:
    description: A Python interpreter, version 3.11 or newer.
    type: path
    required: true
  name:
    description: Name of the release directory. The action plugin sets it.
    type: str
"""

import os
import re
import shutil
from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryDirectory

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.pg_appliance.cluster.plugins.module_utils import cli

RELEASES = Path(cli.HOME, "releases")
KEPT = 3
NO_INDEX = "If this host cannot download the locked files, set appliance_source to the bundle or to a wheelhouse."
UNUSED = "/site-packages/(pip|setuptools|hatchling|numpy/.*tests)/"
UNRESOLVED = ["--no-deps", "--no-build-isolation"]


def for_pip(module, source, unpacked, path):
    """Yield the arguments of each `pip install`. A wheel's lock is known only after the wheel is installed."""
    if not source.endswith((".tar", ".tar.gz")):
        if has_own_wheels(module, path):
            yield [source]
            return
        yield ["--no-deps", source]
        yield from from_lock(next(path.glob("lib/python*/site-packages")))
        return
    unpacked.mkdir()
    module.run_command(["tar", "-xf", source, "-C", str(unpacked), "--strip-components=1"], check_rc=True)
    if (unpacked / "pyproject.toml").exists():
        dependencies = [] if has_own_wheels(module, path) else from_lock(unpacked)
        yield from dependencies
        yield [*(UNRESOLVED if dependencies else []), str(unpacked)]
        return
    locked = unpacked / "requirements.txt"
    wanted = ["--require-hashes", "-r", str(locked)] if locked.exists() else ["pg-appliance"]
    yield ["--no-index", "--find-links", str(unpacked), *wanted]


def has_own_wheels(module, path):
    """Return whether pip is set to use no index. Wheels that the operator has built cannot match the lock's hashes."""
    settings = module.run_command([str(path / "bin/pip"), "config", "list"])[1]
    if found := re.search(r"(?i)\.no-index='(1|true|yes|on)'", settings):
        module.warn("pip has no-index, so the lock is not used; set appliance_source to the bundle to use it")
    return bool(found)


def from_lock(directory):
    """Return pip's arguments for the build tools and the libraries."""
    lock = directory / "appliance/lock"
    return [[*UNRESOLVED, "--require-hashes", "-r", str(lock / name)] for name in ("build.txt", "runtime.txt")]


def install(module, path):
    """Install at the lowest CPU priority, because PostgreSQL may be running on this host."""
    os.nice(19)
    os.umask(0o022)
    module.run_command([module.params["python"], "-m", "venv", "--clear", str(path)], check_rc=True)
    pip = [str(path / "bin/pip"), "install", "--quiet", "--disable-pip-version-check", "--use-pep517", "--no-compile"]
    with TemporaryDirectory() as place:
        for arguments in for_pip(module, module.params["source"], Path(place, "source"), path):
            code, _, error = module.run_command([*pip, *arguments])
            if code:
                module.fail_json(msg=error + NO_INDEX * ("--no-index" not in arguments), rc=code)
    code, conflicts, _ = module.run_command([pip[0], "check"])
    if code:
        module.fail_json(msg=f"the release's lock does not meet its requirements; run `./dev lock`: {conflicts}")
    # The node cannot write bytecode here. As with pip, a file that does not compile is no error.
    module.run_command([str(path / "bin/python"), "-m", "compileall", "-qq", "-x", UNUSED, str(path / "lib")])
    version = module.run_command([str(path / "bin/appliance"), "version"], check_rc=True)[1].strip()
    if ".dev" in version:
        module.warn(f"{version} is a development version; for production, set appliance_source to a release")
    module.run_command(["sync", "--file-system", str(path)], check_rc=True)
    (path / "complete").touch()


def running() -> set:
    """Return the releases that processes were started from. Another cluster's node may still run an old one."""
    found = set()
    for file in Path("/proc").glob("[0-9]*/cmdline"):
        with suppress(OSError, ValueError, IndexError):
            program = Path(os.fsdecode(file.read_bytes().partition(b"\0")[0]))
            found.add((RELEASES / program.relative_to(RELEASES).parts[0]).resolve())
    return found


def prune():
    """Remove old releases. Leftovers of a failed installation do not count towards those kept."""
    complete = sorted(RELEASES.glob("*/complete"), key=os.path.getmtime)
    kept = {mark.parent.resolve() for mark in complete[-KEPT:]} | {Path(cli.HOME, "current").resolve()} | running()
    for old in RELEASES.iterdir():
        if old.resolve() not in kept:
            shutil.rmtree(old)


def main():
    options = {"source": {"required": True}, "python": {"type": "path", "required": True}, "name": {}}
    module = AnsibleModule(options, supports_check_mode=True)
    path = RELEASES / module.params["name"]
    absent = not (path / "complete").exists()
    if absent and module.params["source"] and not module.check_mode:
        install(module, path)
        prune()
    module.exit_json(changed=absent, path=str(path))


if __name__ == "__main__":
    main()
