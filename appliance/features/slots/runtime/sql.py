"""The statements for logical slots. Most need a session in the slot's database, which is short so as not to block
DROP DATABASE."""

import json
import re
import secrets
import time
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

from appliance.cluster.lsn import format_lsn, parse_lsn
from appliance.cluster.slots.values import SlotSpec
from appliance.features.slots.rules.copies import LocalSlot
from appliance.frozen import frozen
from appliance.node.slots.marks import read_mark, slot_directory
from appliance.node.slots.promotion import (
    CONNECT_LIMIT_S,
    END_READER,
    WORKER,
)
from appliance.postgres.client.connection import SqlConnection, lacks_connection
from appliance.postgres.client.long_statement import ask_long
from appliance.postgres.client.monitor import Monitor
from appliance.postgres.client.session import open_session
from appliance.postgres.util.errors import PostgresError

WORK_LIMIT_S = 3600.0
"""Without progress. Creating a slot waits for every running transaction, and an advance may decode much WAL."""
_START = re.compile(r'\s*START_REPLICATION\s+SLOT\s+"?(\w+)"?\s+LOGICAL\s+([0-9A-F]+/[0-9A-F]+)', re.IGNORECASE)
_POLL = f"""
SELECT json_build_object(
  'in_recovery', pg_is_in_recovery(),
  'end_lsn', CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_flush_lsn() END,
  'listed', current_setting('synchronized_standby_slots', true),
  'databases', (SELECT json_object_agg(oid, datname) FROM pg_database),
  'slots', (SELECT jsonb_agg(to_jsonb(s) || jsonb_build_object(
      'own', a.application_name = '{WORKER}', 'command', CASE WHEN a.backend_type = 'walsender' THEN a.query END))
    FROM pg_replication_slots AS s LEFT JOIN pg_stat_activity AS a ON a.pid = s.active_pid))
"""  # noqa: S608


@frozen
class Polled:
    in_recovery: bool
    end_lsn: int
    databases: Mapping[int, str]
    slots: Mapping[str, LocalSlot]
    creating: frozenset[str]
    """the logical slots, including temporary ones, that wait for their start position"""
    pins: Mapping[str, int]
    """the catalog_xmin of the physical slots"""
    started: Mapping[str, int]
    """the LSN that each walsender's consumer asked to start at"""
    held_at_lsn: int | None
    """how far a slot with the `failover` flag may go; None if slots are not held back"""


def poll(monitor: Monitor, data_dir: Path) -> Polled:
    ((text,),) = monitor.execute(_POLL)
    found = json.loads(text or "")
    rows = {row["slot_name"]: row for row in found["slots"] or ()}
    logical = {name: row for name, row in rows.items() if row["slot_type"] == "logical"}
    creating = frozenset(name for name, row in logical.items() if not row["confirmed_flush_lsn"])
    listed = () if found["in_recovery"] else re.findall(r"\w+", found["listed"] or "")
    commands = (_START.match(row["command"] or "") for row in logical.values())
    return Polled(
        in_recovery=found["in_recovery"],
        end_lsn=_lsn(found["end_lsn"]),
        databases={int(oid): name for oid, name in found["databases"].items()},
        slots={n: _slot(row, data_dir) for n, row in logical.items() if n not in creating and not row["temporary"]},
        creating=creating,
        pins={
            name: int(row["catalog_xmin"]) for name, row in rows.items() if name not in logical and row["catalog_xmin"]
        },
        started={command[1]: parse_lsn(command[2].upper()) for command in commands if command},
        held_at_lsn=min((_lsn(rows.get(name, {}).get("restart_lsn")) for name in listed), default=None),
    )


def _slot(row: Mapping[str, Any], data_dir: Path) -> LocalSlot:
    return LocalSlot(
        name=row["slot_name"],
        spec=SlotSpec(row["database"] or "", row["plugin"], row["two_phase"]),
        database_oid=int(row["datoid"]),
        confirmed_lsn=_lsn(row["confirmed_flush_lsn"]),
        restart_lsn=_lsn(row["restart_lsn"]),
        catalog_xmin=int(row["catalog_xmin"] or 0),
        read=row["active"] and row["own"] is False,
        invalid=bool(row["wal_status"] == "lost" or row.get("conflicting") or row.get("invalidation_reason")),
        failover=bool(row.get("failover")),
        mark=read_mark(slot_directory(data_dir, row["slot_name"])),
    )


