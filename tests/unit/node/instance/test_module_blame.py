"""A start leaves a module out only if that is the only change from a failed start."""

import subprocess
from itertools import count

import pytest

from appliance.ha.model.observation import FailedStart
from appliance.node.instance import preloaded_module
from appliance.node.instance.module_blame import ModuleBlame
from appliance.node.instance.preloaded_module import PreloadedModule
from appliance.postgres.config import modules
from appliance.postgres.config.last_good import LastGood
from appliance.postgres.config.modules import COMMIT_WAIT, SESSIONS
from appliance.postgres.util.errors import PostgresError

BOTH = {SESSIONS, COMMIT_WAIT}
GOOD, TYPO = {"shared_preload_libraries": "auto_explain"}, {"shared_preload_libraries": "auto_explian"}
UNKNOWN_CAUSE = "could not map anonymous shared memory of {} bytes"
HOST_CAUSES = [
    "FATAL:  could not create any TCP/IP sockets",
    'FATAL:  lock file "postmaster.pid" already exists: is another postmaster (PID {}) running?',
    'FATAL:  could not write lock file "postmaster.pid": No space left on device',
]


def start_until_running(directory, parameters, *, broken=frozenset(), outage=0, cause=UNKNOWN_CAUSE):
    """Return the parameters and the omitted modules of the start that succeeds, with the real fallback."""
    last_good, blame, failed = LastGood(directory / "last_start.json", directory), ModuleBlame(), None
    last_good.before_start(GOOD, 0, "")
    last_good.started()
    for number in range(outage + 30):
        last_good.before_start(parameters, number, failed.error if failed else "")
        used = last_good.parameters or parameters
        omitted = blame.before_start(last_good.start_digest, failed)
        if broken - omitted:
            error = f"startup process (PID {number}) was terminated by signal 11"
        elif used == TYPO:
            error = "could not access file"
        elif number < outage:
            error = cause.format(number)
        else:
            return used, omitted
        failed = FailedStart(0.0, number + 1, error)
    raise AssertionError("PostgreSQL stays down")


@pytest.mark.parametrize("parameters", [GOOD, TYPO, {"work_mem": "1MB"}])
@pytest.mark.parametrize("broken", [set(), {SESSIONS}, {COMMIT_WAIT}, BOTH])
def test_exactly_the_broken_modules_and_settings_are_left_out(tmp_path, parameters, broken):
    used, omitted = start_until_running(tmp_path, parameters, broken=broken)
    assert omitted == broken
    assert used == (GOOD if parameters == TYPO else parameters)


@pytest.mark.parametrize("outage", [1, *range(5, 60)])
def test_a_cause_elsewhere_costs_no_module_once_they_are_cleared(tmp_path, outage):
    assert start_until_running(tmp_path, GOOD, outage=outage) == (GOOD, set())


@pytest.mark.parametrize("outage", range(1, 6))
@pytest.mark.parametrize("cause", HOST_CAUSES)
def test_a_busy_port_or_a_full_disk_never_costs_a_module(tmp_path, outage, cause):
    assert start_until_running(tmp_path, GOOD, outage=outage, cause=cause) == (GOOD, set())


@pytest.mark.parametrize("outage", range(20))
def test_a_broken_module_is_left_out_also_after_another_cause_has_ended(tmp_path, outage):
    assert SESSIONS in start_until_running(tmp_path, GOOD, broken={SESSIONS}, outage=outage)[1]


@pytest.mark.parametrize(("disk_is_full", "omitted"), [(True, set()), (False, {SESSIONS})])
def test_starts_that_log_nothing_count_against_a_module_unless_the_disk_is_full(disk_is_full, omitted):
    blame = ModuleBlame()
    blame.before_start("same", None, disk_is_full=disk_is_full)
    blame.before_start("same", FailedStart(0.0, 1, ""), disk_is_full=disk_is_full)
    assert blame.before_start("same", FailedStart(0.0, 2, "")) == omitted


def test_a_broken_module_is_left_out_after_starts_that_failed_because_of_the_host():
    blame, errors = ModuleBlame(), [*HOST_CAUSES, "terminated by signal 11", "terminated by signal 11"]
    failures = [None, *(FailedStart(0.0, number, error) for number, error in enumerate(errors, 1))]
    assert [blame.before_start("same", failed) for failed in failures] == [set()] * 5 + [{SESSIONS}]


@pytest.mark.parametrize("failures", range(1, 12))
def test_the_first_start_with_corrected_settings_has_its_modules(failures):
    blame = ModuleBlame()
    for number in range(failures):
        blame.before_start("typo", FailedStart(0.0, number, "wrong") if number else None)
    assert not blame.before_start("corrected", FailedStart(0.0, failures, "wrong"))


def timed_out(*_):
    raise PostgresError("postgres", None, ["timed out"]) from subprocess.TimeoutExpired("postgres", 2)


def crashed(*_):
    raise PostgresError("postgres", -11)


def no_space(*_):
    raise OSError(28, "No space left on device")


@pytest.mark.parametrize(("check", "fails"), [(timed_out, False), (no_space, False), (crashed, True)])
def test_only_a_load_check_that_has_run_counts_against_a_module(monkeypatch, check, fails):
    monkeypatch.setattr(modules, "check_loads", check)
    assert preloaded_module._fails_to_load(None, None) == fails


@pytest.mark.parametrize(("trial_s", "failures", "passes"), [(70, 2, True), (70, 3, False), (1, 1, False)])
def test_a_trial_that_ran_out_of_time_is_repeated(monkeypatch, tmp_path, trial_s, failures, passes):
    trials = count(1)
    monkeypatch.setattr(preloaded_module, "boottime_s", count(step=trial_s).__next__)
    monkeypatch.setattr(modules, "check_works", lambda *_: next(trials) > failures or timed_out())
    monkeypatch.setattr(modules, "check_loads", lambda *_: None)
    module = PreloadedModule(SESSIONS, tmp_path)
    module._try(None, tmp_path, "key")
    assert (module._problems["key"] == "") == passes
