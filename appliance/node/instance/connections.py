"""Build the connection strings with which this member reaches other members and a standby cluster's source."""

from pathlib import Path

from appliance.cluster import synchronous
from appliance.cluster.addresses import split_address
from appliance.cluster.standby.values import SOURCE
from appliance.cluster.state import ClusterState
from appliance.config.model import NodeConfig
from appliance.node.instance.installation import Installation
from appliance.postgres.client.conninfo import conninfo, keywords
from appliance.postgres.config.credentials import REPLICATION_ROLE, REWIND_ROLE
from appliance.postgres.datadir.incarnation import read_incarnation


class Connections:
    """A member is given by its name, or as SOURCE."""

    def __init__(self, config: NodeConfig, installation: Installation, passfile: Path) -> None:
        self._config = config
        self._installation = installation
        self._passfile = passfile
        self._data_dir = config.postgresql.data_dir

    def conninfo(self, state: ClusterState, member: str, *, database: bool = False) -> str:
        login = self._installation.source.login
        if member == SOURCE:
            return login.conninfo(self._installation.source.address, database=database)
        host, port = split_address(state.members[member].postgres)
        name, roles, passfile = self._config.name, (REPLICATION_ROLE, REWIND_ROLE), self._passfile
        if state.standby_leader is not None:
            roles, passfile = (login.user, login.rewind_user), login.passfile
        if not database:
            name = synchronous.own_standby_name(state, name, read_incarnation(self._data_dir).id)
        tls, served = self._config.tls, self._config.server_tls
        return conninfo(
            host=host,
            port=port,
            user=roles[database],
            passfile=passfile,
            dbname="postgres" if database else "",
            application_name=name,
            ca=served.ca if served is not None and tls is not None and tls.required else None,
            major=self._installation.binaries.major,
        )

    def database_of(self, state: ClusterState, member: str) -> str:
        """Return the connection string for SQL on another member. Thread-safe."""
        return self.conninfo(state, member, database=True)

    def publisher_of(self, state: ClusterState, member: str, database: str) -> str:
        """Return the connection string for a subscription to another member. Thread-safe."""
        own = {"user": REPLICATION_ROLE, "dbname": database, "application_name": "appliance kept member"}
        return f"{self.database_of(state, member)} {keywords(own)} target_session_attrs=primary"
