"""The status query that the node runs on every poll, and its result as frozen values."""

import json
from collections.abc import Mapping
from dataclasses import field
from typing import Any

from appliance.cluster.lsn import parse_lsn
from appliance.frozen import frozen, replace
from appliance.postgres.config import modules
from appliance.postgres.config.credentials import EXPORTER_ROLE, METRICS_ROLE, REPLICATION_ROLE, REWIND_ROLE
from appliance.postgres.config.pending_restart import FixedParameter
from appliance.postgres.config.settings import (
    ADMITS,
    CONFIG_VERSION,
    HELD,
    ON_COMMAND_LINE,
    READER_ROLE,
    SUPERUSER,
    SYNC_NAMES,
    SYNC_VERSION,
)

SHOWN_SYNC_VERSION = f"""
CASE WHEN current_setting('{SYNC_NAMES}', true) = current_setting('synchronous_standby_names')
  THEN current_setting('{SYNC_VERSION}', true) END
"""
"""NULL if the version was never set, or the loaded names differ from those written with it.

That happens after ALTER SYSTEM, or if PostgreSQL rejected the names: a reload with one bad value still applies all
others, including the version.
"""

APPLICATIONS = f"""
FROM pg_stat_activity WHERE backend_type IN ('client backend', 'walsender') AND datid IS NOT NULL
  AND pid <> pg_backend_pid() AND usename NOT IN ('{REPLICATION_ROLE}', '{REWIND_ROLE}')
  AND (client_addr IS NOT NULL OR usename NOT IN ('{SUPERUSER}', '{METRICS_ROLE}', '{EXPORTER_ROLE}', '{READER_ROLE}'))
"""
"""The sessions that a closed connection gate (R5a) would reject. A session has no user name during authentication."""
CONNECTING = "connecting"
"""pg_stat_wal_receiver omits a WAL receiver until it has connected, but that one can still confirm commits (R6)."""
_OF_MODULES = (modules.COMMIT_WAIT_PARAMETER, modules.READ_LEASE_PARAMETER)
_NAMES = ", ".join(f"'{name}'" for name in (*ON_COMMAND_LINE, *_OF_MODULES))

