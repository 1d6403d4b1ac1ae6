"""Crash recovery without a postmaster. Only a 0.1.0 node process requests it, after a `pip install` upgrade."""

from appliance.postgres.config.private_server import single_user
from appliance.postgres.config.settings import STANDBY_SIGNAL
from appliance.postgres.datadir.directory import remove_stale_lock
from appliance.postgres.jobs.progress import Progress
from appliance.postgres.jobs.specs import Recover
from appliance.postgres.util.files import remove_durably
from appliance.postgres.util.subprocesses import stream
from appliance.postgres.wal.partial_segments import remove_shadows


def recover(spec: Recover, progress: Progress) -> None:
    """Write a shutdown checkpoint on the directory's own timeline. The directory must have been a primary's."""
    data_dir = spec.data_dir.resolve()
    progress.phase("crash recovery")
    remove_stale_lock(data_dir)
    remove_shadows(data_dir / "pg_wal")
    remove_durably(data_dir / STANDBY_SIGNAL)  # Single-user mode cannot run as a standby.
    stream([*single_user(spec.binaries, data_dir, {"exit_on_error": "on"}), "template1"])
