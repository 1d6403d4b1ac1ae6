"""`./dev test release` on a small project, with real pytest processes."""

import itertools
import json
import os
import signal
import subprocess
import sys
import time
from dataclasses import replace

import pytest

from tests.harness.sweeper import REPOSITORY
from tests.suite.release.progress import Case, Progress, Turn
from tests.suite.release.record import FAILED, PASSED, SKIPPED, History, Record, Result
from tests.suite.release.sampling import sample
from tests.suite.release.sources import Sources, measure
from tests.suite.stages import AREA_SOURCES, AREAS, FINAL

DRIVER = """
import sys
from pathlib import Path
from tests.suite import __main__ as suite
from tests.suite.release.__main__ import parse, release
from tests.suite.release.run import Project
from tests.suite.stages import Stage

suite.REPORTS = Path("reports")
stages = [Stage(name, "", (name,), None, options=("-n", workers)) for name, workers in (("one", "0"), ("two", "1"))]
areas = {"first": ("one",), "second": ("two",)}
project = Project(Path.cwd(), stages, areas, {"first": ("appliance/",), "second": ("raft/",)}, lambda: (0, ""))
sys.exit(release(project, parse([*sys.argv[1:], "--record=record.jsonl"], project), Path.cwd() / "work"))
"""
STEP = """
import os, time, pytest
from pathlib import Path

def step(name):
    with open("ran", "a") as ran:
        print(name, file=ran)
    while Path(f"hold-{name}").exists():
        time.sleep(0.02)
    if Path(f"crash-{name}").exists():
        os._exit(1)
    assert not Path(f"fail-{name}").exists(), "it was told to fail"
"""


class Small:
    def __init__(self, root):
        self.root = root
        self.write("pytest.ini", "[pytest]\naddopts = --import-mode=importlib\nmarkers =\n ordered\n sampled\n")
        self.write("appliance/a.py", "")
        self.write("raft/b.py", "")

    def write(self, name, text=""):
        (self.root / name).parent.mkdir(parents=True, exist_ok=True)
        (self.root / name).write_text(text)

    def tests(self, file, names, header=""):
        self.write(f"tests/{file}", STEP + header + "".join(f"\ndef test_{name}(): step({name!r})" for name in names))

    def start(self, *arguments):
        self.write("ran")
        env = {name: value for name, value in os.environ.items() if not name.startswith(("PYTEST", "APPLIANCE_TEST"))}
        env |= {"PYTHONPATH": str(REPOSITORY), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "PYTEST_PLUGINS": "xdist.plugin"}
        command = [sys.executable, "-c", DRIVER, *arguments]
        return subprocess.Popen(command, cwd=self.root, env=env, stdout=subprocess.PIPE, text=True)

    def call(self, *arguments):
        """Return the exit code, and the tests that ran."""
        with self.start(*arguments) as process:
            self.output = process.communicate()[0]
        return process.returncode, self.ran()

    def ran(self):
        return "".join((self.root / "ran").read_text().split())

    def wait_for(self, name, process):
        while name not in self.ran():
            assert process.poll() is None, process.stdout.read()
            time.sleep(0.02)


@pytest.fixture
def small(tmp_path):
    return Small(tmp_path)


def test_a_killed_run_loses_only_the_running_test_and_its_group(small):
    small.tests("one/test_first.py", "ab")
    small.tests("one/test_group.py", "cde", "pytestmark = pytest.mark.ordered")
    small.tests("one/test_last.py", "f")
    small.write("hold-d")
    with small.start() as process:
        small.wait_for("d", process)
        process.send_signal(signal.SIGKILL)
        process.communicate()  # pytest holds the pipe, so it has ended too
    (small.root / "hold-d").unlink()

    assert small.call() == (0, "cdef")
    assert "Failed" not in small.output
    assert small.call() == (0, "")


