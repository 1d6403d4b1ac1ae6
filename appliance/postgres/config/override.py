"""Change the upstream or the synchronous standbys without a write to the data directory, whose disk may be busy.

The data directory's files include one in the state directory last. It is emptied when they are next written.
"""

from pathlib import Path

from appliance.postgres.config.settings import SYNC_NAMES, SYNC_VERSION, Settings, effective, parameter_lines
from appliance.postgres.util.files import write_if_changed

UPSTREAM = (
    "primary_conninfo",
    "primary_slot_name",
    "restore_command",
    "recovery_min_apply_delay",
    "wal_retrieve_retry_interval",
)
SYNC_SET = ("synchronous_standby_names", SYNC_NAMES, SYNC_VERSION, "synchronized_standby_slots")
"""A standby must not load these alone: their version tells it that all settings of its promotion are loaded (R5)."""


def write_override(path: Path, data_dir: Path, settings: Settings, names: tuple[str, ...]) -> bool:
    """Write the named parameters, and return whether the file has changed."""
    values = {name: value for name, value in effective(settings, data_dir).items() if name in names}
    return write_if_changed(path, "".join(f"{line}\n" for line in parameter_lines(values)))
