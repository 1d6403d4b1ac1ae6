"""A replication client on the primary's own host, which confirms WAL without storing it (decision 0065).

It stands in for an empty synchronous set until the checkpointer has applied that. The messages are described in
https://www.postgresql.org/docs/current/protocol-replication.html
"""

import struct
import time
from contextlib import closing, suppress
from threading import Event, Thread

from appliance.cluster.lsn import parse_lsn
from appliance.postgres.client.monitor import ORDER_LIMIT_S, Monitor
from appliance.postgres.client.session import open_session
from appliance.postgres.config.settings import standby_names
from appliance.postgres.util.errors import PostgresError

APPLICATION_NAME = "appliance: no standby"
STANDBY_NAMES = standby_names(1, [APPLICATION_NAME], by_priority=False)
_REPLY_S = 0.1
"""Replies are repeated, because those before the reload that lists this client release no commit."""
_WAL_DATA = struct.Struct("!9xQ")
"""The start of XLogData, with the end of the WAL that the server has flushed."""
_STATUS = struct.Struct("!cQQQ9x")


class LocalConfirmer:
    """Runs in a thread from its creation until `stop`, or until the connection ends."""

    def __init__(self, monitor: Monitor) -> None:
        self._conninfo = monitor.conninfo(replication="database", application_name=APPLICATION_NAME)
        self._stopped = Event()
        self._thread = Thread(target=self._run, name="confirmer", daemon=True)
        with suppress(RuntimeError):  # out of threads: `running` shows it
            self._thread.start()

    @property
    def running(self) -> bool:
        return self._thread.is_alive()

    def stop(self) -> None:
        """Return at once. No WAL that is written after this call is confirmed (R8)."""
        self._stopped.set()

    def _run(self) -> None:
        until_s = time.monotonic() + ORDER_LIMIT_S
        with suppress(PostgresError), closing(open_session(self._conninfo, until_s, plain=True)) as wire:
            ((_, timeline, start, _),) = wire.ask("IDENTIFY_SYSTEM", (), until_s)
            wire.begin_stream(f"START_REPLICATION PHYSICAL {start} TIMELINE {timeline}", until_s)
            lsn = parse_lsn(start or "")
            while not self._stopped.is_set():  # checked after the position was read, and before it is confirmed
                wire.reply(_STATUS.pack(b"r", lsn, lsn, lsn), time.monotonic() + ORDER_LIMIT_S)
                for message in wire.stream_messages(_REPLY_S):
                    if bytes(message[:1]) == b"w":
                        (lsn,) = _WAL_DATA.unpack_from(message)