@pytest.mark.slow
def test_after_a_fix_the_failure_runs_first_then_the_touched_area_and_it_stays_visible(small):
    small.tests("one/test_first.py", "a")
    small.tests("two/test_second.py", "bc")
    small.write("fail-c")
    assert small.call() == (1, "abc")
    (log,) = (small.root / "work").glob("*.txt")
    assert "it was told to fail" in log.read_text()
    assert not (small.root / "record.txt").exists()

    (small.root / "fail-c").unlink()
    small.write("raft/b.py", "fixed = True")
    lines = map(json.loads, (small.root / "record.jsonl").read_text().splitlines())
    b_is_long = (line | {"seconds": 60.0} if line.get("test", "").endswith("test_b") else line for line in lines)
    small.write("record.jsonl", "".join(f"{json.dumps(line)}\n" for line in b_is_long))
    assert small.call("--minutes=0") == (1, "")
    assert "Passed only on older sources" in small.output
    assert small.call() == (0, "cba")
    assert "Failed, and passed later:\n  tests/two/test_second.py::test_c" in small.output
    assert "older sources" not in small.output
    committed = (small.root / "record.txt").read_text()
    assert committed.startswith("Every test has passed")
    assert "Failed, and passed later:\n  tests/two/test_second.py::test_c" in committed
    assert str(small.root) not in committed


@pytest.mark.slow
def test_a_test_that_ends_its_process_has_failed_and_the_others_still_run(small):
    small.tests("one/test_serial.py", "abc")
    small.tests("two/test_parallel.py", "de")
    small.write("crash-b")
    small.write("crash-d")
    assert small.call() == (1, "abcde")
    results = [json.loads(line) for line in (small.root / "record.jsonl").read_text().splitlines()[1:]]
    assert [each["test"][-1] for each in results if each["outcome"] == FAILED] == ["b", "d"]


@pytest.mark.slow
def test_when_the_time_is_up_the_running_group_ends_and_no_other_starts(small):
    small.tests("one/test_group.py", "ab", "pytestmark = pytest.mark.ordered")
    small.tests("one/test_later.py", "c")
    small.call("--minutes=0")  # it lists the tests
    small.write("hold-a")
    with small.start("--minutes=0.25") as process:
        small.wait_for("a", process)
        deadline_s = json.loads((small.root / "work/batch.json").read_text())["deadline_s"]
        time.sleep(max(0, deadline_s - time.monotonic()))
        (small.root / "hold-a").unlink()
        assert "1 tests are left" in process.communicate()[0]
    assert (process.returncode, small.ran()) == (3, "ab")


@pytest.mark.slow
def test_no_result_is_recorded_after_an_edit_and_a_second_call_is_refused(small):
    small.tests("one/test_first.py", "ab")
    small.write("hold-b")
    with small.start() as process:
        small.wait_for("b", process)
        record = Record(small.root / "record.jsonl")
        assert not record.try_lock()
        small.write("appliance/a.py", "edited = True")
        time.sleep(2.1)  # the interval of the check
        (small.root / "hold-b").unlink()
        assert "the sources changed" in process.communicate()[0]
    assert list(record.read().results) == ["lint", "tests/one/test_first.py::test_a"]
    record.close()


@pytest.mark.slow
def test_a_matrix_is_sampled_and_a_skip_is_no_pass(small):
    matrix = "@pytest.mark.sampled(1)\n@pytest.mark.parametrize('name', 'xy')\ndef test_matrix(name): step(name)"
    small.write("tests/one/test_matrix.py", f"{STEP}\n{matrix}\ndef test_skipped(): pytest.skip('no root')")
    assert sorted(small.call(f"--seed={seed}") for seed in (0, 1)) == [(3, "x"), (3, "y")]
    assert "Skipped, which is no pass:\n  tests/one/test_matrix.py::test_skipped" in small.output


def test_a_torn_line_costs_only_its_own_result(tmp_path, capsys):
    sources = Sources("code", "manual", {})
    record = Record(tmp_path / "record.jsonl")
    record.add_sources(sources, "commit")
    with record.path.open("a") as file:
        file.write('{"test":"torn","outc')
    record.add_result(Result("whole", PASSED, 1.0, sources.key))
    assert list(record.read().results) == ["whole"]
    assert "damaged line 2" in capsys.readouterr().err
    record.close()


