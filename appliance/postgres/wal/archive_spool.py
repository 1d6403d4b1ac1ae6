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
_SKIPPED = SPOOL / "skipped"
PUSH_SCRIPT_FILE = "archive-push.sh"
PUSH_SCRIPT = f"""\
# Written by pg-appliance. Arguments: a WAL file, then pgBackRest's command. A backlog is pushed in parallel.
file=$1 parallel={SPOOL}/parallel
shift
backlog() {{
  [ -n "$(find "${{file%/*}}/archive_status" -name '{"?" * 24}*.ready' ! -name "${{file##*/}}.*" -print -quit)" ]
}}
# Another server's file has this name in the archive, and the node has recorded that as a gap.
[ -e "{_SKIPPED}/${{file##*/}}" ] && exec rm "{_SKIPPED}/${{file##*/}}"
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


def skip_push(data_dir: Path, name: str) -> None:
    """Let archive_command succeed for a segment without storing it.

    Removing its marker instead would make a parallel push wait for a worker that no longer sees the file.
    """
    (data_dir / _SKIPPED).mkdir(parents=True, exist_ok=True)
    (data_dir / _SKIPPED / name).touch()


def prefetch_dir(data_dir: Path) -> Path:
    return data_dir / SPOOL / "get"


def prefetching(get: Sequence[str], data_dir: Path, queue_bytes: int) -> str:
    """Return `archive-get` with prefetch, for a shell. After an error, the caller must try without prefetch.

    It fails unless the segment follows the last one requested. Recovery repeats some and goes back to its redo point,
    and pgBackRest would then wait for workers that fetch other segments.
    """
    places = (f"--{name}-path={prefetch_dir(data_dir)}" for name in ("spool", "lock"))
    limits = f"--archive-timeout={_PREFETCH_WAIT_S}", f"--archive-get-queue-max={min(queue_bytes, _PREFETCH_BYTES)}"
    return (
        f"ahead() {{ case $1 in *.*) return 2 ;; esac; spool={shlex.quote(str(prefetch_dir(data_dir)))} due=; "
        'read -r due 2>/dev/null <"$spool/due" || mkdir -p "$spool"; low=$((0x${1#????????????????})); '
        'echo "${1%????????}$((low + 1))" >"$spool/due"; [ "$due" = "${1%????????}$low" ] || return 2; '
        f'{shlex.join((*get, "--archive-async", *places, *limits))} "$@"; }}; ahead'
    )


def adopted_workers(postmaster: int, command: str) -> list[int]:
    """List the detached processes of a server's `archive-push` or `archive-get`. Its guard has adopted them."""
    detached = (pid for pid in children(parent(postmaster)) if f" {command}:async" in title(pid))
    return [each for pid in detached for each in (pid, *descendants(pid))]


def _is_transfer(command: str, words: Sequence[str]) -> bool:
    """The shell of restore_command has the same words, and PostgreSQL stops if that is killed."""
    return all(word in command for word in words) and command.split()[1] != "-c"


def _kill_transfers(*words: str) -> None:
    for _ in range(_KILL_ROUNDS):
        pids = (int(name) for name in os.listdir("/proc") if name.isdecimal())
        found = [pid for pid in pids if _is_transfer(title(pid), words)]
        if not found:
            return
        for pid in [each for top in found for each in (top, *descendants(top))]:
            with suppress(OSError):
                os.kill(pid, signal.SIGKILL)
        time.sleep(0.02)


def end_pushes(data_dir: Path) -> None:
    """Kill the workers of a server that has stopped. They outlive it if its guard died, or if it had none."""
    if os.path.exists(data_dir / SPOOL):
        _kill_transfers(f" --pg1-path={data_dir} ", " archive-push:")


def end_prefetch(data_dir: Path) -> None:
    """Kill the processes that prefetch WAL, and remove their files."""
    if not os.path.exists(spool := prefetch_dir(data_dir)):
        return
    _kill_transfers(f" --spool-path={spool} ")
    shutil.rmtree(spool, ignore_errors=True)
