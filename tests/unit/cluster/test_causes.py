"""A cause travels beside its text, and the texts of older releases are still understood."""

import json

import pytest

from appliance.cluster import old_texts
from appliance.cluster.causes import Failure
from appliance.postgres.jobs.progress import cause_file, read_told
from appliance.postgres.jobs.runner import SPEC_FILE, TOLD_FILE
from appliance.postgres.task import run_job
from appliance.postgres.util.errors import PostgresError


def failed_job(directory, error):
    def perform(_spec, _progress):
        raise error

    (directory / SPEC_FILE).write_text("")
    assert run_job(directory, str, perform) == 1
    return directory / TOLD_FILE


@pytest.mark.parametrize("cause", [None, *Failure])
def test_a_job_reports_its_cause_without_a_field_that_an_old_node_process_rejects(tmp_path, cause):
    told = failed_job(tmp_path, PostgresError("reworded", cause=cause))
    assert read_told(told).cause is cause
    assert "cause" not in json.loads(told.read_text())


def test_a_signal_is_a_kill(tmp_path):
    assert read_told(failed_job(tmp_path, PostgresError("postgres", -9))).cause is Failure.KILLED


def test_the_cause_of_a_later_release_is_an_ordinary_failure(tmp_path):
    told = failed_job(tmp_path, PostgresError("it failed"))
    cause_file(told).write_text("later")
    assert (read_told(told).error, read_told(told).cause) == ("it failed", None)


@pytest.mark.parametrize(
    ("error", "cause"),
    [
        ("the source has damaged pages: block 2", Failure.DAMAGED_PAGES),
        ("the base backup needs 90 MiB and /data has 10 MiB free", Failure.NO_SPACE),
        ("pg2: no drill fits on the disk: even for one database at a time", Failure.NO_SPACE),
        ("pg_basebackup exited with code 1", None),
    ],
)
def test_the_error_of_an_older_release_has_a_cause(error, cause):
    assert old_texts.job_failure(error) is cause
