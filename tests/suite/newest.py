"""Run a selection of the tests on the newest programs and libraries (`./dev test newest`).

This module installs the newest Python in .venv/newest, and then runs itself there.
"""

import os
import re
import shutil
import sys
import tomllib
from dataclasses import replace
from functools import partial
from importlib.metadata import distributions
from itertools import takewhile
from pathlib import Path

from tests.suite import servers
from tests.suite.__main__ import REPORTS, run, test
from tests.suite.debian import call, newest_program
from tests.suite.stages import STAGES, Stage

PROGRAMS = {"postgres": "-V", "pgbackrest": "version", "pgbouncer": "-V", "haproxy": "-v"}


def _stage(name: str, about: str, *paths: str) -> Stage:
    return Stage(name, about, paths, "not long", options=("-n", "0"))


SELECTION = (
    *(
        replace(each, about=f"the gate's {each.about}")
        for each in STAGES
        if each.name in {"servers", "nodes", "network"}
    ),
    _stage(
        "pooler",
        "PgBouncer and HAProxy",
        *("postgres/instance/test_pooler.py", "nodes/test_pooled_clients.py", "nodes/test_haproxy.py"),
        *("nodes/test_routing_repair.py", "nodes/test_enable_tls_pgbouncer.py", "nodes/test_pgbouncer_doctor.py"),
    ),
    _stage(
        "promotion",
        "a failover to a standby with a hung process",
        "nodes/test_host_loss.py::test_a_hung_process_of_the_successor_does_not_keep_the_cluster_without_a_primary",
    ),
    _stage("router", "`appliance router`", "nodes/router/test_router.py"),
    _stage(
        "backup",
        "a backup, and a restore into a new cluster; `nodes` restores in place",
        "nodes/backup/test_restore.py::test_a_new_cluster_from_the_repository_alone_leaves_the_source_stanza_unchanged",
    ),
    _stage(
        "upgrade",
        "a major upgrade to the newest PostgreSQL, and its logical slots",
        "nodes/upgrade/test_versions.py::test_upgrade_under_load_then_failover_rewind_and_finish[newest]",
        "nodes/slots/test_role_changes.py::test_version_19_keeps_slots_with_wal_level_replica",
    ),
    _stage("secrets", "Ansible's output, also of the locked ansible-core", "lab/test_secrets.py"),
    _stage(
        "site",
        "site.yml on hosts with Debian stable",
        "lab/test_site.py::test_one_run_makes_a_healthy_cluster_and_a_second_one_changes_nothing",
        "lab/test_site.py::test_no_secret_was_printed_logged_or_left_open",
        "lab/test_site.py::test_every_way_leads_to_the_right_member_and_none_to_raft",
        "lab/test_site.py::test_no_secret_variable_is_printed_or_logged",
    ),
)


def usage() -> str:
    return "\n".join(
        (
            "usage: ./dev test newest [STAGE ...] [PYTEST OPTIONS]",
            "Without a stage, everything is installed again and all stages run. It needs Debian, root and micromamba.",
            *(f"  {stage.name:<10}{stage.about}" for stage in SELECTION),
        )
    )


def install(prefix: Path) -> None:
    """Ignore the lock, and the upper bounds of the product's libraries and of ansible-core."""
    project = tomllib.loads(Path("pyproject.toml").read_text())
    libraries = [re.sub(r",<.*", "", each) for each in project["project"]["dependencies"]]
    tools = [each for each in project["dependency-groups"]["dev"] if not each.startswith(("ansible", "mypy", "ruff"))]
    servers.install(prefix, "python", "pip")
    pip = (prefix / "bin/python", "-m", "pip", "install")
    call(*pip, "--upgrade", *libraries, *tools, "ansible-core")
    (prefix / "installed").touch()


def enter(arguments: list[str], *, renew: bool) -> None:
    prefix = Path(sys.prefix, "newest").resolve()
    if renew or not (prefix / "installed").exists():
        print("dev: installing the newest Python and libraries", flush=True)
        install(prefix)
    python = prefix / "bin/python"
    call(python, "-m", "pip", "install", "--no-deps", "--force-reinstall", ".")
    call(python, "-m", "compileall", "-q", "appliance", "raft", "tests/harness")
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
    os.environ["APPLIANCE_TEST_ANSIBLE"] = str(Path(sys.executable).parent)
    os.execv(python, [python, "-m", "tests.suite.newest", *arguments])


def use_newest_programs() -> None:
    server = str(newest_program("postgres").resolve().parent)
    os.environ["PATH"] = ":".join(
        (server, *(str(newest_program(each).parent) for each in PROGRAMS), os.environ["PATH"])
    )
    os.environ["PG_BIN"] = os.environ[servers.VARIABLE] = server
    os.environ.setdefault("APPLIANCE_TEST_SUITE", "stable")


def print_versions() -> None:
    commands = (*PROGRAMS.items(), (sys.executable, "-V"), (Path(sys.prefix, "bin/ansible"), "--version"))
    programs = [call(*command, input=b"").splitlines()[0] for command in commands]
    libraries = sorted(f"{each.name}=={each.version}" for each in distributions())
    REPORTS.mkdir(exist_ok=True)
    (REPORTS / "versions.txt").write_text("\n".join((*programs, *libraries, "")))
    print(*programs, f"libraries: {REPORTS / 'versions.txt'}", sep="\n", flush=True)


def main(arguments: list[str]) -> int:
    stages, names = {stage.name: stage for stage in SELECTION}, list(takewhile(lambda a: a[:1] != "-", arguments))
    if {"-h", "--help"} & set(arguments):
        print(usage())
        return 0
    if set(names) - set(stages) or shutil.which("micromamba") is None:
        print(usage(), file=sys.stderr)
        return 2
    if Path(sys.prefix).name != "newest":
        enter(arguments, renew=not names)
    use_newest_programs()
    print_versions()
    options = arguments[len(names) :]
    steps = {name: partial(test, stages[name], options, gate=True) for name in names or stages}
    return run(steps, filtered=bool(options))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
