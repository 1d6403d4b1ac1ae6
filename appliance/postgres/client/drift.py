"""Find configuration drift: manual edits of one member's files that bypass the cluster configuration.

PostgreSQL reads the files for the node, because a query has a timeout and a read from a hung disk has none.
"""

import shutil
from pathlib import Path

from appliance.cluster.redaction import redacted_setting
from appliance.ha.model.observation import Drift
from appliance.postgres.client.monitor import ASIDE_LIMIT_S, Monitor
from appliance.postgres.config.include import INCLUDE_FILE, MAIN_FILE, REPLICATION_FILE

_UNREAD = ("pg_hba.conf", "pg_ident.conf")
_ORIGINAL = ".initdb"
BASELINES = tuple(f"{name}{_ORIGINAL}" for name in (MAIN_FILE, *_UNREAD))
_MOST = 32
"""The list is limited because it is sent with every report."""

_DRIFT = f"""
WITH files AS MATERIALIZED (
  SELECT file,
    string_to_array(encode(pg_read_binary_file(file, 0, 262144, true), 'escape'), chr(10)) AS present,
    string_to_array(encode(pg_read_binary_file(file || '{_ORIGINAL}', 0, 262144, true), 'escape'), chr(10)) AS original
  FROM unnest($1::text[]) AS file
), lines AS (
  SELECT replace(sourcefile, current_setting('data_directory') || '/', '') AS file, sourceline, lower(name) AS name,
    setting, seqno = max(seqno) OVER (PARTITION BY lower(name)) AS wins
  FROM pg_file_settings WHERE name IS NOT NULL
)
SELECT file, name, left(setting, 200), wins FROM lines LEFT JOIN files USING (file)
WHERE file NOT IN ('{INCLUDE_FILE}', '{REPLICATION_FILE}') AND (present[sourceline] = ANY (original)) IS NOT TRUE
UNION ALL SELECT file, '', '', false FROM files WHERE file <> '{MAIN_FILE}' AND present <> original
ORDER BY 1, 2 LIMIT {_MOST}
"""  # noqa: S608


def keep_originals(data_dir: Path) -> None:
    """Save initdb's files as the baseline for drift. Every copy of the directory includes them."""
    for name in (MAIN_FILE, *_UNREAD):
        shutil.copy(data_dir / name, data_dir / f"{name}{_ORIGINAL}")


def drift(monitor: Monitor) -> tuple[Drift, ...]:
    """Return the drift in the current files, whether or not they have been reloaded. Raises PostgresError."""
    rows = monitor.execute(_DRIFT, [f"{{{MAIN_FILE},{','.join(_UNREAD)}}}"], limit_s=ASIDE_LIMIT_S)
    return tuple(
        Drift(str(file), str(name), redacted_setting(str(name), str(value)), wins == "t")
        for file, name, value, wins in rows
    )