OLD = Sources("old", "manual", {"raft": "1", "api": "1"})
NOW = Sources("new", "manual", {"raft": "2", "api": "1"})
OTHER_MANUAL = Sources("new", "earlier manual", NOW.areas)


@pytest.mark.parametrize(
    ("area", "results", "turn"),
    [
        ("api", [(NOW, PASSED)], None),
        ("api", [(NOW, FAILED), (NOW, PASSED)], None),
        ("api", [(NOW, PASSED), (OLD, FAILED)], None),
        ("api", [(OTHER_MANUAL, PASSED)], None),
        ("docs", [(OTHER_MANUAL, PASSED)], Turn.SECOND_TIER),
        ("api", [(OLD, FAILED)], Turn.FAILED_BEFORE_A_CHANGE),
        ("raft", [(OLD, PASSED)], Turn.SECOND_TIER),
        ("raft", [], Turn.NO_RESULT),
        ("raft", [(OLD, SKIPPED)], Turn.NO_RESULT),
        ("api", [], Turn.NO_RESULT),
        ("api", [(OLD, PASSED)], Turn.SECOND_TIER),
        ("api", [(NOW, PASSED), (NOW, FAILED)], Turn.FAILED_ON_THESE_SOURCES),
        ("api", [(NOW, SKIPPED)], Turn.FAILED_ON_THESE_SOURCES),
    ],
)
def test_the_results_of_a_test_decide_when_it_runs(area, results, turn):
    case = Case("test", "stage", "test", "file", (area,))
    history = History(sources={each.key: each for each in (OLD, OTHER_MANUAL, NOW)})
    history.results["test"] = [Result("test", outcome, 1.0, sources.key, "file") for sources, outcome in results]
    assert Progress([case], history, NOW).left().get(case) is turn


@pytest.mark.parametrize(
    ("differences", "results", "turn"),
    [
        ({}, [(PASSED, 20.0)], None),
        ({}, [(PASSED, 19.9)], Turn.SECOND_TIER),
        ({}, [(PASSED, 19.9), (PASSED, 60.0)], Turn.SECOND_TIER),
        ({}, [(SKIPPED, 0.0), (PASSED, 60.0)], None),
        ({"needs_lab": True}, [(PASSED, 1.0)], None),
        ({"needs_lab": True, "is_final": True}, [(PASSED, 600.0)], Turn.SECOND_TIER),
        ({"needs_lab": True}, [(FAILED, 600.0), (PASSED, 600.0)], Turn.SECOND_TIER),
        ({"needs_lab": True, "areas": ("api", "raft")}, [(PASSED, 600.0)], Turn.TOUCHED),
        ({"file": "edited"}, [(PASSED, 600.0)], Turn.TOUCHED),
        ({"areas": ("raft",)}, [(PASSED, 600.0)], Turn.TOUCHED),
    ],
)
def test_the_second_tier_repeats_short_failed_touched_and_final_tests(differences, results, turn):
    case = replace(Case("test", "stage", "test", "file", ("api",)), **differences)
    history = History(sources={OLD.key: OLD})
    history.results["test"] = [Result("test", outcome, seconds, OLD.key, "file") for outcome, seconds in results]
    assert Progress([case], history, NOW).left().get(case) is turn


@pytest.mark.slow
def test_the_first_tier_repeats_no_pass_and_does_not_complete_the_release(small):
    small.tests("one/test_first.py", "ab")
    small.write("fail-b")
    assert small.call("--first-tier") == (1, "ab")
    (small.root / "fail-b").unlink()
    small.write("appliance/a.py", "fixed = True")
    assert small.call("--first-tier") == (3, "b")
    assert "2 tests are left, 0 of them in the first tier" in small.output
    assert small.call() == (0, "a")


def test_the_final_tests_exist():
    assert all((REPOSITORY / "tests" / path).is_file() for path in FINAL)


