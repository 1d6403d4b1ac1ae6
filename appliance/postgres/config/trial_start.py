"""Test whether a new cluster starts with its settings, by running a postmaster briefly without client access.

Single values are validated earlier. Only a start detects conflicting values, a lack of memory and invalid client
authentication files.
"""

from collections.abc import Callable
from pathlib import Path

from appliance.frozen import replace
from appliance.postgres.config.private_server import PrivateServer
from appliance.postgres.config.settings import ON_COMMAND_LINE, Settings, effective, write_settings
from appliance.postgres.datadir.control import ControlData
from appliance.postgres.util.binaries import Binaries

TRIAL_LOG = "trial.log"
_LOGGING = frozenset({"logging_collector", "log_destination"})
"""The trial logs to its own file, so that errors can be found."""


def try_start(
    binaries: Binaries,
    data_dir: Path,
    settings: Settings,
    meanwhile: Callable[[], None] = lambda: None,
    floor: ControlData | None = None,
) -> None:
    """Start and stop PostgreSQL. Raise PostgresError with its reason on failure; it is stopped in either case.

    The cluster's own settings are the subject of the trial, so they apply. `floor` is a standby's control data.
    """
    # A relative socket directory is inside the data directory, which other users cannot enter. There is no standby for
    # commits to wait for during the trial.
    private = replace(settings, listen="", unix_socket_dir=Path(), synchronous_standby_names="")
    write_settings(data_dir, private, floor)
    values = effective(private, data_dir, floor)
    unsynced = {"fsync": "off", "recovery_init_sync_method": "syncfs"}  # the directory is synced afterwards
    server = PrivateServer(
        binaries,
        data_dir,
        data_dir / TRIAL_LOG,
        settings={name: values[name] for name in ON_COMMAND_LINE} | unsynced,
        inherits=values.keys() - _LOGGING,
    )
    with server.running():
        meanwhile()
