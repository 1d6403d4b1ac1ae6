"""The child process of a job: `python -m appliance.postgres.task DIRECTORY`. It imports only what the job needs."""

import gc
import sys
from collections.abc import Callable
from pathlib import Path
from typing import NoReturn, TypeVar, assert_never

from appliance.postgres.jobs.progress import Progress
from appliance.postgres.jobs.runner import SPEC_FILE, TOLD_FILE
from appliance.postgres.jobs.specs import Clone, Discard, Initialise, Rewind, Spec, decode
from appliance.postgres.util.errors import PostgresError, PostgresUnreachable, RewindError

S = TypeVar("S")


def run_job(directory: Path, read: Callable[[str], S], perform: Callable[[S, Progress], None]) -> int:
    spec_file = directory / SPEC_FILE
    spec = read(spec_file.read_text())
    spec_file.unlink()  # it may hold passwords
    progress = Progress(directory / TOLD_FILE)
    try:
        perform(spec, progress)
    except RewindError as error:
        progress.failed(str(error), needs_clone=error.needs_clone, source_away=not error.needs_clone)
    except PostgresUnreachable as error:
        progress.failed(str(error), source_away=True)
    except PostgresError as error:
        progress.failed(str(error), cause=error.cause)
    except (OSError, ValueError) as error:
        progress.failed(str(error))
    else:
        progress.done()
        return 0
    return 1


def exit_job(code: int) -> NoReturn:
    """Exit without the final garbage collections, because the node waits for the end of the process."""
    gc.freeze()
    sys.exit(code)


def _perform(spec: Spec, progress: Progress) -> None:
    match spec:
        case Initialise():
            from appliance.postgres.jobs.initdb import initialise

            initialise(spec, progress)
        case Clone():
            from appliance.postgres.jobs.basebackup import clone

            clone(spec, progress)
        case Rewind():
            from appliance.postgres.jobs.rewind import rewind

            rewind(spec, progress)
        case Discard():
            from appliance.postgres.datadir.swap import discard_lost, discard_replaced

            (discard_lost if spec.dropped else discard_replaced)(spec.data_dir)
        case _:
            assert_never(spec)


if __name__ == "__main__":
    exit_job(run_job(Path(sys.argv[1]), decode, _perform))