@pytest.mark.parametrize(
    ("file", "changes"),
    [
        ("appliance/lock/runtime.txt", {"code", "newcomer", "packages"}),
        ("appliance/node/routing/sessions.py", {"code", "node", "drivers", "router"}),
        ("docs/monitoring/alerts.yml", {"code"}),
        ("tests/harness/node.py", {"code", "harness"}),
        ("raft/api.py", {"code", "raft"}),
        ("raft/DESIGN.md", {"manual"}),
        ("docs/evidence/release.jsonl", set()),
        ("docs/evidence/release.txt", set()),
        ("raft/__pycache__/api.pyc", set()),
    ],
)
def test_the_key_follows_the_contents(small, file, changes):
    def digests():
        sources = measure(small.root, AREA_SOURCES)
        return {"code": sources.code, "manual": sources.manual, **sources.areas}

    before = digests()
    small.write(file, "new")
    assert {name for name, digest in digests().items() if digest != before[name]} == changes


def test_the_version_of_the_release_changes_the_code_but_no_area(small):
    def sources(collection):
        small.write("ansible/galaxy.yml", collection)
        return measure(small.root, AREA_SOURCES)

    before, release = sources("name: a\nversion: 0.6.0-dev0\n"), sources("name: a\nversion: 0.6.0\n")
    assert release.code != before.code
    assert release.areas == before.areas
    assert sources("name: b\nversion: 0.6.0\n").areas["ansible"] != before.areas["ansible"]


def test_every_source_package_belongs_to_an_area():
    tops = tuple(top for tops in AREA_SOURCES.values() for top in tops)
    packages = (path for parent in ("appliance", "appliance/features") for path in (REPOSITORY / parent).iterdir())
    names = {f"{path.relative_to(REPOSITORY)}/" for path in packages if (path / "__init__.py").exists()}
    assert {name for name in names if not name.startswith(tops)} == {"appliance/features/"}
    assert AREA_SOURCES.keys() <= AREAS.keys()


@pytest.mark.parametrize("size", [1, 6, 7, 30])
def test_consecutive_seeds_go_through_a_whole_matrix(size):
    cases = list(itertools.product("abcd", "st", "xyz"))
    samples = [sample("name", cases, size, seed) for seed in range(4, 4 + -(-len(cases) // size))]
    assert {len(each) for each in samples} == {min(size, len(cases))}
    assert set().union(*samples) == set(cases)


def test_a_sample_meets_most_values():
    cases = list(itertools.product("abcd", "st", "xyz"))
    assert min(len(set().union(*sample("name", cases, 6, seed))) for seed in range(24)) >= 8


@pytest.mark.slow
def test_an_edit_of_a_page_repeats_the_tests_that_read_it(small):
    small.write("README.md", "right")
    small.write(
        "tests/one/test_page.py", STEP + "def test_a(): step('a'); assert Path('README.md').read_text() == 'right'"
    )
    small.tests("one/test_other.py", "b")
    assert small.call() == (0, "ba")
    small.write("README.md", "wrong")
    assert small.call() == (1, "a")


@pytest.mark.slow
def test_another_seed_does_not_hide_a_failure(small):
    marks = "@pytest.mark.sampled(1)\n@pytest.mark.parametrize('case', 'ab')\n"
    small.write("tests/one/test_matrix.py", f"{STEP}\n{marks}def test_case(case): step(case)")
    small.write("fail-a")
    small.write("fail-b")
    code, failed = small.call("--seed=1")
    (small.root / f"fail-{'ab'.replace(failed, '')}").unlink()
    assert (code, small.call("--seed=2")[0]) == (1, 1)


@pytest.mark.slow
def test_a_test_that_gets_pytest_killed_fails_and_the_others_run(small):
    small.write(
        "tests/one/test_killed.py", STEP + "def test_a(): step('a'); os.kill(os.getpid(), 9)\ndef test_b(): step('b')"
    )
    assert small.call() == (1, "ab")


@pytest.mark.slow
def test_a_failure_after_the_last_test_is_recorded(small):
    small.write(
        "tests/one/conftest.py",
        "def pytest_sessionfinish(session):\n    session.exitstatus = int(not session.config.option.collectonly)",
    )
    small.tests("one/test_first.py", "a")
    assert small.call() == (1, "a")
