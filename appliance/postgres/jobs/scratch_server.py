"""Run an empty PostgreSQL with one module, for that module's trial."""

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from appliance.postgres.client.conninfo import keywords
from appliance.postgres.config.modules import check_loads, preloaded
from appliance.postgres.config.settings import SUPERUSER, server_environment
from appliance.postgres.util.binaries import Binaries
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.log_errors import last_words
from appliance.postgres.util.subprocesses import run
from appliance.postgres.util.temporary_server import abort, is_ready, wait_until

LIMIT_S = 60.0


@contextmanager
def scratch_server(binaries: Binaries, module: Path, data_dir: Path, configuration: str = "") -> Iterator[str]:
    """Yield the superuser's connection string. Raises PostgresError."""
    check_loads(binaries, module, LIMIT_S)
    run([binaries.tool("initdb"), "-N", "-U", SUPERUSER, "-A", "trust", "-D", str(data_dir)], limit_s=LIMIT_S)
    (data_dir / "postgresql.conf").write_text(f"shared_buffers = 1MB\n{configuration}")
    argv = [binaries.tool("postgres"), "-F", "-D", str(data_dir), "-h", "", "-k", str(data_dir)]
    with (data_dir / "log").open("wb") as log:
        server = subprocess.Popen(argv, stdout=log, stderr=log, env=preloaded(server_environment(), module))
    try:
        if not wait_until(server, lambda: is_ready(data_dir), "start"):
            raise PostgresError(f"PostgreSQL does not start with the module: {last_words(data_dir / 'log')}")
        yield keywords({"host": str(data_dir), "user": SUPERUSER, "options": "-c log_min_messages=fatal"})
    finally:
        abort(server)
