"""Store the passwords of the cluster's roles on this host."""

from appliance.config.model import NodeConfig
from appliance.frozen import replace
from appliance.postgres.config.credentials import Credentials, write_passfile
from appliance.postgres.util.files import write_if_changed


class Passwords:
    """`credentials` is None until they have been generated or fetched."""

    def __init__(self, config: NodeConfig) -> None:
        self._config = config
        self.passfile = config.state_dir / "pgpass"
        self.credentials = Credentials.load(config.credentials_file)
        if self.credentials is not None:
            self.keep(self.credentials)

    def keep(self, credentials: Credentials) -> None:
        """Store the credentials for later starts, and write the files that libpq and `appliance dsn` read (0600)."""
        credentials.store(self._config.credentials_file)
        write_passfile(self.passfile, credentials)
        if credentials.application is not None:
            write_if_changed(self._config.application_password_file, credentials.application + "\n")
        self.credentials = credentials

    def forget_application(self) -> None:
        """Discard the password that an earlier attempt to bootstrap has generated."""
        self._config.application_password_file.unlink(missing_ok=True)
        if self.credentials is not None:
            self.keep(replace(self.credentials, application=None))

    def take_newer(self, credentials: Credentials | None) -> None:
        if credentials and self.credentials and credentials.rotated_at > self.credentials.rotated_at:
            self.keep(credentials)
