"""Read what a PgBouncer needs to know of PostgreSQL's roles."""

from appliance.node.routing.console import COMMAND_LIMIT_S
from appliance.postgres.client.monitor import Monitor
from appliance.postgres.config.credentials import REWIND_ROLE
from appliance.postgres.util.errors import PostgresError

_LOGINS = """
SELECT rolname, rolpassword FROM pg_authid
WHERE rolcanlogin AND NOT (rolsuper OR rolreplication) AND rolname <> $1 AND rolname !~ '[\\n\\r]'
  AND rolpassword IS NOT NULL AND coalesce(rolvaliduntil, 'infinity') > now()
ORDER BY 1
"""
_IDENTIFIER = "SELECT system_identifier FROM pg_control_system()"
_ROLE_SETTINGS = "SELECT sum(hashtext(s::text)) FROM pg_db_role_setting s"


def read_verifiers(monitor: Monitor, system_identifier: str = "") -> dict[str, str]:
    """Return the SCRAM verifiers of the roles that may use a pooler. Raises PostgresError.

    Another cluster's server may have taken the port. Its list would lock out every role of this one.
    """
    if system_identifier and monitor.execute(_IDENTIFIER, limit_s=COMMAND_LIMIT_S)[0][0] != system_identifier:
        raise PostgresError("the local PostgreSQL belongs to another cluster")
    rows = monitor.execute(_LOGINS, [REWIND_ROLE], limit_s=COMMAND_LIMIT_S)
    return {name or "": verifier or "" for name, verifier in rows}


def read_settings_digest(monitor: Monitor) -> str:
    """Return a value that changes with ALTER ROLE SET and ALTER DATABASE SET. Raises PostgresError."""
    return monitor.execute(_ROLE_SETTINGS, limit_s=COMMAND_LIMIT_S)[0][0] or ""
