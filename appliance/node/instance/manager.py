"""Assemble the parts that control this node's PostgreSQL."""

from pathlib import Path

from appliance.cluster.values import NodeRole
from appliance.config.model import NodeConfig
from appliance.guard.client import GuardClient
from appliance.node.instance.builder import DirectoryBuilder
from appliance.node.instance.citus_access import Access
from appliance.node.instance.connections import Connections
from appliance.node.instance.desired_settings import DesiredSettings
from appliance.node.instance.installation import Installation
from appliance.node.instance.jobs import Jobs
from appliance.node.instance.passwords import Passwords
from appliance.node.instance.preloaded_module import CommitWaitModule, SessionModule
from appliance.node.instance.reserves import Reserves
from appliance.node.instance.server import Server
from appliance.node.instance.settings_files import SettingsFiles
from appliance.postgres.client.monitor import Monitor
from appliance.postgres.config.check_settings import remove_leftovers
from appliance.postgres.config.include import OVERRIDE_FILE
from appliance.postgres.datadir.swap import settle
from appliance.postgres.log.follower import ServerLog
from appliance.postgres.util.binaries import Binaries


class LocalPostgres:
    """Callers use the parts directly. Each part depends only on those that are created before it."""

    def __init__(self, config: NodeConfig, binaries: Binaries, guard: GuardClient, monitor: Monitor) -> None:
        self.config = config
        self.monitor = monitor
        self.data_dir = config.postgresql.data_dir
        self.log_file = config.state_dir / "postgres.log"
        self.log = ServerLog(self.data_dir, self.log_file)
        self.installation = Installation(config, binaries, monitor)
        self.citus = Access(config)
        self.commit_wait = CommitWaitModule(config.state_dir)
        self.session_module = SessionModule(config.state_dir)
        self.reserves = Reserves(config)
        self.passwords = Passwords(config)
        self.connections = Connections(config, self.installation, self.passwords.passfile)
        self.desired = DesiredSettings(config, self.installation, self.connections, self.citus)
        self.files = SettingsFiles(
            self.data_dir, config.state_dir / OVERRIDE_FILE, self.installation, self.desired, guard
        )
        self.server = Server(
            config,
            self.installation,
            self.desired,
            self.files,
            self.commit_wait,
            self.session_module,
            self.reserves.wal,
            guard,
            monitor,
            self.log_file,
        )
        self.jobs = Jobs(config)
        self.builder = DirectoryBuilder(
            config, self.installation, self.passwords, self.connections, self.desired, self.jobs
        )

    @property
    def binaries(self) -> Binaries:
        return self.installation.binaries

    def use(self, binaries: Binaries) -> None:
        """Change to another major version, and forget what was known about the last one."""
        self.files.forget_loaded()
        self.installation.use(binaries)

    def take_over_job(self) -> None:
        """Adopt an earlier node process's job, or finish an installation that a killed job left incomplete (R12)."""
        remove_leftovers(self.config.state_dir)
        if not self.jobs.adopt():
            settle(self.data_dir, removes=False)
            self.installation.configuration.last_good.put_back()


def state_directories(config: NodeConfig) -> tuple[Path, ...]:
    """Return the directories that must exist, private to the node's user, before anything starts."""
    directories = (config.state_dir, config.raft.dir, config.http.socket.parent)
    return directories if config.role is NodeRole.WITNESS else (*directories, config.postgresql.socket_dir)
