"""Find the archived segment that creates a tablespace which the newest backup lacks (R18)."""

from collections.abc import Collection
from contextlib import suppress

from appliance.cluster.backup.values import Backup
from appliance.features.backup.jobs.archived_wal import ArchivedWal, UnreadableError
from appliance.features.backup.repository import Repository
from appliance.features.backup.windows import History
from appliance.postgres.util.binaries import Binaries

_LIMIT_S = 30.0
"""The search normally covers the WAL of a few seconds. A replay that meets an unknown one is stopped by its guard."""


def creating_segment(
    repository: Repository, binaries: Binaries, history: History, backup: Backup, oids: Collection[str], span: range
) -> int | None:
    """Search the segment numbers of `span`, newest first. `oids` are the tablespaces that this host has."""
    wanted = set(oids) - repository.tablespaces(backup.label) if span else set()
    wal, earliest = ArchivedWal(repository, binaries, _LIMIT_S), None
    with suppress(TimeoutError):
        for segment in reversed(span):
            if not wanted:
                break
            with suppress(UnreadableError):  # the window ends there anyway
                records = (text.split() for _, text in wal.records(history, segment, "Tablespace"))
                if created := {words[1] for words in records if words[0] == "CREATE"}:
                    wanted, earliest = wanted - created, segment
    return earliest
