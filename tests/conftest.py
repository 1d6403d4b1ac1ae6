"""Nothing is skipped silently: CI and root must run every test; anybody else is told what was left out."""

import os
import signal
import threading

import pytest

from tests.suite.defects import raised

LEFT_OUT = pytest.StashKey[list[str]]()
WHY_CHARACTERS = 1000
NO_HISTORY = ": needs the git history"
"""The one reason that does not fail a run: no installation can give a source archive its history."""


@pytest.fixture(autouse=True)
def _raised_defects():
    with raised():
        yield


def pytest_configure(config):
    config.stash[LEFT_OUT] = []
    # A shell starts a background job with SIGINT ignored, and the programs that tests interrupt would inherit that.
    if signal.getsignal(signal.SIGINT) is signal.SIG_IGN and threading.current_thread() is threading.main_thread():
        signal.signal(signal.SIGINT, signal.default_int_handler)


class Skips:
    """On the controller of a parallel run too: workers send their reports there."""

    def __init__(self, left_out):
        self.left_out = left_out

    def pytest_runtest_logreport(self, report):
        self._note(report)

    def pytest_collectreport(self, report):
        self._note(report)

    def _note(self, report):
        if report.skipped and not hasattr(report, "wasxfail"):
            reason = report.longrepr[2] if isinstance(report.longrepr, tuple) else str(report.longrepr)
            self.left_out.append(f"{report.nodeid}: {reason.removeprefix('Skipped: ')}")


class Failures:
    """Names what failed at once, and why in a line: a log that is cut somewhere still says so."""

    def __init__(self, terminal):
        self.terminal = terminal

    def pytest_runtest_logreport(self, report):
        if report.failed:
            crash = getattr(report.longrepr, "reprcrash", None)
            why = crash.message if crash is not None else str(report.longrepr)
            self.terminal.write_line(f"\nfailed ({report.when}): {report.nodeid}: {why[:WHY_CHARACTERS]}")


class Figures:
    """What a test has measured, as its property `figure`: workers have no output of their own."""

    def __init__(self, terminal):
        self.terminal = terminal

    def pytest_runtest_logreport(self, report):
        if report.when == "call":
            for name, value in report.user_properties:
                if name == "figure":
                    self.terminal.write_line(f"\n{value}")


def pytest_sessionstart(session):
    plugins = session.config.pluginmanager
    plugins.register(Skips(session.config.stash[LEFT_OUT]), "appliance-skips")
    if not hasattr(session.config, "workerinput"):
        terminal = plugins.get_plugin("terminalreporter")
        plugins.register(Failures(terminal), "appliance-failures")
        plugins.register(Figures(terminal), "appliance-figures")


def is_fatal(left_out):
    must_run = os.environ.get("CI") == "true" or os.geteuid() == 0
    return must_run and any(NO_HISTORY not in line for line in left_out)


def pytest_sessionfinish(session, exitstatus):
    controller = not hasattr(session.config, "workerinput")
    if controller and exitstatus == 0 and is_fatal(session.config.stash[LEFT_OUT]):
        session.exitstatus = pytest.ExitCode.TESTS_FAILED


def pytest_terminal_summary(terminalreporter, config):
    left_out = config.stash[LEFT_OUT]
    if left_out:
        verdict = "and must not be: CI and root run everything" if is_fatal(left_out) else "on this machine"
        terminalreporter.section(f"left out: {len(left_out)}, {verdict}")
        for line in left_out:
            terminalreporter.line(line)