LOOK = f"""
SELECT row_to_json(seen) FROM (
  SELECT
    r.in_recovery,
    CASE WHEN NOT r.in_recovery THEN pg_walfile_name(pg_current_wal_lsn()) END AS wal_file,
    CASE WHEN NOT r.in_recovery THEN pg_current_wal_flush_lsn() END AS flushed_lsn,
    CASE WHEN r.in_recovery THEN pg_last_wal_receive_lsn() END AS received_lsn,
    CASE WHEN r.in_recovery THEN pg_last_wal_replay_lsn() END AS replayed_lsn,
    CASE WHEN r.in_recovery THEN extract(epoch FROM pg_last_xact_replay_timestamp()) END AS replay_timestamp,
    CASE WHEN r.in_recovery THEN pg_get_wal_replay_pause_state() END AS replay_pause,
    CASE WHEN r.in_recovery AND pg_get_wal_replay_pause_state() <> 'not paused'
      THEN (SELECT json_object_agg(name, setting::int) FROM pg_settings WHERE name IN (
        'max_connections', 'max_worker_processes', 'max_wal_senders', 'max_prepared_transactions',
        'max_locks_per_transaction')) END AS paused_with,
    extract(epoch FROM pg_postmaster_start_time()) AS postmaster_start_time,
    CASE WHEN r.in_recovery
      THEN (SELECT wait_event FROM pg_stat_activity WHERE backend_type = 'startup') END AS replay_waits_for,
    current_setting('primary_conninfo') AS primary_conninfo,
    extract(epoch FROM current_setting('recovery_min_apply_delay')::interval) AS apply_delay_s,
    current_setting('archive_mode') AS archive_mode,
    current_setting('restore_command') AS restore_command,
    current_setting('synchronous_standby_names') AS synchronous_standby_names,
    current_setting('synchronized_standby_slots', true) AS synchronized_slots,
    {SHOWN_SYNC_VERSION} AS sync_version,
    current_setting('{CONFIG_VERSION}', true) AS config_version,
    current_setting('appliance.refuses_writes', true) AS refuses_writes,
    current_setting('{modules.SESSIONS_PARAMETER}', true) AS session_module,
    current_setting('{modules.SESSIONS_REVISION_PARAMETER}', true) AS session_module_revision,
    current_setting('{ADMITS}', true) AS admits, current_setting('{HELD}', true) AS held,
    (SELECT count(*) {APPLICATIONS}) AS applications,
    pg_snapshot_xmax(pg_current_snapshot()) AS transactions,
    pg_postmaster_start_time()::text AS server,
    CASE WHEN pg_postmaster_start_time()::text IS DISTINCT FROM $2
        OR NOT EXISTS (SELECT FROM pg_stat_get_activity(NULL) WHERE wait_event LIKE 'ControlFile%')
      THEN (SELECT json_build_object('checkpoint_timeline', c.timeline_id, 'redo_lsn', c.redo_lsn,
          'recovery_timeline', v.min_recovery_end_timeline)
        FROM pg_control_checkpoint() AS c, pg_control_recovery() AS v) END AS control,
    pg_size_bytes(current_setting('shared_buffers')) AS buffer_bytes,
    CASE WHEN r.in_recovery THEN coalesce(
      (SELECT row_to_json(w) FROM (SELECT pid, status, received_tli FROM pg_stat_wal_receiver) AS w),
      (SELECT json_build_object('pid', pid, 'status', '{CONNECTING}')
        FROM pg_stat_activity WHERE backend_type = 'walreceiver' LIMIT 1)) END AS receiver,
    (SELECT json_agg(sender) FROM (
      SELECT pid, usename, application_name, client_addr, state, sync_state, sync_priority, flush_lsn
      FROM pg_stat_replication WHERE pid <> pg_backend_pid()
    ) AS sender) AS walsenders,
    (SELECT json_agg(slot) FROM (
      SELECT slot_name, slot_type, active, active_pid, wal_status, restart_lsn,
        xmin IS NOT NULL OR catalog_xmin IS NOT NULL AS has_xmin, database,
        CASE WHEN NOT temporary AND confirmed_flush_lsn IS NOT NULL THEN plugin END AS plugin,
        CASE WHEN slot_type = 'logical' THEN to_jsonb(s) -> 'failover' END AS failover
      FROM pg_replication_slots AS s
    ) AS slot) AS slots,
    pg_conf_load_time()::text AS conf_load_time,
    CASE WHEN pg_conf_load_time()::text IS DISTINCT FROM $1
      THEN (SELECT json_agg(fixed) FROM (
        SELECT name, current_setting(name) AS running, pending_restart AS pending,
          CASE WHEN pending_restart
            THEN coalesce(
              (SELECT f.setting FROM pg_file_settings AS f WHERE f.name = s.name ORDER BY f.seqno DESC LIMIT 1),
              boot_val, '')
          END AS filed
        FROM pg_settings AS s WHERE pending_restart OR name IN ({_NAMES})
      ) AS fixed) END AS fixed
  FROM (SELECT pg_is_in_recovery() AS in_recovery) AS r
) AS seen
"""  # noqa: S608
"""$1 is the configuration load time for which pending restarts are already known.

pg_settings costs more than all the rest, so it is read only after a reload. PostgreSQL never marks command-line
parameters as pending, because no file overrides them.

$2 is the start time of the server whose control data are already known. They are not read again while a process syncs
that file or waits for its lock, which on a busy disk would block the query, and with it the member's vote.
"""


UNKNOWN_SYNC_VERSION = -1
COPY_NAME = "appliance_copy"
"""The application_name of pg_basebackup, which could confirm commits under the member's own name."""

_WAITS_FOR_WAL = {"RecoveryWalStream", "RecoveryRetrieveRetryInterval"}
"""Waits for the WAL receiver or for the next retry: https://www.postgresql.org/docs/current/monitoring-stats.html"""


@frozen
class WalSender:
    pid: int
    user: str
    application_name: str
    client_addr: str
    """Empty for a Unix socket connection."""
    state: str
    sync_state: str
    sync_priority: int
    flushed_lsn: int
    """The flush position that the standby has reported; 0 before its first report, and between two timelines."""


