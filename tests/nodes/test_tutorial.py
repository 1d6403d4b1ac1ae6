"""Run the commands of the demo's tutorials in docs/tutorial against a real demo, and check what they promise."""

import json
import os
import re
import shlex
import signal
import subprocess
import sys
import time
from contextlib import ExitStack
from pathlib import Path

import psycopg
import pytest

from appliance.cli.client.demo_layout import DemoNode, Layout
from appliance.cli.demo.backups import obstacle
from appliance.cli.demo.place import prepare
from tests.harness.places import free_ports, fresh_directory, give
from tests.harness.sweeper import Sweeper

ROOT = Path(__file__).parents[2]
TUTORIAL = ROOT / "docs" / "tutorial" / "local-demo.md"
RESTORE_TUTORIAL = TUTORIAL.with_name("restore.md")
CHANGES_PRIMARY = {"demo kill-primary", "demo kill-primary --host", "switchover --yes"}


def shell_blocks(page):
    return re.findall(r"^```sh\n(.*?)^```$", page.read_text(), re.MULTILINE | re.DOTALL)


def tutorial_commands():
    """Return the arguments of each `appliance` line for the first demo. test_demo_sites.py covers the second."""
    lines = [shlex.split(line, comments=True) for block in shell_blocks(TUTORIAL) for line in block.splitlines()]
    commands = [words[1:] for words in lines if words[:1] == ["appliance"]]
    return commands[: commands.index(["demo", "down"]) + 1]


class Demo:
    """Runs commands against one demo directory, never against the user's own demo or cluster."""

    def __init__(self, directory):
        self.directory = directory
        inherited = {name: value for name, value in os.environ.items() if not name.startswith("APPLIANCE_")}
        environment = inherited | {"PYTHONPATH": str(ROOT), "APPLIANCE_CONFIG": str(directory)}
        pipes = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
        self._options = {"cwd": "/", "env": environment, "text": True, **pipes}

    def _command(self, arguments):
        where = ["--dir", str(self.directory)] if arguments[0] == "demo" else []
        return [sys.executable, "-P", "-m", "appliance.cli.main", *arguments, *where]

    def run(self, *arguments):
        return subprocess.run(self._command(arguments), **self._options, timeout=150, check=False)

    def shell(self, script):
        """Run a script in which `appliance` is this checkout. It stops at the first command that fails."""
        program = f'appliance() {{ {shlex.quote(sys.executable)} -P -m appliance.cli.main "$@"; }}'
        return subprocess.run(["sh", "-exc", f"{program}\n{script}"], **self._options, timeout=360, check=False)

    def start(self, *arguments):
        # A test run in the background ignores SIGINT, and its children would inherit that.
        return subprocess.Popen(["env", "--default-signal=INT", *self._command(arguments)], **self._options)

    def healthy_primary(self):
        """Return the primary's name if the cluster is healthy and both standbys are synchronous."""
        status = self.run("status", "--exit-code", "-o", "json")
        if status.returncode != 0:
            return None
        view = json.loads(status.stdout)
        return view["primary"] if view["can_lose"] == 1 else None

    def has_rows(self):
        dsn = json.loads(self.run("demo", "status", "-o", "json").stdout)["dsn"]
        try:
            with psycopg.connect(dsn) as connection:
                return connection.execute("select exists (select from demo_load)").fetchone()[0]
        except psycopg.errors.UndefinedTable:
            return False


@pytest.fixture
def demo():
    """Lay out a demo on this worker's ports. `demo up` would take the well-known ones, as test_demo.py does."""
    base = fresh_directory()
    sweeper = Sweeper(base)
    directory = base / "demo"
    prepare(directory)
    nodes = tuple(DemoNode(name, directory / name, *free_ports(3)) for name in ("n1", "n2", "n3"))
    Layout(directory, nodes).store(ttl="", backups=not obstacle())
    for path in directory.rglob("*"):
        give(path)
    demo = Demo(directory)
    yield demo
    demo.run("demo", "down")
    sweeper.sweep()


def wait_for(probe, what):
    deadline_s = time.monotonic() + 90
    while not (found := probe()):
        assert time.monotonic() < deadline_s, f"timed out waiting for {what}"
        time.sleep(0.5)
    return found


def wait_for_new_primary(demo, old):
    return wait_for(
        lambda: (name := demo.healthy_primary()) != old and name, f"a healthy cluster without {old} as primary"
    )


@pytest.mark.timeout(420)
def test_tutorial_commands_change_the_primary_without_losing_commits(demo):
    up, *steps, down = tutorial_commands()
    assert (up[:2], down) == (["demo", "up"], ["demo", "down"])
    started = demo.run(*up)
    assert started.returncode == 0, started.stderr
    primaries = [wait_for(demo.healthy_primary, "a healthy cluster")]
    assert primaries == ["n1"]

    with ExitStack() as stack:
        client = None
        for arguments in steps:
            if arguments[:2] == ["demo", "load"]:
                # The tutorial runs it in a second terminal, until Ctrl-C.
                client = stack.enter_context(demo.start(*arguments, "-o", "json"))
                stack.callback(client.kill)
                wait_for(demo.has_rows, "the client's first commit")
                continue
            result = demo.run(*arguments)
            # During a failover, `status` may briefly have no quorum; it then exits with code 3.
            assert result.returncode in ({0, 3} if arguments == ["status"] else {0}), (arguments, result.stderr)
            if " ".join(arguments) in CHANGES_PRIMARY:
                primaries.append(wait_for_new_primary(demo, primaries[-1]))
        assert client is not None
        assert client.poll() is None, client.communicate()
        client.send_signal(signal.SIGINT)
        output, errors = client.communicate(timeout=120)

    assert len(primaries) == 1 + len(CHANGES_PRIMARY)
    assert client.returncode == 0, errors
    ledger = json.loads(output)
    assert ledger["acknowledged"] > 0
    assert ledger["lost"] == 0

    stopped = demo.run(*down)
    assert stopped.returncode == 0, stopped.stderr
    assert not demo.directory.exists()


@pytest.mark.timeout(480)
def test_restore_tutorial_brings_a_dropped_table_back(demo, tmp_path):
    if reason := obstacle():
        pytest.skip(reason)
    start, load, lose, find, recover, count, clean_up = shell_blocks(RESTORE_TUTORIAL)
    assert len((find + recover).splitlines()) == 3
    target = r"--to-lsn \S+ --timeline \d+"

    def run(script):
        done = demo.shell(f"cd {shlex.quote(str(tmp_path))}\n{script}")
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    run(start)
    with ExitStack() as stack:
        client = stack.enter_context(demo.start(*shlex.split(load)[1:], "-o", "json"))
        stack.callback(client.kill)
        wait_for(demo.has_rows, "the client's first commit")
        listed = run(lose + find)
        found = re.search(rf" drop +app +public\.orders .*({target})", listed)
        assert found, listed
        run(re.sub(target, found[1], recover))
        assert " 1000\n(1 row)" in run(count)
        assert client.poll() is None, client.communicate()
        client.send_signal(signal.SIGINT)
        output, errors = client.communicate(timeout=120)

    assert client.returncode == 0, errors
    assert json.loads(output)["lost"] == 0
    run(clean_up)
    assert not demo.directory.exists()
