"""`appliance top` and `status --watch` in tmux, at 80 by 24."""

import os
import shlex
import shutil
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest

from tests.harness.sweeper import REPOSITORY


class Terminal:
    def __init__(self, cluster, socket):
        self._cluster, self._socket = cluster, socket

    def tmux(self, *words):
        command = ["tmux", "-u", "-f", os.devnull, "-S", self._socket, *words]
        return subprocess.check_output(command, text=True, timeout=10, cwd=REPOSITORY)

    def run(self, node, *words):
        line = shlex.join([sys.executable, "-m", "appliance.cli.main", "--config", str(node.config_file), *words])
        self.tmux("new-session", "-d", "-x", "80", "-y", "24", "sh", "-c", f'{line}; echo "ended with $?"; sleep 60')

    def press(self, key):
        self.tmux("send-keys", key)

    def shows(self, *wanted):
        def screen():
            shown = self.tmux("capture-pane", "-p")
            assert all(words in shown for words in wanted), f"\n{shown}"
            return shown

        return self._cluster.wait_until(screen, 20, f"the screen has {wanted}")


@pytest.fixture
def terminal(cluster):
    if shutil.which("tmux") is None:
        pytest.skip("tmux is not installed")
    terminal = Terminal(cluster, cluster.directory / "tmux")
    yield terminal
    terminal.tmux("kill-server")


@pytest.mark.gate
def test_top_explains_switches_over_outlives_its_node_and_quits(cluster, terminal):
    old, (target, other) = cluster.primary(), cluster.standbys()
    terminal.run(other, "top")
    healthy = "✓ healthy · can lose 1 node · commits are synchronous"
    terminal.shows(healthy, f"★ {old.name}", f"╚═> {target.name}", "3 of 3 votes", "Commits", "EVENTS", "q quit")
    for key, words in (("e", f"Primary     {old.name}"), ("c", "postgresql://"), ("s", "the best candidate?")):
        terminal.press(key)
        terminal.shows(words)
        terminal.press("q")
        terminal.shows(healthy)
    assert cluster.primary() is old

    terminal.press("s")
    terminal.shows("the best candidate?")
    terminal.press("t")
    terminal.shows(f"to {target.name}?", "is streaming from the primary", "y switch over")
    other.tell(signal.SIGSTOP)
    terminal.press("y")
    terminal.press("q")
    time.sleep(0.3)
    terminal.shows("loading…")
    other.tell(signal.SIGCONT)
    terminal.shows(f"★ {target.name}", f"△ switchover {old.name} → {target.name}")
    assert cluster.wait_whole() is target
    screen = terminal.shows(healthy)
    if kept := os.environ.get("APPLIANCE_TEST_PICTURES"):
        Path(kept, "top.txt").write_text(screen)

    other.end(signal.SIGKILL)
    terminal.shows("! degraded · can lose 0 nodes", f"└╌✗ {other.name}")
    terminal.press("s")
    terminal.shows("not allowed")
    terminal.press("q")
    other.start()
    terminal.shows(healthy)
    terminal.press("q")
    terminal.shows("ended with 0")
    cluster.wait_whole()


def test_watch_never_blanks_the_screen_nor_scrolls(cluster, terminal):
    written = cluster.directory / "written"
    terminal.run(cluster["n1"], "status", "--watch", "--interval", "100ms")
    terminal.tmux("pipe-pane", f"cat >{written}")
    terminal.shows("HEALTHY", "can lose 1 node")
    terminal.tmux("resize-window", "-y", "8")
    cluster.wait_until(lambda: written.read_bytes().count("…".encode()) >= 5, 10, "it is drawn again and again")
    assert "HEALTHY" in terminal.shows("…").splitlines()[0]
    assert not any(blank in written.read_bytes() for blank in (b"\x1b[2J", b"\x1b[H\x1b[J"))


def test_top_without_a_terminal_says_what_would_do(cluster):
    done = cluster["n1"].command("top")
    assert (done.returncode, done.stdout, "ssh -t" in done.stderr) == (2, "", True)
