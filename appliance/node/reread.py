"""node.yml while the node runs: a reload, or SIGHUP, takes its tags and its own parameters of PostgreSQL anew.

All else in it needs a new node process, which leaves PostgreSQL running.
"""

from dataclasses import replace
from pathlib import Path

from appliance.cluster.config import Policy
from appliance.cluster.state import ClusterState
from appliance.node.config import NodeConfig
from appliance.node.config_problems import ConfigProblem
from appliance.node.events import Events
from appliance.node.local import LocalPostgres
from appliance.node.observe import Observer
from appliance.postgres.errors import PostgresError, SettingsError


class Reread:
    """Used by the control loop only."""

    def __init__(
        self, path: Path, config: NodeConfig, local: LocalPostgres, observer: Observer, events: Events
    ) -> None:
        self._path = path
        self._began_with = _lasting(config)
        self._local = local
        self._observer = observer
        self._events = events

    def __call__(self, state: ClusterState, policy: Policy) -> bool:
        """False: nothing of it was taken, and `status` says why until that changes."""
        observer = self._observer
        try:
            config = NodeConfig.load(self._path)
            self._local.take_parameters(config.postgresql.parameters, state, policy)
        except (ConfigProblem, SettingsError, PostgresError, OSError) as error:
            problem = f"{self._path.name} was not reloaded: {'; '.join(str(error).splitlines())}"
            if problem != observer.file_problem:
                self._events.emit("node.not_reloaded", "error", problem=problem)
            observer.file_problem = problem
            return False
        observer.me, observer.file_problem = replace(observer.me, tags=config.tags.announced), ""
        waiting = sorted(key for key, value in _lasting(config).items() if value != self._began_with[key])
        self._events.emit("node.reloaded", "warning" if waiting else "info", needs_restart=waiting)
        return True


def _lasting(config: NodeConfig) -> dict[str, object]:
    return config.model_dump(exclude={"tags": True, "postgresql": {"parameters"}}, warnings=False)
