"""Stand-ins for the guard and PostgreSQL on a witness, which only votes in Raft and serves the API.

Nothing is started or written for PostgreSQL, so it need not be installed on that host.
"""

from pathlib import Path

from appliance.config.model import NodeConfig
from appliance.guard.client import GuardClient, GuardStatus
from appliance.guard.connection import GuardError, Message
from appliance.guard.server import PROTOCOL
from appliance.ha.model.disk.directory_kind import DirectoryKind
from appliance.node.instance.manager import LocalPostgres
from appliance.postgres.datadir.directory import inspect
from appliance.postgres.util.binaries import Binaries

NO_PROGRAMS = Binaries(Path("/nowhere"), version="", major=0)
_NOTHING_RUNS = GuardStatus(
    pid=0,
    protocol=PROTOCOL,
    locked_memory=False,
    postmaster=None,
    ending=False,
    last_exit=None,
    deadline_s=None,
    deadline_epoch=None,
    fenced_epoch=None,
)


class NoGuard(GuardClient):
    """There is nothing to fence: no process and no socket."""

    def ensure(self, limit_s: float = 0.0) -> None:  # noqa: ARG002  # as the guard's
        return

    def status(self, limit_s: float = 0.0) -> GuardStatus:  # noqa: ARG002
        return _NOTHING_RUNS

    def _call(self, op: str, limit_s: float = 0.0, **arguments: object) -> Message:  # noqa: ARG002
        raise GuardError("unreachable", f"cannot run {op}, because a witness has no guard")


class NoPostgres(LocalPostgres):
    """No rule in appliance.ha uses PostgreSQL on a witness, so there is nothing to clean up either."""

    def take_over_job(self) -> None:
        return


def witness_problem(config: NodeConfig) -> str | None:
    """Return why this host cannot be a witness, or None. A PostgreSQL left running could not be fenced (R4)."""
    data_dir = config.postgresql.data_dir
    if inspect(data_dir, NO_PROGRAMS).kind is not DirectoryKind.CLUSTER:
        return None
    return (
        f"role: a witness has no PostgreSQL, but postgresql.data_dir {data_dir} contains a data directory; stop the"
        " node that uses it (SIGINT) and move the directory away, or set role: data"
    )
