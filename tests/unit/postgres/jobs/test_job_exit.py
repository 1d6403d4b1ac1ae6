"""The end of a job wakes the control loop without a pidfd."""

import os
import select
import subprocess
from pathlib import Path

from appliance.postgres.jobs.runner import Job
from appliance.postgres.jobs.specs import Discard


def test_the_descriptor_is_readable_when_the_job_has_ended(tmp_path, monkeypatch):
    monkeypatch.delattr(os, "pidfd_open", raising=False)
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as process:
        (tmp_path / "output.log").touch()
        job = Job(Discard(Path("unused")), tmp_path, process)
        assert not select.select([job.fileno()], [], [], 0.1)[0]
        assert job.poll().running
        process.kill()
        assert select.select([job.fileno()], [], [], 10)[0]
        assert "terminated with signal 9" in job.poll().error
        assert job.fileno() is None
