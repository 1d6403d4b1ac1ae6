"""The record and the server of this host's open copy.

The copy is never synced, so it counts only while the server that its job started is running.
"""

import json
import os
import signal
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

from appliance.background import poll_until
from appliance.cluster.backup.values import RestorePlan
from appliance.cluster.json_values import from_json, to_json
from appliance.features.backup.jobs.install import remove_copy
from appliance.features.backup.jobs.specs import Site
from appliance.features.backup.windows import history_of
from appliance.frozen import frozen
from appliance.postgres.datadir.swap import new_copy
from appliance.postgres.jobs.runner import Job, job_mark
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.files import read_text, write_atomically
from appliance.postgres.util.subprocesses import environment

_RECORD_FILE = "opened.json"


@frozen
class Opened:
    plan: RestorePlan
    database: str
    reached: str
    timeline: int = 0
    """0 while it is a hot standby"""
    next_xid: str = ""
    """after the promotion"""
    settings: str | None = None
    """postgresql.auto.conf, which even a standby lets ALTER SYSTEM change"""

    def reaches(self, plan: RestorePlan, database: str) -> bool:
        """Return whether the copy is at this located target, or can replay forward to it."""
        own, lsn = self.plan, stop_lsn(self.plan)
        written = next((fork.timeline for fork in own.history if lsn <= fork.lsn), own.timeline)
        return (
            plan.stanza == own.stanza
            and plan.target.backup in {own.target.backup, own.backup.label}  # a named backup may be a damaged one
            and self.database in {"", database}
            and history_of(plan).contains(written, lsn)
            and (lsn == stop_lsn(plan) or (lsn < stop_lsn(plan) and not self.timeline))
        )


def stop_lsn(plan: RestorePlan) -> int:
    return plan.target.lsn or plan.end_lsn


def read_opened(site: Site) -> Opened | None:
    text = read_text(site.open_work_dir / _RECORD_FILE)
    with suppress(ValueError):  # with a damaged record, the copy's position is unknown, so it is of no use
        return from_json(Opened, json.loads(text)) if text and _postmaster(site) else None
    return None


def write_opened(site: Site, opened: Opened) -> None:
    write_atomically(site.open_work_dir / _RECORD_FILE, json.dumps(to_json(opened)))


def _postmaster(site: Site) -> int | None:
    copy = new_copy(site.open_dir)
    with suppress(OSError, ValueError):
        pid = int((read_text(copy / "postmaster.pid") or "").partition("\n")[0])
        return pid if Path(f"/proc/{pid}/cwd").samefile(copy) else None
    return None


def stop(site: Site, mode: signal.Signals = signal.SIGINT, limit_s: float = 600.0) -> None:
    (site.open_work_dir / _RECORD_FILE).unlink(missing_ok=True)
    if (pid := _postmaster(site)) is None:
        return
    with suppress(ProcessLookupError):
        os.kill(pid, mode)
    if not poll_until(lambda: not _postmaster(site), limit_s, 0.02):
        raise PostgresError(f"the server of the open copy has not stopped within {limit_s:g} s")


def remove(site: Site) -> None:
    with suppress(PostgresError):
        stop(site, signal.SIGQUIT, 10.0)
    Job.kill_leftovers(site.open_work_dir)
    remove_copy(site.open_dir)


def start_removal(site: Site) -> subprocess.Popen[bytes]:
    """Run `remove` in a child, which any later `remove` kills. Unlike a job, it also starts on a full disk."""
    return subprocess.Popen(
        [sys.executable, "-P", "-m", __name__, json.dumps(to_json(site))],
        stdin=subprocess.DEVNULL,
        stderr=subprocess.PIPE,
        env=environment({**job_mark(site.open_work_dir), "PYTHONPATH": str(Path(__file__).parents[4])}),
    )


if __name__ == "__main__":
    remove(from_json(Site, json.loads(sys.argv[1])))
