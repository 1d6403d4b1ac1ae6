"""Find the archived segment that creates a tablespace (R18)."""

from contextlib import suppress

from appliance.features.backup.jobs.archived_wal import ArchivedWal, UnreadableError
from appliance.features.backup.repository import Repository
from appliance.features.backup.windows import History
from appliance.postgres.util.binaries import Binaries

_LIMIT_S = 30.0
"""The search normally covers the WAL of a few seconds. A replay that meets an unknown one is stopped by its guard."""


def creating_segment(repository: Repository, binaries: Binaries, history: History, segments: range) -> int | None:
    """Return the first one. The search begins with the newest, which is the likeliest."""
    wal, earliest = ArchivedWal(repository, binaries, _LIMIT_S), None
    with suppress(TimeoutError):
        for segment in reversed(segments):
            with suppress(UnreadableError):  # the window ends there anyway
                if any(text.startswith("CREATE ") for _, text in wal.records(history, segment, "Tablespace")):
                    earliest = segment
    return earliest
