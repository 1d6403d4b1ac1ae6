"""A job outlives the process that started it, and the next one adopts it."""

import json
import signal
import subprocess
import sys

import pytest

from appliance.postgres.jobs.progress import Progress
from appliance.postgres.jobs.runner import LOG_FILE, TOLD_FILE, Job, job_mark


@pytest.fixture
def process(tmp_path):
    (tmp_path / LOG_FILE).touch()
    argv = [sys.executable, "-S", "-c", "print(flush=True); input()"]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen(argv, env=job_mark(tmp_path), start_new_session=True, **pipes) as process:
        process.stdout.readline()
        Job("clone", tmp_path, process).make_adoptable("n2", 7, False)
        yield process
        process.kill()


def test_a_running_job_is_adopted_any_number_of_times(tmp_path, process):
    Progress(tmp_path / TOLD_FILE).phase("copying", 1, 2)
    for job in (Job.adopt(tmp_path), Job.adopt(tmp_path)):
        assert (job.kind, job.pid, job.label) == ("clone", process.pid, ("n2", 7, False))
        assert (job.poll().running, job.poll().phase, job.owns(process.pid)) == (True, "copying", True)
    job.kill()
    assert job.poll().error == "terminated with no result in phase 'copying'"
    assert process.wait(10) == -signal.SIGKILL
    assert Job.adopt(tmp_path) is None


def test_a_result_is_found_until_it_is_processed(tmp_path, process):
    Progress(tmp_path / TOLD_FILE).failed("no WAL", needs_clone=True)
    process.communicate(b"\n")
    assert Job.adopt(tmp_path).poll().needs_clone
    Job.adopt(tmp_path).forget()
    assert Job.adopt(tmp_path) is None


@pytest.mark.parametrize("change", [{"boot": "earlier"}, {"start_ticks": 1}, {"pid": 0}, {"label": None}, None])
def test_a_job_without_a_matching_record_is_killed(tmp_path, process, change):
    record = tmp_path / "process.json"
    record.write_text(json.dumps(json.loads(record.read_text()) | change) if change else "")
    assert Job.adopt(tmp_path) is None
    assert process.wait(10) == -signal.SIGKILL


def test_a_new_job_ends_the_adoptable_one(tmp_path, process):
    Job.launch("rewind", "this", "", tmp_path).kill()
    assert process.wait(10) == -signal.SIGKILL