@frozen
class Slot:
    name: str
    physical: bool
    active: bool
    wal_status: str
    """One of reserved, extended, unreserved and lost; empty if the slot reserves no WAL."""
    restart_lsn: int | None = None
    """The slot retains WAL from this position; None if it retains none."""
    active_pid: int = 0
    has_xmin: bool = False
    database: str = ""
    failover: bool = False
    """PostgreSQL 17 holds only logical slots with this flag back."""
    plugin: str = ""
    """Empty for a slot that is physical, temporary, or still being created."""


@frozen
class ServerStatus:
    in_recovery: bool
    timeline: int
    """On a primary, the current timeline. On a standby, the newest known to the WAL receiver or control file."""
    flushed_lsn: int | None
    """Set on a primary only."""
    received_lsn: int | None
    """Set on a standby only. Kept after the WAL receiver exits; None if none has run since the start."""
    replayed_lsn: int | None
    """Set on a standby only."""
    replay_timestamp: float | None
    """Time of the last replayed commit by the primary's clock, in seconds since 1970."""
    replay_paused: bool
    replay_waits: bool
    """The startup process waits for more WAL, so all local WAL has been replayed (R6, T2)."""
    receiver: str | None
    """The status of the WAL receiver, such as streaming; None if there is no receiver."""
    walsenders: tuple[WalSender, ...]
    slots: tuple[Slot, ...]
    server_version: int
    """For example 150018."""
    postmaster_start_time: float
    """In seconds since 1970."""
    fixed: tuple[FixedParameter, ...]
    """Parameters that change only with a restart: those on the command line, and any that are pending one."""
    primary_conninfo: str
    sync_version: int
    """The version of the loaded synchronous set; UNKNOWN_SYNC_VERSION if the appliance did not write it."""
    checkpoint_timeline: int
    """The timeline of the last checkpoint. It must equal `timeline` before this server is a pg_rewind source (R15)."""
    redo_lsn: int = 0
    """The redo position of the last checkpoint or restartpoint."""
    config_version: str = ""
    """The loaded value of `appliance.config_version`."""
    refuses_writes: bool = False
    """The loaded value of `appliance.refuses_writes`."""
    admits: bool = True
    """The loaded value of `appliance.admits`. A server that was started without it has no connection gate."""
    holds_clients: bool = False
    applications: int = 0
    """Application sessions that remain from before the connection gate closed; 0 while it is open."""
    paused_with: Mapping[str, int] = field(default_factory=dict)
    """While replay is paused: the standby's values of the parameters that must be at least the primary's."""
    restore_command: str = ""
    synchronous_standby_names: str = ""
    conf_load_time: str = ""
    """When PostgreSQL last loaded its configuration files."""
    connections: int = 0
    """The number of application sessions."""
    transactions: int = 0
    """Finished write transactions, counted by transaction ID: in release 14, pg_stat_database can block the query."""
    receiver_pid: int = 0
    archive_mode: str = "off"
    synchronized_slots: str = ""
    apply_delay_s: float = 0.0
    buffer_bytes: int = 0
    replay_delayed: bool = False
    session_module: str = ""
    """The status that the session module shows; empty if it is not loaded."""
    session_module_revision: str = ""

    @property
    def position_lsn(self) -> int:
        """The end of WAL: the flush position on a primary, the later of received and replayed on a standby."""
        return max(lsn or 0 for lsn in (self.flushed_lsn, self.received_lsn, self.replayed_lsn))

    @property
    def streaming(self) -> bool:
        return self.receiver == "streaming"


@frozen
class StatusCache:
    """Values that one status query keeps for the next."""

    conf_load_time: str | None = None
    fixed: tuple[FixedParameter, ...] = ()
    server: str | None = None
    control: Mapping[str, Any] = field(default_factory=dict)

    def for_new_session(self) -> "StatusCache":
        return StatusCache(server=self.server, control=self.control)


