"""Reload the tags and local PostgreSQL parameters from node.yml, on a reload operation or SIGHUP.

Rotated passwords are loaded too. Any other change needs a restart of the node process, which leaves PostgreSQL running.
"""

from collections.abc import Callable
from pathlib import Path
from queue import SimpleQueue
from threading import Thread

from appliance.cluster.config import Policy
from appliance.cluster.state import ClusterState
from appliance.cluster.values import NodeRole
from appliance.config.errors import ConfigProblem
from appliance.config.model import NodeConfig
from appliance.frozen import replace
from appliance.node.instance.manager import LocalPostgres
from appliance.node.instance.observer import Observer
from appliance.node.runtime.event_log import EventLog
from appliance.postgres.config.credentials import Credentials
from appliance.postgres.util.errors import PostgresError, SettingsError

_Found = tuple[NodeConfig, Credentials | None] | str
"""The loaded files, or an error message."""


class Reloader:
    """Used by the control loop only. A thread reads the files, so that a hung disk cannot cost the lease."""

    def __init__(
        self,
        path: Path,
        config: NodeConfig,
        local: LocalPostgres,
        observer: Observer,
        events: EventLog,
        wake: Callable[[], None],
    ) -> None:
        self._path = path
        self._began_with = _needing_restart(config)
        self._local = local
        self._observer = observer
        self._events = events
        self._wake = wake
        self._occasion: object = None
        self._found = SimpleQueue[_Found]()
        self._taken = False

    def ask(self, occasion: object, state: ClusterState, policy: Policy) -> bool:
        """Start reading, once per occasion. Return False while pending, or after a failure (`status` shows why)."""
        if occasion != self._occasion:
            self._occasion, self._taken, self._found = occasion, False, SimpleQueue()
            Thread(target=self._read, args=(self._found, state, policy), name="reread", daemon=True).start()
        return self._taken

    @property
    def has_result(self) -> bool:
        return not self._found.empty()

    def take(self) -> None:
        """Apply the result of a finished read, either completely or not at all."""
        if self._found.empty():
            return
        found, observer = self._found.get(), self._observer
        if isinstance(found, str):
            observer.file_problem = found
            self._events.emit("node.not_reloaded", "error", problem=found)
            return
        config, credentials = found
        try:
            self._local.passwords.take_newer(credentials)
        except OSError as error:
            self._found.put(f"could not store the new passwords: {error}")
            return
        self._local.desired.use_parameters(config.postgresql.parameters)
        self._taken = True
        observer.me, observer.file_problem = replace(observer.me, tags=config.tags.announced), ""
        waiting = sorted(key for key, value in _needing_restart(config).items() if value != self._began_with[key])
        self._events.emit("node.reloaded", "warning" if waiting else "info", needs_restart=waiting)

    def _read(self, found: SimpleQueue[_Found], state: ClusterState, policy: Policy) -> None:
        try:
            config = NodeConfig.load(self._path)
            if self._local.config.role is not NodeRole.WITNESS:
                self._local.desired.check_parameters(config.postgresql.parameters, state, policy)
            found.put((config, Credentials.load(config.credentials_file)))
        except (ConfigProblem, SettingsError, PostgresError, OSError) as error:
            found.put(f"{self._path.name} was not reloaded: {'; '.join(str(error).splitlines())}")
        self._wake()


def _needing_restart(config: NodeConfig) -> dict[str, object]:
    return config.model_dump(exclude={"tags": True, "postgresql": {"parameters"}}, warnings=False)
