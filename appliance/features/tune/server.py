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
from appliance.postgres.util.errors import PostgresError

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
_LOG_TAIL = """
SELECT encode(pg_read_binary_file(file, greatest(0, (pg_stat_file(file)).size - 1048576), 1048576), 'escape')
FROM coalesce(pg_current_logfile(), $1) AS file
"""
_RECENT = 20


def survey(server: Database, host: Host, log: Path, in_node_file: Collection[str]) -> Survey:
    """PostgreSQL reads the files, because a query has a timeout. Raises PostgresError."""
    with server.session(ASK_LIMIT_S) as ask:
        rows, tail = ask(_SETTINGS, ",".join(NAMES)), ""
        ((segment, segments, in_recovery),) = ask(_WAL)
        with suppress(PostgresError):  # the log may be elsewhere, or just being rotated
            tail = ask(_LOG_TAIL, str(log))[0][0] if in_recovery == "f" else ""
    of_initdb = {"shared_buffers": "128MB", "max_wal_size": megabytes(64 * int(segment))}
    settings = {}
    for name, text, amount, path, written in sorted(rows, key=lambda row: NAMES.index(row[0])):
        file = Path(path).name
        if file == INCLUDE_FILE or (file == MAIN_FILE and written == of_initdb.get(name)):
            file = "node.yml" if name in in_node_file else ""
        settings[name] = Setting(text, float(amount), file)
    host = replace(host, segment_mb=int(segment), wal_room_mb=host.wal_room_mb + int(segment) * int(segments))
    return Survey(host, "", settings, *count_checkpoints(tail))


def count_checkpoints(log: str) -> tuple[int, int]:
    """Count the recent checkpoints since max_wal_size was changed, and those that WAL has forced.

    PostgreSQL's statistics do not tell them from the checkpoints of backups and switchovers.
    """
    recent = log.rpartition('parameter "max_wal_size" changed')[2]
    causes = re.findall(r"checkpoint starting:([a-z -]*)", recent)
    causes = (causes or ["wal"] * recent.count("checkpoints are occurring too frequently"))[-_RECENT:]
    return len(causes), sum("wal" in cause.split() for cause in causes)
