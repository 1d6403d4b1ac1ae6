"""Show on a scratch server that the module works with one build of PostgreSQL. Prints the problem, if any."""

import os
import signal
import sys
import tempfile
import time
from pathlib import Path

from appliance.node.runtime.privileges import drop
from appliance.postgres.client.connection import SqlConnection
from appliance.postgres.jobs.scratch_server import LIMIT_S, scratch_server
from appliance.postgres.util.binaries import find
from appliance.postgres.util.errors import PostgresError

_REACTION_S = 0.2
_SETTINGS = {"synchronous_standby_names": "absent"}
_WAITS = "SELECT FROM pg_stat_activity WHERE wait_event = 'SyncRep'"


def _interrupt(conninfo: str) -> None:
    until_s = time.monotonic() + LIMIT_S
    observer, *writers = (SqlConnection.connect(conninfo, until_s) for _ in range(3))
    observer.ask("CHECKPOINT", (), until_s)  # commits wait once the checkpointer runs
    for count, (writer, number) in enumerate(zip(writers, (signal.SIGINT, signal.SIGTERM), strict=True), 1):
        writer.send(f"CREATE TABLE public.t{count} ()", (), until_s)
        while len(observer.ask(_WAITS, (), until_s)) < count:
            if writer.answers_within(0.01) or time.monotonic() > until_s:
                raise PostgresError("a commit does not wait for its standby")
        os.kill(writer.backend_pid, number)
        time.sleep(_REACTION_S)
        if len(observer.ask(_WAITS, (), until_s)) < count:
            raise PostgresError(f"{number.name} still ends a commit's wait")
    observer.ask("ALTER SYSTEM SET synchronous_standby_names = ''", (), until_s)
    observer.ask("SELECT pg_reload_conf()", (), until_s)
    writers[0].answer(until_s)


if __name__ == "__main__":
    os.chdir("/")
    drop()
    try:
        with (
            tempfile.TemporaryDirectory() as directory,
            scratch_server(find(Path(sys.argv[1])), Path(sys.argv[2]), Path(directory), _SETTINGS) as superuser,
        ):
            _interrupt(superuser)
    except (OSError, PostgresError) as error:
        sys.stdout.write(str(error))
