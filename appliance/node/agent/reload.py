"""Reload the tags and local PostgreSQL parameters from node.yml, on a reload operation or SIGHUP.

Rotated passwords are loaded too. Any other change needs a restart of the node process, which leaves PostgreSQL running.
"""

from collections.abc import Callable
from pathlib import Path
from queue import SimpleQueue
from threading import Thread

from appliance.cluster.config import Policy
from appliance.cluster.member_validation import announcement_refused, as_known
from appliance.cluster.state import ClusterState
from appliance.cluster.values import Member, NodeRole
from appliance.config.errors import ConfigProblem
from appliance.config.model import NodeConfig
from appliance.frozen import replace
from appliance.ha.model.file_reload import FileReload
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
        self._known: Member | None = None
        """This member's record in the cluster state, as of the last occasion."""

    def ask(self, occasion: object, state: ClusterState, policy: Policy) -> bool:
        """Start reading, once per occasion. Return False while pending, or after a failure (`status` shows why).

        The occasion is the ID of an operation, or the time of a signal.
        """
        if occasion != self._occasion:
            self._occasion, self._taken, self._found = occasion, False, SimpleQueue()
            self._known = state.members.get(self._observer.me.name)
            Thread(target=self._read, args=(self._found, state, policy), name="reread", daemon=True).start()
        return self._taken

    def take(self) -> None:
        """Apply the result of a finished read, either completely or not at all."""
        if self._found.empty():
            return
        found, observer = self._found.get(), self._observer
        operation = self._occasion if isinstance(self._occasion, str) else ""
        if isinstance(found, str):
            observer.file_reload = FileReload(operation, problem=found)
            self._events.emit("node.not_reloaded", "error", problem=found)
            return
        config, credentials = found
        try:
            self._local.passwords.take_from_file(credentials)
        except OSError as error:
            self._found.put(f"could not store the new passwords: {error}")
            return
        self._local.desired.parameters = config.postgresql.parameters
        self._taken = True
        observer.me = replace(observer.me, tags=config.tags.announced)
        waiting = sorted(key for key, value in _needing_restart(config).items() if value != self._began_with[key])
        set_tags = self._known.set_tags if self._known is not None else {}
        overridden = sorted(name for name, value in observer.me.tags.items() if set_tags.get(name, value) != value)
        observer.file_reload = FileReload(operation, not_in_force=_not_in_force(waiting, overridden))
        self._events.emit(
            "node.reloaded",
            "warning" if waiting or overridden else "info",
            needs_restart=waiting,
            overridden_tags=overridden,
        )

    def _check_tags(self, config: NodeConfig, state: ClusterState) -> None:
        """Raise ConfigProblem for changed tags that the cluster would not accept."""
        me = self._observer.me
        if config.tags.announced == me.tags:
            return  # an earlier refusal has its own finding, and must not keep new passwords out
        changed = as_known(replace(me, tags=config.tags.announced), state.members.get(me.name))
        if refusal := announcement_refused(state, changed):
            raise ConfigProblem([refusal])

    def _read(self, found: SimpleQueue[_Found], state: ClusterState, policy: Policy) -> None:
        try:
            config = NodeConfig.load(self._path)
            self._check_tags(config, state)
            if self._local.config.role is not NodeRole.WITNESS:
                self._local.desired.check_parameters(config.postgresql.parameters, state, policy)
            found.put((config, Credentials.load(config.credentials_file)))
        except (ConfigProblem, SettingsError, PostgresError, OSError) as error:
            found.put(f"{self._path.name} was not reloaded: {'; '.join(str(error).splitlines())}")
        self._wake()


def _not_in_force(sections: list[str], tags: list[str]) -> str:
    parts = []
    if sections:
        parts.append(f"the changes of {', '.join(sections)} need a restart of the node process")
    if tags:
        parts.append(f"`appliance members tag` overrides {', '.join(tags)}")
    return ", and ".join(parts)


def _needing_restart(config: NodeConfig) -> dict[str, object]:
    return config.model_dump(exclude={"tags": True, "postgresql": {"parameters"}}, warnings=False)
