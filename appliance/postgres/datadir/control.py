"""Parse `pg_controldata` output: the system identifier, the shutdown state, and the limits a standby must match."""

from enum import StrEnum
from pathlib import Path

from appliance.cluster.lsn import parse_lsn
from appliance.frozen import frozen
from appliance.postgres.util.binaries import Binaries
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.subprocesses import run

_LIMIT_S = 5.0


class ControlState(StrEnum):
    """The values are those that pg_controldata prints."""

    STARTING_UP = "starting up"
    SHUT_DOWN = "shut down"
    SHUT_DOWN_IN_RECOVERY = "shut down in recovery"
    SHUTTING_DOWN = "shutting down"
    IN_CRASH_RECOVERY = "in crash recovery"
    IN_ARCHIVE_RECOVERY = "in archive recovery"
    IN_PRODUCTION = "in production"


@frozen
class ControlData:
    system_identifier: str
    state: ControlState
    checkpoint_lsn: int
    """Start of the last checkpoint record. In state SHUT_DOWN, that is the last record in the WAL."""
    timeline: int
    """The timeline of the last checkpoint. After a promotion it is the old one until the first checkpoint."""
    min_recovery_lsn: int
    """A standby or a base backup needs the WAL up to here to be consistent; 0 if not set."""
    min_recovery_timeline: int
    """0 if not set."""
    checksums: bool
    wal_log_hints: bool
    wal_segment_bytes: int
    max_connections: int
    max_worker_processes: int
    max_wal_senders: int
    max_prepared_xacts: int
    max_locks_per_xact: int
    wal_was_reset: bool = False
    """pg_resetwal records wal_level = minimal, with which no member ever runs."""

    @property
    def cleanly_shut_down(self) -> bool:
        return self.state in {ControlState.SHUT_DOWN, ControlState.SHUT_DOWN_IN_RECOVERY}

    @property
    def newest_timeline(self) -> int:
        """The newest timeline in the control file. Later WAL may be on a newer one."""
        return max(self.timeline, self.min_recovery_timeline)


def read_control(binaries: Binaries, data_dir: Path) -> ControlData:
    """Read the control file. Raise PostgresError if it is missing, damaged or from another major version.

    A concurrent write by the server looks like damage, so a failure is retried once.
    """
    argv = [binaries.tool("pg_controldata"), "-D", str(data_dir)]
    try:
        return parse_control(run(argv, limit_s=_LIMIT_S, with_errors=True))
    except PostgresError:
        return parse_control(run(argv, limit_s=_LIMIT_S, with_errors=True))


def parse_control(text: str) -> ControlData:
    """Parse the output. Raise PostgresError if it is incomplete or the control file is damaged."""
    if "warning" in text.lower():  # on standard error from release 17 on
        raise PostgresError("pg_controldata", None, ["the control file is damaged or from another version", text[:200]])
    values = dict(line.split(":", 1) for line in text.splitlines() if ":" in line)
    value = {key.strip(): written.strip() for key, written in values.items()}
    try:
        return _control(value)
    except (KeyError, ValueError) as error:
        raise PostgresError("pg_controldata", None, [f"missing or invalid value in its output: {error}"]) from error


def _control(value: dict[str, str]) -> ControlData:
    return ControlData(
        system_identifier=value["Database system identifier"],
        state=ControlState(value["Database cluster state"]),
        checkpoint_lsn=parse_lsn(value["Latest checkpoint location"]),
        timeline=int(value["Latest checkpoint's TimeLineID"]),
        min_recovery_lsn=parse_lsn(value["Minimum recovery ending location"]),
        min_recovery_timeline=int(value["Min recovery ending loc's timeline"]),
        checksums=int(value["Data page checksum version"]) != 0,
        wal_log_hints=value["wal_log_hints setting"] == "on",
        wal_segment_bytes=int(value["Bytes per WAL segment"]),
        max_connections=int(value["max_connections setting"]),
        max_worker_processes=int(value["max_worker_processes setting"]),
        max_wal_senders=int(value["max_wal_senders setting"]),
        max_prepared_xacts=int(value["max_prepared_xacts setting"]),
        max_locks_per_xact=int(value["max_locks_per_xact setting"]),
        wal_was_reset=value.get("wal_level setting") == "minimal",
    )
