"""Leave a server with the replication slots that it had before the adoption. Any other would retain WAL for ever."""

import sys
import time
from collections.abc import Collection, Iterable
from contextlib import closing, suppress
from pathlib import Path

from appliance.cli.term.output import say
from appliance.cluster.names import slot_name
from appliance.features.adopt.managers import host
from appliance.features.adopt.server import local_conninfo, read_server
from appliance.ha.model.archiving import ARCHIVE_SLOT
from appliance.postgres.client.connection import SqlConnection
from appliance.postgres.util.errors import PostgresError

_LIMIT_S = 15.0
_POLL_S = 0.1
_CREATE = "SELECT pg_create_physical_replication_slot($1::name, true)"
_DROP = "SELECT pg_drop_replication_slot($1::name)"


def appliance_slots(members: Iterable[str]) -> set[str]:
    return {*map(slot_name, members), ARCHIVE_SLOT}


def wait_until_dropped(data_dir: Path, names: Collection[str]) -> None:
    """Give the node time to drop each slot once its standby has let go of it."""
    until_s = time.monotonic() + _LIMIT_S
    while time.monotonic() < until_s:
        with suppress(PostgresError), host.as_owner(data_dir):
            if read_server(data_dir).slots.keys().isdisjoint(names):
                return
        time.sleep(_POLL_S)


def restore(data_dir: Path, *, drop: Collection[str], create: Collection[str]) -> None:
    """Drop and create physical slots, and tell the operator what is left to do."""
    until_s = time.monotonic() + _LIMIT_S
    while True:
        try:
            with host.as_owner(data_dir):
                _change(data_dir, drop, create)
        except PostgresError as error:
            if time.monotonic() < until_s:
                time.sleep(_POLL_S)
                continue
            say(sys.stderr, f"  cannot restore this server's slots: {error}")
            if drop:
                say(sys.stderr, f"  drop the replication slots {', '.join(sorted(drop))} afterwards, if they exist")
            if create:
                say(
                    sys.stderr,
                    f"  create the physical slots {', '.join(sorted(create))}, if they are missing",
                )
        return


def _change(data_dir: Path, drop: Collection[str], create: Collection[str]) -> None:
    """Raises PostgresError, also for a slot that is in use."""
    slots = read_server(data_dir).slots
    changes = [(_CREATE, name) for name in create if name not in slots]
    changes += [(_DROP, name) for name in drop if slots.get(name) == "physical"]
    login, until_s = f"{local_conninfo(data_dir)} options='-c search_path=pg_catalog'", time.monotonic() + _LIMIT_S
    with closing(SqlConnection.connect_with_reserve(login, until_s, inherits=True)) as session:
        for statement, name in changes:
            session.ask(statement, (name,), until_s)
