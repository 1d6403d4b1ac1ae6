"""Create the appliance's roles with a new cluster, and restore them if they have been changed or dropped.

Existing connections survive such a change, but after the next failover no standby could connect to the new primary.
"""

from collections.abc import Collection, Iterator, Sequence

from appliance.postgres.config.credentials import REPLICATION_ROLE, REWIND_ROLE, Credentials
from appliance.postgres.config.scram import shows, verifier
from appliance.postgres.config.settings import SUPERUSER

OWN_ROLES = f"""
SELECT rolname, rolpassword, rolcanlogin, rolreplication,
  rolconnlimit = -1 AND coalesce(rolvaliduntil, 'infinity') = 'infinity'
FROM pg_authid WHERE rolname IN ('{REPLICATION_ROLE}', '{REWIND_ROLE}')
"""  # noqa: S608
_REWIND_FUNCTIONS = (
    "pg_ls_dir(text, boolean, boolean)",
    "pg_stat_file(text, boolean)",
    "pg_read_binary_file(text)",
    "pg_read_binary_file(text, bigint, bigint, boolean)",
    # PUBLIC may call these until a hardening script revokes that.
    "pg_control_checkpoint()",
    "pg_current_wal_flush_lsn()",
    "pg_current_wal_insert_lsn()",
    "pg_is_in_recovery()",
    "pg_last_wal_replay_lsn()",
    "pg_show_all_settings()",
    "pg_tablespace_location(oid)",
    "pg_tablespace_size(oid)",
    "current_setting(text)",
    "set_config(text, text, boolean)",
)
"""Functions that pg_rewind and a clone call on the source: https://www.postgresql.org/docs/current/app-pgrewind.html"""
_INERT = "utf8_and_iso8859_1"
"""A library of every installation that has no effect. plpgsql would not do: it can fail to load after an update."""
_FUNCTIONS = ", ".join(f"'{function}'" for function in _REWIND_FUNCTIONS)
LACKS_PRIVILEGES = f"""
SELECT rolname FROM pg_authid WHERE CASE rolname
  WHEN '{REWIND_ROLE}' THEN NOT (
    rolinherit AND has_database_privilege(oid, 'postgres', 'CONNECT')
    AND has_schema_privilege(oid, 'pg_catalog', 'USAGE') AND has_table_privilege(oid, 'pg_settings', 'SELECT')
    AND EXISTS (SELECT FROM pg_db_role_setting
      WHERE setrole = pg_authid.oid AND setdatabase = 0 AND 'session_preload_libraries={_INERT}' = ANY (setconfig))
    AND has_table_privilege(oid, 'pg_tablespace', 'SELECT') AND pg_has_role(oid, 'pg_monitor', 'USAGE')
    AND (SELECT bool_and(has_function_privilege(pg_authid.oid, f, 'EXECUTE')) FROM unnest(ARRAY[{_FUNCTIONS}]) AS f))
  WHEN '{SUPERUSER}' THEN NOT rolcanlogin
  ELSE false END
"""  # noqa: S608
"""The node's open session survives NOLOGIN, but its next one would not."""


def wrong_roles(found: Sequence[Sequence[str | None]], credentials: Credentials) -> tuple[str, ...]:
    """Return the roles that could not log in with these passwords, given the rows of OWN_ROLES."""
    rows = {row[0]: row[1:] for row in found}
    wanted = {REPLICATION_ROLE: credentials.replication, REWIND_ROLE: credentials.rewind}
    return tuple(role for role, password in wanted.items() if not _can_log_in(rows.get(role), password))


def _can_log_in(row: Sequence[str | None] | None, password: str) -> bool:
    if row is None:
        return False
    written, may_login, replicates, unlimited = row
    able = may_login == unlimited == replicates == "t"
    return able and shows(written or "", password)


def make_roles(credentials: Credentials, major: int, present: Collection[str | None] = ()) -> Iterator[str]:
    """Yield the statements that create the roles, or alter those in `present`. None contains a clear-text password."""
    for role, may, password in (
        (REPLICATION_ROLE, "LOGIN REPLICATION", credentials.replication),
        (REWIND_ROLE, "LOGIN INHERIT REPLICATION", credentials.rewind),  # a walsender is its reserve connection
    ):
        verb = "ALTER" if role in present else "CREATE"
        yield f"{verb} ROLE {role} {may} CONNECTION LIMIT -1 PASSWORD '{verifier(password)}' VALID UNTIL 'infinity'"
    yield f"ALTER ROLE {SUPERUSER} LOGIN"
    yield f"GRANT CONNECT ON DATABASE postgres TO {REWIND_ROLE}"
    yield f"GRANT USAGE ON SCHEMA pg_catalog TO {REWIND_ROLE}"
    yield f"GRANT SELECT ON pg_catalog.pg_tablespace, pg_catalog.pg_settings TO {REWIND_ROLE}"
    yield f"GRANT EXECUTE ON FUNCTION {', '.join(f'pg_catalog.{name}' for name in _REWIND_FUNCTIONS)} TO {REWIND_ROLE}"
    yield f"GRANT pg_monitor TO {REWIND_ROLE}"
    if major >= 15:
        yield f"GRANT pg_checkpoint TO {REWIND_ROLE}"
    # Only a superuser can override a default for all roles. pg_dumpall cannot dump an empty list.
    yield f"ALTER ROLE {REWIND_ROLE} SET session_preload_libraries = {_INERT}"
    if major >= 17:
        yield f"ALTER ROLE {REWIND_ROLE} SET event_triggers = off"


OLD_SESSIONS = f"""
FROM pg_stat_activity WHERE usename IN ('{REPLICATION_ROLE}', '{REWIND_ROLE}') AND backend_start < $1::timestamptz
  AND NOT EXISTS (SELECT FROM pg_replication_slots WHERE active_pid = pid AND NOT temporary)
"""
"""The sessions that have logged in before a rotation, except those on a slot: a standby's is one, and `status` lists
all others."""
