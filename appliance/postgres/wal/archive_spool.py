"""The working files and the detached processes of pgBackRest's parallel WAL transfers (R18)."""

import os
import shlex
import shutil
import signal
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from appliance.postgres.util.process_io import children, descendants, parent, title

SPOOL = Path("base/pgsql_tmp/pgsql_tmp_archive")
"""In the data directory. PostgreSQL removes it at every start, and no backup or rewind copies it."""
PUSH_SCRIPT_FILE = "archive-push.sh"
PUSH_SCRIPT = f"""\
# Written by pg-appliance. Arguments: a WAL file, then pgBackRest's command. A backlog is pushed in parallel.
file=$1 parallel={SPOOL}/parallel
shift
backlog() {{
  [ -n "$(find "${{file%/*}}/archive_status" -name '{"?" * 24}*.ready' ! -name "${{file##*/}}.*" -print -quit)" ]
}}
# PostgreSQL asks for these out of turn, so they would wait for the whole backlog.
case $file in *.history | *.backup) exec "$@" "$file" ;; esac
[ -d $parallel ] || {{ backlog && mkdir -p $parallel; }} || exec "$@" "$file"
"$@" --archive-async "$file"
case $? in
  0) backlog || rmdir $parallel; exit 0 ;;
  82 | 63 | 12[6-9] | 1[3-9]?) exit 1 ;; # After a timeout or a signal, a worker may still be writing this file.
  *) exec "$@" "$file" ;; # The error may be out of date, or the spool's disk may be full.
esac
"""
_PREFETCH_WAIT_S = 15
_PREFETCH_BYTES = 1 << 30
_KILL_ROUNDS = 100


def prefetch_dir(data_dir: Path) -> Path:
    return data_dir / SPOOL / "get"


def prefetching(get: Sequence[str], data_dir: Path, queue_bytes: int) -> str:
    """Return `archive-get` with prefetch, for a shell. After an error, the caller must try without prefetch."""
    places = (f"--{name}-path={prefetch_dir(data_dir)}" for name in ("spool", "lock"))
    limits = f"--archive-timeout={_PREFETCH_WAIT_S}", f"--archive-get-queue-max={min(queue_bytes, _PREFETCH_BYTES)}"
    return shlex.join((*get, "--archive-async", *places, *limits))


def adopted_workers(postmaster: int, command: str) -> list[int]:
    """List the detached processes of a server's `archive-push` or `archive-get`. Its guard has adopted them."""
    detached = (pid for pid in children(parent(postmaster)) if f" {command}:async" in title(pid))
    return [each for pid in detached for each in (pid, *descendants(pid))]


def _workers(spool: Path) -> list[int]:
    pids = (int(name) for name in os.listdir("/proc") if name.isdecimal())
    return [each for pid in pids if f" --spool-path={spool} " in title(pid) for each in (pid, *descendants(pid))]


def end_prefetch(data_dir: Path) -> None:
    """Kill the processes that prefetch WAL, and remove their files."""
    if not os.path.exists(spool := prefetch_dir(data_dir)):
        return
    for _ in range(_KILL_ROUNDS):
        if not (left := _workers(spool)):
            break
        for pid in left:
            with suppress(OSError):
                os.kill(pid, signal.SIGKILL)
        time.sleep(0.02)
    shutil.rmtree(spool, ignore_errors=True)
