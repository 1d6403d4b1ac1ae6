"""Find configuration drift: manual edits of one member's files that bypass the cluster configuration.

PostgreSQL reads the files for the node, because a query has a timeout and a read from a hung disk has none.
"""

from appliance.cluster.redaction import redacted_setting
from appliance.ha.model.observation import Drift
from appliance.postgres.client.monitor import ASIDE_LIMIT_S, Monitor
from appliance.postgres.config.baseline import ORIGINAL, UNREAD
from appliance.postgres.config.include import INCLUDE_FILE, MAIN_FILE, OVERRIDE_FILE, REPLICATION_FILE

_MOST = 32
"""The list is limited because it is sent with every report."""

_DRIFT = f"""
WITH files AS MATERIALIZED (
  SELECT file,
    string_to_array(encode(pg_read_binary_file(file, 0, 262144, true), 'escape'), chr(10)) AS present,
    string_to_array(encode(pg_read_binary_file(file || '{ORIGINAL}', 0, 262144, true), 'escape'), chr(10)) AS original
  FROM unnest($1::text[]) AS file
), lines AS (
  SELECT replace(sourcefile, current_setting('data_directory') || '/', '') AS file, sourceline, lower(name) AS name,
    setting, seqno = max(seqno) OVER (PARTITION BY lower(name)) AS wins
  FROM pg_file_settings WHERE name IS NOT NULL
)
SELECT file, name, left(setting, 200), wins FROM lines LEFT JOIN files USING (file)
WHERE file NOT IN ('{INCLUDE_FILE}', '{REPLICATION_FILE}') AND file NOT LIKE '%/{OVERRIDE_FILE}'
  AND (present[sourceline] = ANY (original)) IS NOT TRUE
UNION ALL SELECT file, '', '', false FROM files WHERE file <> '{MAIN_FILE}' AND present <> original
ORDER BY 1, 2 LIMIT {_MOST}
"""  # noqa: S608


def drift(monitor: Monitor) -> tuple[Drift, ...]:
    """Return the drift in the current files, whether or not they have been reloaded. Raises PostgresError."""
    rows = monitor.execute(_DRIFT, [f"{{{MAIN_FILE},{','.join(UNREAD)}}}"], limit_s=ASIDE_LIMIT_S)
    return tuple(
        Drift(str(file), str(name), redacted_setting(str(name), str(value)), wins == "t")
        for file, name, value, wins in rows
    )
