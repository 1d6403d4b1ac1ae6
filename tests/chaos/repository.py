"""The rounds of `--backups`: requested backups, bursts of WAL, and a repository that no host can reach for a while."""

import threading
from collections.abc import Iterator
from contextlib import suppress

import psycopg

from appliance.postgres.wal.archive_spool import SPOOL
from tests.chaos.faults import Fault
from tests.chaos.field import Field
from tests.chaos.schedule import FaultKind
from tests.harness.node import Node

OUTAGE_LIMIT_S = 20.0
FULL_SHARE = 0.3
REQUEST = FaultKind("backup requested")
OUTAGE = FaultKind("repository unreachable", (2.0, 15.0))
SHARES = {REQUEST: 0.8, OUTAGE: 0.4}
"""of the random rounds, the share that gets each"""
BURST = FaultKind("burst of WAL", (2.0, 8.0))
BURST_SHARE, BURST_PAUSE_S = 0.6, 2.0
_BURST = """
SET statement_timeout = '10s';
SELECT pg_logical_emit_message(false, 'burst', ''), pg_switch_wal() FROM generate_series(1, 5)
"""
_BURSTS = 3
_CONFIRMED = f"""
WITH RECURSIVE files(path) AS (
  SELECT '{SPOOL}' UNION ALL SELECT path || '/' || pg_ls_dir(path, true, false) FROM files WHERE path !~ '[.]'
) SELECT right(path, 27) FROM files WHERE path ~ '[0-9A-F]{{24}}[.]ok$'
"""
LEFT_OUT = {
    "clock stepped": "commit times, backup labels and expiry follow the primary's clock, so a time is ambiguous"
}
"""with the reason. After a step forward, recovery to any later time stops at the first commit of that step."""


def backup_requested(field: Field, node: Node, pick: float) -> Iterator[None]:
    """It is refused while another backup runs or no primary archives. One that fails is retried by the cluster."""
    field.command(node, "backup", "now", "--no-wait", *(["--full"] if pick < FULL_SHARE else []))
    yield


def repository_unreachable(field: Field, node: Node, pick: float) -> Iterator[None]:
    """A timer ends it too: the round may be waiting for a switchover, which is refused while archiving fails."""
    repository = field.repository
    assert repository is not None
    timer = threading.Timer(OUTAGE_LIMIT_S, repository.chmod, (0o755,))
    repository.chmod(0)
    timer.start()
    try:
        yield
    finally:
        timer.cancel()
        repository.chmod(0o755)


def wal_burst(field: Field, node: Node, pick: float) -> Iterator[None]:
    """Keep the archiver behind, so that the round's other faults hit parallel pushes. Only a primary accepts it."""
    ended = threading.Event()
    field.bursts += 1

    def write(member: Node) -> None:
        for _ in range(_BURSTS):
            with suppress(psycopg.Error, OSError):
                member.order(_BURST)
            last = ended.wait(BURST_PAUSE_S)
            with suppress(psycopg.Error, OSError):
                field.pushed_in_parallel.update(name for (name,) in member.order(_CONFIRMED))
            if last:
                return

    for member in field.cluster.data():
        threading.Thread(target=write, args=(member,), daemon=True).start()
    try:
        yield
    finally:
        ended.set()


BACKUP_FAULTS: dict[FaultKind, Fault] = {REQUEST: backup_requested, OUTAGE: repository_unreachable, BURST: wal_burst}
