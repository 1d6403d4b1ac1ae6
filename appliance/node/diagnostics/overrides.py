"""Ask the local PostgreSQL which settings win over those of the cluster configuration."""

import json
from collections.abc import Mapping, Sequence
from contextlib import closing
from pathlib import Path

from appliance.postgres.client.monitor import Monitor
from appliance.postgres.config.include import INCLUDE_FILE, OVERRIDE_FILE, REPLICATION_FILE
from appliance.postgres.util.errors import PostgresError
from appliance.status.local_server import Override, Overrides

_NAMED = "IN (SELECT json_array_elements_text($1::json))"
# pg_settings would show the options of this session for some parameters, and the old source before a restart.
_LAST_LINES = f"""
SELECT DISTINCT ON (lower(name)) lower(name), setting, sourcefile FROM pg_file_settings
WHERE lower(name) {_NAMED} ORDER BY lower(name), seqno DESC
"""  # noqa: S608
_OF_ROLES_AND_DATABASES = f"""
SELECT lower(option_name), option_value, quote_ident(rolname), quote_ident(datname)
FROM pg_db_role_setting AS s CROSS JOIN pg_options_to_table(setconfig)
  LEFT JOIN pg_roles AS r ON r.oid = s.setrole LEFT JOIN pg_database AS d ON d.oid = s.setdatabase
WHERE lower(option_name) {_NAMED} AND NOT pg_is_in_recovery()  -- the standbys have the same
  AND NOT coalesce(starts_with(rolname, 'appliance_'), false)
ORDER BY 1, 3, 4 LIMIT 20
"""  # noqa: S608
_AT_LOGIN = f"SELECT name FROM pg_settings WHERE context IN ('backend', 'superuser-backend') AND name {_NAMED}"  # noqa: S608


def find_overrides(member: str, monitor: Monitor, names: Sequence[str], own: Mapping[str, str]) -> Overrides:
    """Use and close `monitor`. `own` has the parameters of node.yml."""
    wanted = [json.dumps([name.lower() for name in names])]
    try:
        with closing(monitor):
            lines = monitor.execute(_LAST_LINES, wanted)
            scoped = monitor.execute(_OF_ROLES_AND_DATABASES, wanted)
            at_login = tuple(name or "" for (name,) in monitor.execute(_AT_LOGIN, wanted))
    except PostgresError:
        return Overrides((), silent=(member,))
    in_node_file = {name.lower() for name in own}
    found = []
    for name, value, path in lines:
        file = Path(path or "").name
        if file == "postgresql.auto.conf":
            source = "ALTER SYSTEM"
        elif file not in {INCLUDE_FILE, REPLICATION_FILE, OVERRIDE_FILE}:
            source = file
        elif name in in_node_file:
            source = "node.yml"
        else:
            continue
        found.append(Override(member, name or "", value or "", source))
    for name, value, role, database in scoped:
        found.append(Override(member, name or "", value or "", _statement(role, database), is_partial=True))
    return Overrides(tuple(found), at_login)


def _statement(role: str | None, database: str | None) -> str:
    if role and database:
        return f"ALTER ROLE {role} IN DATABASE {database}"
    return f"ALTER DATABASE {database}" if database else f"ALTER ROLE {role or 'ALL'}"
