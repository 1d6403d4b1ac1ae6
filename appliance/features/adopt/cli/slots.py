"""Leave a server with the replication slots that it had before the adoption. Any other would retain WAL for ever."""

import sys
import time
from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import closing, suppress
from pathlib import Path

from appliance.cli.term.output import say
from appliance.cluster.names import slot_name
from appliance.features.adopt.managers import host
from appliance.features.adopt.server import local_conninfo
from appliance.ha.model.backup.archiving import ARCHIVE_SLOT
from appliance.postgres.client.connection import Row, SqlConnection
from appliance.postgres.util.errors import PostgresError

_LIMIT_S = 15.0
_QUERY_LIMIT_S = 5.0
_POLL_S = 0.1
_LIST = "SELECT slot_name, active FROM pg_replication_slots WHERE slot_type = 'physical' AND NOT temporary"
_CREATE = "SELECT pg_create_physical_replication_slot($1::name, true)"
_DROP = "SELECT pg_drop_replication_slot($1::name)"
_UPSTREAM = (
    "SELECT current_setting('primary_slot_name'), (SELECT pid FROM pg_stat_wal_receiver WHERE status = 'streaming')"
    " WHERE pg_is_in_recovery()"
)


def appliance_slots(members: Iterable[str]) -> set[str]:
    return {*map(slot_name, members), ARCHIVE_SLOT}


def read(data_dir: Path) -> dict[str, bool]:
    """Return whether each physical slot is in use. Raises PostgresError."""
    return {name or "": active == "t" for name, active in _ask(data_dir, _LIST)}


def wait_until_dropped(data_dir: Path, names: Collection[str]) -> None:
    """Give the node time to drop each slot once its standby has let go of it."""
    until_s = time.monotonic() + _LIMIT_S
    while time.monotonic() < until_s:
        with suppress(PostgresError):
            if read(data_dir).keys().isdisjoint(names):
                return
        time.sleep(_POLL_S)


def restore(
    data_dir: Path, names: set[str], old_names: set[str], earlier: Mapping[str, bool] | None, *, same_roles: bool
) -> list[str]:
    """Drop those of `names` that the adoption has added, and create those again that a standby used before it.

    The same roles add `old_names`: the node creates them all on the primary, also that of a cascading standby.
    Without `earlier`, which is the result of `read` before the adoption, nothing is changed.
    Return the error and the steps that it leaves to the operator, or no lines after a success.
    """
    restored = names | old_names if same_roles else names
    added = set() if earlier is None else restored - earlier.keys()
    needed = {name for name in restored if earlier and earlier.get(name) and same_roles}
    until_s = time.monotonic() + _LIMIT_S
    while True:
        try:
            present = _change(data_dir, added, needed)
        except PostgresError as error:
            if time.monotonic() > until_s:
                return _explain_failure(error, added if earlier is not None else names, needed)
            time.sleep(_POLL_S)
        else:
            if kept := ", ".join(sorted((present & names) - needed)):
                say(sys.stderr, f"  kept the slots {kept}, which may be older than the adoption; drop the unused ones")
            return []


def check_upstream(data_dir: Path, names: set[str]) -> list[str]:
    """Return the lines that explain it if a standby uses one of these slots, and does not stream.

    The node drops such a slot, and the upstream's undo creates it again only if the release has recorded it.
    """
    until_s = time.monotonic() + _LIMIT_S
    last_receiver = None
    while True:
        try:
            rows = _ask(data_dir, _UPSTREAM)
        except PostgresError as error:
            lines = [f"  cannot check that this server streams: {error}"]
        else:
            slot, receiver = rows[0] if rows else (None, None)
            # A receiver counts as streaming for a moment before its upstream refuses the slot.
            streams = receiver is not None and receiver == last_receiver
            if slot not in names or streams:
                return []
            last_receiver = receiver
            lines = [
                f"  this standby does not stream through its slot {slot}",
                "  run the undo on its upstream, or create that physical slot there; the server's log has the cause",
            ]
        if time.monotonic() > until_s:
            return lines
        time.sleep(_POLL_S)


def _change(data_dir: Path, drop: set[str], create: set[str]) -> set[str]:
    """Return the slots afterwards. Raises PostgresError, also for a slot that is in use."""
    slots = read(data_dir)
    for name in create - slots.keys():
        _ask(data_dir, _CREATE, (name,))
    for name in sorted(drop & slots.keys(), key=slots.__getitem__):
        _ask(data_dir, _DROP, (name,))
    return set(read(data_dir))


def _explain_failure(error: PostgresError, drop: set[str], create: set[str]) -> list[str]:
    lines = [f"  {error}"]
    if drop:
        lines.append(f"  drop the replication slots {', '.join(sorted(drop))}, if they exist and are unused")
    if create:
        lines.append(f"  create the physical slots {', '.join(sorted(create))}, if they are missing")
    return lines


def _ask(data_dir: Path, statement: str, parameters: Sequence[str] = ()) -> list[Row]:
    until_s = time.monotonic() + _QUERY_LIMIT_S
    with (
        host.as_owner(data_dir),
        closing(SqlConnection.connect_with_reserve(local_conninfo(data_dir), until_s)) as session,
    ):
        return session.ask(statement, parameters, until_s)
