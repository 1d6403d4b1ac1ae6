"""Show on a scratch server that the module works with one build of PostgreSQL. Prints the problem, if any."""

import os
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from appliance.node.runtime.privileges import drop
from appliance.postgres.client.connection import SqlConnection
from appliance.postgres.client.conninfo import keywords
from appliance.postgres.config.commit_wait import check_loads, preloaded
from appliance.postgres.config.settings import SUPERUSER, server_environment
from appliance.postgres.util.binaries import Binaries, find
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.log_errors import last_words
from appliance.postgres.util.subprocesses import run
from appliance.postgres.util.temporary_server import abort, is_ready, wait_until

_LIMIT_S, _REACTION_S = 60.0, 0.2
_WAITS = "SELECT FROM pg_stat_activity WHERE wait_event = 'SyncRep'"


def trial(binaries: Binaries, module: Path, data_dir: Path) -> None:
    check_loads(binaries, module, _LIMIT_S)
    run([binaries.tool("initdb"), "-N", "-U", SUPERUSER, "-A", "trust", "-D", str(data_dir)], limit_s=_LIMIT_S)
    (data_dir / "postgresql.conf").write_text("synchronous_standby_names = absent\nshared_buffers = 1MB\n")
    argv = [binaries.tool("postgres"), "-F", "-D", str(data_dir), "-h", "", "-k", str(data_dir)]
    with (data_dir / "log").open("wb") as log:
        server = subprocess.Popen(argv, stdout=log, stderr=log, env=preloaded(server_environment(), module))
    try:
        if not wait_until(server, lambda: is_ready(data_dir), "start"):
            raise PostgresError(f"PostgreSQL does not start with the module: {last_words(data_dir / 'log')}")
        _interrupt(keywords({"host": str(data_dir), "user": SUPERUSER, "options": "-c log_min_messages=fatal"}))
    finally:
        abort(server)


def _interrupt(conninfo: str) -> None:
    until_s = time.monotonic() + _LIMIT_S
    observer, *writers = (SqlConnection.connect(conninfo, until_s) for _ in range(3))
    observer.ask("CHECKPOINT", (), until_s)  # commits wait once the checkpointer runs
    for count, (writer, number) in enumerate(zip(writers, (signal.SIGINT, signal.SIGTERM), strict=True), 1):
        writer.send(f"CREATE TABLE t{count} ()", (), until_s)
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
        with tempfile.TemporaryDirectory() as directory:
            trial(find(Path(sys.argv[1])), Path(sys.argv[2]), Path(directory))
    except (OSError, PostgresError) as error:
        sys.stdout.write(str(error))
