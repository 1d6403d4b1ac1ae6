"""Make a stopped standby consistent before its rewind, without writing WAL (R15).

Replay after a rewind starts at the last common checkpoint, so every earlier change must be on disk. A standby that
was killed, or stopped early in the recovery that followed, lacks some. Single-user mode cannot replay them: it writes
a checkpoint record that the source never had, which pg_rewind may take for common history.
"""

import tempfile
from pathlib import Path

from appliance.postgres.config.private_server import PrivateServer, abort, shut_down, wait_until
from appliance.postgres.config.settings import needed, write_standby_signal
from appliance.postgres.datadir.control import ControlData
from appliance.postgres.datadir.logical_slots import logical_slots
from appliance.postgres.log.errors import last_words
from appliance.postgres.util.binaries import Binaries
from appliance.postgres.util.errors import PostgresError, RewindError

RECOVERY = {"wal_keep_size": "1000000GB", "recovery_init_sync_method": "syncfs"}
"""pg_rewind reads back to the last checkpoint before the fork, so recovery must remove no WAL."""
_NO_UPSTREAM = "/dev/null/end-of-wal"
"""A standby tries to connect only after it has replayed all of its own WAL, and then logs this name."""
_CONSISTENT = "consistent recovery state reached"
_SETTINGS = {
    **RECOVERY,
    "primary_conninfo": f"host={_NO_UPSTREAM}",
    "recovery_target_timeline": "current",
    "wal_retrieve_retry_interval": "5s",
}


def finish_recovery(binaries: Binaries, data_dir: Path, control: ControlData) -> None:
    """Run a standby that accepts no sessions and receives no WAL, and shut it down. A kill at any point is harmless."""
    write_standby_signal(data_dir)
    settings = {name: str(least) for name, least in needed(control).items()} | _SETTINGS
    # PostgreSQL 16 and newer refuse a logical slot without hot standby, which needs the primary's worker limit.
    settings |= {"hot_standby": "on"} if logical_slots(data_dir) else {"max_worker_processes": "0"}
    inherits = ["recovery_min_apply_delay"] if control.cleanly_shut_down else []
    with tempfile.TemporaryDirectory() as private:
        log = Path(private, "log")
        process = PrivateServer(binaries, data_dir, log, Path(private), settings=settings, inherits=inherits).start()

        def logged(text: str) -> bool:
            return text.encode() in log.read_bytes()

        def done() -> bool:
            return logged(_NO_UPSTREAM) or (control.cleanly_shut_down and logged(_CONSISTENT))

        try:
            if wait_until(process, done, "recovery") and not logged(_CONSISTENT):
                problem = "this standby lacks the WAL that makes it consistent, so it must be reinitialized"
                raise RewindError(PostgresError(problem), needs_clone=True)
            if not (done() and shut_down(process)):
                raise PostgresError(f"the recovery before the rewind failed: {last_words(log)}")
        finally:
            abort(process)
