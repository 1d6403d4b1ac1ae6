"""Keep PostgreSQL able to start and reload, whatever its configuration files and parameters contain."""

from collections.abc import Iterator, Mapping
from pathlib import Path

from appliance.cluster import durability
from appliance.cluster.config import Policy
from appliance.ha.model.observation import Alert
from appliance.postgres.config.include import INCLUDE_FILE, REPLICATION_FILE
from appliance.postgres.config.last_good import LAST_START_FILE, LastGood
from appliance.postgres.config.repair import disable, refused_line
from appliance.postgres.util.binaries import Binaries

_LINES_AT_ONCE = 10


class Configuration:
    """Used by the control loop only. Methods raise OSError."""

    def __init__(self, binaries: Binaries, data_dir: Path, state_dir: Path) -> None:
        self._binaries = binaries
        self._data_dir = data_dir
        self._refused: dict[tuple[str, str], str] = {}
        """By name and value: why this PostgreSQL cannot load a parameter."""
        self.last_good = LastGood(state_dir / LAST_START_FILE, data_dir)
        self.repaired_files: frozenset[Path] = frozenset()

    def usable(self, policy: Policy, parameters: Mapping[str, str]) -> Mapping[str, str]:
        """Return the parameters to render in place of the configured ones."""
        chosen = parameters if self.last_good.parameters is None else self.last_good.parameters
        loadable = {name: value for name, value in chosen.items() if (name.lower(), value) not in self._refused}
        return durability.enforced(policy, loadable)

    def repair(self, parameters: Mapping[str, str]) -> bool:
        """Disable the lines that PostgreSQL rejects in the current files. Return whether anything changed."""
        changed = False
        for _ in range(_LINES_AT_ONCE):
            line = refused_line(self._binaries, self._data_dir)
            if line is None:
                break
            if line.file.name in {INCLUDE_FILE, REPLICATION_FILE}:  # it is rendered again without this parameter
                found = {(line.name, value): line.reason for n, value in parameters.items() if n.lower() == line.name}
                self._refused |= found
                return changed or bool(found)
            changed |= disable(line)
            self.repaired_files |= {line.file}
        return changed

    def alerts(self, policy: Policy, parameters: Mapping[str, str]) -> Iterator[Alert]:
        for name, value in sorted(parameters.items()):
            if reason := self._refused.get((name.lower(), value)):
                message = f"parameter {name} is ignored, because PostgreSQL cannot load it: {reason}"
                yield Alert("config.ignored", message, "correct or remove it in the cluster configuration or node.yml")
        if (weak := durability.weak_commit(policy, parameters)) is not None:
            message = f"synchronous_commit = {weak} is ignored, because synchronous_mode is {policy.synchronous_mode}"
            hint = "remove it from the cluster configuration; set it for single roles or sessions instead"
            yield Alert("config.ignored", message, hint)
        if error := self.last_good.fallback_error:
            message = f"PostgreSQL runs with the settings of its previous start; the current ones failed: {error}"
            hint = "correct the setting, then run `appliance restart --pending --rolling`"
            hint += "; if none is wrong, restart this member"
            yield Alert("config.fallback", message, hint)
