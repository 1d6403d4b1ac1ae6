"""Every job is a new process, and a member is not redundant until it has finished."""

import subprocess
import sys

import pytest


@pytest.mark.parametrize("job", ["initdb", "basebackup", "rewind"])
def test_a_job_does_not_import_the_cluster_state(job):
    code = f"import sys, appliance.postgres.task, appliance.postgres.jobs.{job}; print(*sys.modules)"
    modules = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True).stdout.split()
    assert "appliance.cluster.state" not in modules
    assert job != "initdb" or "psycopg" not in modules


def test_a_page_scan_does_not_import_the_database_driver():
    code = "import sys, appliance.features.integrity.task, appliance.features.integrity.scan; print(*sys.modules)"
    modules = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True).stdout.split()
    assert not {"psycopg", "appliance.cluster.state"} & set(modules)
