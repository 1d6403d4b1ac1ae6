"""Start, adopt and stop a PgBouncer. It has its own session, so it serves on if the router dies."""

import os
import signal
import socket
import subprocess
import time
from contextlib import suppress
from pathlib import Path

from appliance.background import poll_until
from appliance.cluster.addresses import join_address
from appliance.features.router.process.config import INI
from appliance.features.router.process.local_settings import LOCAL
from appliance.node.routing.console import RELOAD_LIMIT_S, Console
from appliance.postgres.util.errors import PostgresError


class ConfigurationError(OSError):
    """PgBouncer has not accepted its files."""


def pid_at(file: Path) -> int:
    """Return the process that listens on a Unix socket, or 0."""
    with socket.socket(socket.AF_UNIX) as connection, suppress(FileNotFoundError, ConnectionRefusedError):
        connection.settimeout(1)
        connection.connect(str(file))
        return connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED)
    return 0


def require_free(host: str, port: int) -> None:
    """Raise OSError, because PgBouncer would start with only its Unix socket."""
    try:
        socket.create_server((host.strip("*"), port), family=socket.AF_INET6 if ":" in host else socket.AF_INET).close()
    except OSError as error:
        reason = str(error.strerror).partition(" (while")[0]
        raise OSError(f"cannot listen on {join_address(host, port)}: {reason}; choose another --listen") from None


def start(program: str, console: Console) -> None:
    directory, until_s = console.file.parent, time.monotonic() + RELOAD_LIMIT_S
    environment = {name: value for name, value in os.environ.items() if not name.startswith(("NOTIFY_", "WATCHDOG_"))}
    null = subprocess.DEVNULL
    process = subprocess.Popen(
        [program, directory / INI], cwd=directory, env=environment, stdin=null, stdout=null, start_new_session=True
    )
    while process.poll() is None and time.monotonic() < until_s:
        with suppress(PostgresError):
            console.run("SHOW VERSION")
            return
        time.sleep(0.01)
    process.kill()
    process.wait()
    raise ConfigurationError(f"it does not start; see its messages, and {directory.parent / LOCAL} if that exists")


def kill(file: Path) -> None:
    """PgBouncer has nothing to save."""
    if pid := pid_at(file):
        os.kill(pid, signal.SIGKILL)
        poll_until(lambda: not pid_at(file), RELOAD_LIMIT_S, 0.01)
        with suppress(ChildProcessError):
            os.waitpid(pid, 0)
    file.unlink(missing_ok=True)
