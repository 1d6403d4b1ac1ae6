"""Read the running PostgreSQL's settings, their origin, and the causes of its recent checkpoints."""

import re
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path

from appliance.features.tune.rules.formulas import Host, megabytes
from appliance.features.tune.rules.proposal import ASK_LIMIT_S, NAMES, Setting, Survey
from appliance.frozen import replace
from appliance.postgres.client.database import Database
from appliance.postgres.config.include import INCLUDE_FILE, MAIN_FILE
from appliance.postgres.log.entries import Entry
from appliance.postgres.log.files import last_entries

_SETTINGS = """
SELECT name, current_setting(name),
  CASE WHEN unit LIKE '%B' THEN pg_size_bytes(current_setting(name)) / 1048576.0
    WHEN vartype = 'integer' THEN setting::numeric ELSE 0 END, file, written
FROM pg_settings LEFT JOIN (
  SELECT DISTINCT ON (1) lower(name) AS name, sourcefile AS file, setting AS written
  FROM pg_file_settings ORDER BY 1, seqno DESC
) AS files USING (name) WHERE name = ANY (string_to_array($1, ','))
"""
_WAL = """
SELECT pg_size_bytes(current_setting('wal_segment_size')) >> 20, count(*), pg_is_in_recovery()
FROM pg_ls_dir('pg_wal') AS name WHERE length(name) = 24
"""
_LOG_TAIL_BYTES = 1 << 20
_RECENT = 20


def survey(server: Database, host: Host, log: tuple[Path, str], in_node_file: Collection[str]) -> Survey:
    """`log` is the current file and its format. Raises PostgresError."""
    with server.session(ASK_LIMIT_S) as ask:
        rows = ask(_SETTINGS, ",".join(NAMES))
        ((segment, segments, in_recovery),) = ask(_WAL)
    tail = list[Entry]()
    with suppress(OSError):  # the log may be just being rotated
        tail = last_entries(*log, _LOG_TAIL_BYTES) if in_recovery == "f" else []
    of_initdb = {"shared_buffers": "128MB", "max_wal_size": megabytes(64 * int(segment))}
    settings = {}
    for name, text, amount, path, written in sorted(rows, key=lambda row: NAMES.index(row[0])):
        file = Path(path).name
        if file == INCLUDE_FILE or (file == MAIN_FILE and written == of_initdb.get(name)):
            file = "node.yml" if name in in_node_file else ""
        settings[name] = Setting(text, float(amount), file)
    host = replace(host, segment_mb=int(segment), wal_room_mb=host.wal_room_mb + int(segment) * int(segments))
    return Survey(host, "", settings, *count_checkpoints(tail))


def count_checkpoints(log: list[Entry]) -> tuple[int, int]:
    """Count the recent checkpoints since max_wal_size was changed, and those that WAL has forced.

    PostgreSQL's statistics do not tell them from the checkpoints of backups and switchovers.
    """
    causes, warnings = list[str](), list[str]()
    for message in (entry.message for entry in log if not entry.role and not entry.part("STATEMENT")):
        if message.startswith('parameter "max_wal_size" changed'):
            causes = []
            warnings = []
        elif found := re.match(r"checkpoint starting:([a-z -]*)", message):
            causes.append(found[1])
        elif message.startswith("checkpoints are occurring too frequently"):
            warnings.append("wal")
    causes = (causes or warnings)[-_RECENT:]
    return len(causes), sum("wal" in cause.split() for cause in causes)