def read_answer(answer: str, known: StatusCache, server_version: int) -> tuple[ServerStatus, StatusCache]:
    """Parse the result of LOOK, which must have been run with `known.conf_load_time` and `known.server`."""
    row: dict[str, Any] = json.loads(answer)
    receiver = row["receiver"]
    if row["conf_load_time"] != known.conf_load_time:
        known = replace(known, conf_load_time=row["conf_load_time"], fixed=tuple(map(_fixed, row["fixed"] or ())))
    if row.get("control"):
        known = replace(known, server=row["server"], control=row["control"])
    row |= known.control
    seen = ServerStatus(
        in_recovery=row["in_recovery"],
        timeline=_timeline(row),
        flushed_lsn=_lsn(row["flushed_lsn"]),
        received_lsn=_lsn(row["received_lsn"]),
        replayed_lsn=_lsn(row["replayed_lsn"]),
        replay_timestamp=row["replay_timestamp"],
        replay_waits=row["replay_waits_for"] in _WAITS_FOR_WAL,
        replay_paused=row["replay_pause"] not in {None, "not paused"},
        receiver=(receiver["status"] or "") if receiver else None,
        walsenders=tuple(_walsender(sender) for sender in row["walsenders"] or ()),
        slots=tuple(_slot(slot) for slot in row["slots"] or ()),
        server_version=server_version,
        postmaster_start_time=row["postmaster_start_time"],
        fixed=known.fixed,
        primary_conninfo=row["primary_conninfo"],
        sync_version=read_sync_version(row["sync_version"]),
        config_version=row.get("config_version") or "",
        refuses_writes=row.get("refuses_writes") == "on",
        holds_clients=bool(row.get("held")),
        admits=row.get("admits") != "off",
        applications=row.get("applications", 0) if row.get("admits") == "off" else 0,
        connections=row.get("applications", 0),
        transactions=int(row.get("transactions", 0)),
        checkpoint_timeline=row["checkpoint_timeline"],
        paused_with=row.get("paused_with") or {},
        restore_command=row.get("restore_command") or "",
        synchronous_standby_names=row.get("synchronous_standby_names") or "",
        redo_lsn=parse_lsn(row["redo_lsn"]),
        conf_load_time=row["conf_load_time"],
        receiver_pid=(receiver or {}).get("pid") or 0,
        replay_delayed=row["replay_waits_for"] == "RecoveryApplyDelay",
        apply_delay_s=float(row.get("apply_delay_s", 0)),
        buffer_bytes=row.get("buffer_bytes", 0),
        archive_mode=row.get("archive_mode") or "off",
        synchronized_slots=row.get("synchronized_slots") or "",
        session_module=row.get("session_module") or "",
        session_module_revision=row.get("session_module_revision") or "",
    )
    return seen, known


def read_sync_version(shown: str | None) -> int:
    """Parse the result of SHOWN_SYNC_VERSION. A role or database setting of that name may hold any text."""
    return int(shown) if shown is not None and shown.isdecimal() else UNKNOWN_SYNC_VERSION


def _timeline(row: dict[str, Any]) -> int:
    if row["wal_file"]:
        return int(row["wal_file"][:8], 16)
    received: int = (row["receiver"] or {}).get("received_tli") or 0
    known: int = max(row["recovery_timeline"] or 0, row["checkpoint_timeline"])
    return max(received, known)


def _walsender(row: dict[str, Any]) -> WalSender:
    return WalSender(
        pid=row["pid"],
        user=row["usename"] or "",
        application_name=row["application_name"] or "",
        client_addr=row["client_addr"] or "",
        state=row["state"] or "",
        sync_state=row["sync_state"] or "",
        sync_priority=row["sync_priority"] or 0,
        flushed_lsn=0 if row["state"] == "startup" else _lsn(row["flush_lsn"]) or 0,
    )


def _fixed(row: dict[str, Any]) -> FixedParameter:
    return FixedParameter(row["name"], row["running"], row["filed"] if row["pending"] else None)


def _slot(row: dict[str, Any]) -> Slot:
    return Slot(
        name=row["slot_name"],
        physical=row["slot_type"] == "physical",
        active=row["active"],
        wal_status=row["wal_status"] or "",
        restart_lsn=_lsn(row.get("restart_lsn")),
        active_pid=row.get("active_pid") or 0,
        has_xmin=bool(row.get("has_xmin")),
        database=row.get("database") or "",
        plugin=row.get("plugin") or "",
        failover=bool(row.get("failover")),
    )


def _lsn(text: str | None) -> int | None:
    return None if text is None else parse_lsn(text)