def _lsn(text: str | None) -> int:
    return parse_lsn(text) if text else 0


def drop(monitor: Monitor, slot: LocalSlot) -> None:
    """Drop a slot and disconnect its consumer. Raise PostgresError if it is still in use."""
    if slot.read:
        monitor.execute(END_READER, [slot.name, WORKER, "1000"])
    monitor.drop_slot(slot.name)


def end_workers(monitor: Monitor) -> None:
    monitor.execute("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = $1", [WORKER])


def yield_to_replay(monitor: Monitor) -> None:
    """Terminate the workers that create a slot if replay has a conflict. They hold a snapshot, and wait for replay."""
    monitor.execute(
        "SELECT pg_terminate_backend(pid) FROM pg_replication_slots JOIN pg_stat_activity ON pid = active_pid"
        " WHERE application_name = $1 AND confirmed_flush_lsn IS NULL AND EXISTS"
        " (SELECT FROM pg_stat_activity WHERE backend_type = 'startup' AND wait_event LIKE 'RecoveryConflict%')",
        [WORKER],
    )


class Session:
    """A worker's session in one database. Its methods may take long, and raise PostgresError."""

    def __init__(self, wire: SqlConnection) -> None:
        self._wire = wire

    def _ask(self, sql: str, *parameters: str) -> str | None:
        rows = ask_long(self._wire, sql, parameters, WORK_LIMIT_S)
        return rows[0][0] if rows else None

    def create(self, name: str, spec: SlotSpec) -> None:
        create = "SELECT pg_create_logical_replication_slot($1, $2, false, $3)"
        self._ask(create, name, spec.plugin, str(spec.two_phase))

    def load(self, plugin: str) -> None:
        """An advance does not need the plugin, so nothing else would show that it is missing or not allowed."""
        allowed = self._ask("SELECT current_setting('output_plugin_libraries', true)")  # older minor releases lack it
        if allowed is not None and plugin not in {name.strip().strip('"') for name in allowed.split(",")}:
            raise PostgresError(f"output_plugin_libraries does not list {plugin}")
        self._ask(self._ask("SELECT format('LOAD %L', $1::text)", plugin) or "")

    def advance(self, name: str, lsn: int) -> None:
        """Do nothing if a consumer has taken the slot or moved it further meanwhile."""
        advance = "SELECT pg_replication_slot_advance(slot_name, $2) FROM pg_replication_slots"
        self._ask(f"{advance} WHERE slot_name = $1 AND NOT active AND confirmed_flush_lsn <= $2", name, format_lsn(lsn))

    def copy(self, donor: str, name: str, plugin: str, lsn: int) -> None:
        """Create `name` at `lsn`. A temporary copy comes first, because a consumer may be moving the donor."""
        draft, target = f"appliance_draft_{secrets.token_hex(4)}", format_lsn(lsn)
        copy = "SELECT lsn FROM pg_copy_logical_replication_slot($1, $2, $3, $4)"
        if _lsn(self._ask(copy, donor, draft, "true", plugin)) > lsn:
            raise PostgresError(f"slot {donor} has moved on")
        self._ask("SELECT pg_replication_slot_advance($1, $2)", draft, target)
        self._ask(copy, draft, name, "false", plugin)
        self._ask("SELECT pg_drop_replication_slot($1)", draft)


@contextmanager
def session(monitor: Monitor, database: str) -> Iterator[Session]:
    """Callable from any thread."""
    # Each advance would log two lines. The report has the errors.
    options = ("statement_timeout=0", "lock_timeout=0", "log_min_messages=fatal")
    conninfo = monitor.conninfo(*options, dbname=database, application_name=WORKER)
    try:
        wire = open_session(conninfo, time.monotonic() + CONNECT_LIMIT_S)
    except PostgresError as error:
        if not lacks_connection(error):
            raise
        wire = open_session(f"{conninfo} replication=database", time.monotonic() + CONNECT_LIMIT_S, plain=True)
    with closing(wire):
        yield Session(wire)
