"""Run an empty PostgreSQL with one module, for that module's trial."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

from appliance.postgres.client.conninfo import keywords
from appliance.postgres.config.modules import check_loads, preloaded
from appliance.postgres.config.private_server import PrivateServer
from appliance.postgres.config.settings import SUPERUSER, server_environment
from appliance.postgres.util.binaries import Binaries
from appliance.postgres.util.subprocesses import run

LIMIT_S = 60.0


@contextmanager
def scratch_server(binaries: Binaries, module: Path, data_dir: Path, settings: Mapping[str, str] = {}) -> Iterator[str]:
    """Yield the superuser's connection string. Raises PostgresError.

    `settings` go into postgresql.conf, not onto the command line, so that a trial can change them with a reload.
    """
    check_loads(binaries, module, LIMIT_S)
    run([binaries.tool("initdb"), "-N", "-U", SUPERUSER, "-A", "trust", "-D", str(data_dir)], limit_s=LIMIT_S)
    lines = [f"{name} = {value}\n" for name, value in {"shared_buffers": "1MB", **settings}.items()]
    (data_dir / "postgresql.conf").write_text("".join(lines))
    server = PrivateServer(
        binaries,
        data_dir,
        data_dir / "log",
        socket_dir=data_dir,
        logins=(SUPERUSER,),
        settings={"fsync": "off"},
        inherits=tuple(settings),
        environment=preloaded(server_environment(), module),
    )
    place = {"host": str(data_dir), "port": str(server.port), "user": SUPERUSER}
    with server.running("the module", discard=True):
        yield keywords({**place, "options": "-c log_min_messages=fatal"})
