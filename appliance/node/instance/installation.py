"""Hold the programs of the major version in use, and the state that is valid only for that version."""

from appliance.config.model import NodeConfig
from appliance.node.instance.configuration import Configuration
from appliance.node.slots.watch import LogicalWatch
from appliance.node.source.watch import SourceWatch
from appliance.postgres.client.monitor import Monitor
from appliance.postgres.datadir.control import ControlData
from appliance.postgres.datadir.directory import inspect
from appliance.postgres.util.binaries import Binaries


class Installation:
    """Look its attributes up at each use, because an upgrade replaces them."""

    def __init__(self, config: NodeConfig, binaries: Binaries, monitor: Monitor) -> None:
        self._config = config
        self._monitor = monitor
        self._data_dir = config.postgresql.data_dir
        self.use(binaries)

    def use(self, binaries: Binaries) -> None:
        """Change to another major version, and forget what was known about the last one."""
        self.binaries = binaries
        self.configuration = Configuration(binaries, self._data_dir, self._config.state_dir)
        self.logical = LogicalWatch(self._config.name, self._data_dir, binaries, self._monitor)
        self.source = SourceWatch(self._config, binaries.major)

    def floor(self) -> ControlData | None:
        """Return a standby's control data: it cannot start with lower shared memory limits than its primary had."""
        directory = inspect(self._data_dir, self.binaries)
        return directory.control if directory.standby_signal else None
