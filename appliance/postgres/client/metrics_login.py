"""The role that runs custom metrics, and the facts that decide which login is safe in a database.

Planning a query already runs the functions of views, indexes and policies. Such a function can undo SET ROLE and SET
SESSION AUTHORIZATION, so only a login of its own limits it. The superuser's sessions here read nothing but catalogs.
"""

import json
import time
from contextlib import closing
from pathlib import Path

from appliance.frozen import frozen
from appliance.postgres.client.connection import SqlConnection
from appliance.postgres.client.conninfo import SESSION_DEFAULTS, keywords
from appliance.postgres.client.session import open_session
from appliance.postgres.config.credentials import METRICS_ROLE
from appliance.postgres.config.settings import SUPERUSER

LIMIT_S = 5.0
_OPTIONS = (*SESSION_DEFAULTS, "synchronous_commit=local", f"statement_timeout={LIMIT_S:g}s")
_ACCESS = f"""
WITH own AS (SELECT oid FROM pg_roles WHERE rolname = '{METRICS_ROLE}'),
  here AS (SELECT oid, datdba, datacl FROM pg_database WHERE datname = current_database()),
  trusted AS (SELECT oid FROM pg_roles WHERE rolsuper OR rolname = 'pg_database_owner')
SELECT json_build_object(
  'role_exists', EXISTS (TABLE own),
  'role_is_superuser', EXISTS (SELECT FROM own, pg_roles r WHERE r.rolsuper AND pg_has_role(own.oid, r.oid, 'MEMBER')),
  'may_connect', EXISTS (SELECT FROM own, here WHERE has_database_privilege(own.oid, here.oid, 'CONNECT')),
  'skips_login_triggers', current_setting('event_triggers', true) IS NULL OR EXISTS (
    SELECT FROM own, pg_db_role_setting
    WHERE setrole = own.oid AND setdatabase = 0 AND 'event_triggers=off' = ANY (setconfig)),
  'has_ordinary_owners', EXISTS (
    SELECT FROM (
      SELECT datdba, 0::oid FROM here
      UNION ALL SELECT grantee, 0 FROM here, aclexplode(datacl) WHERE privilege_type = 'CREATE'
      UNION ALL SELECT nspowner, oid FROM pg_namespace
      UNION ALL SELECT relowner, relnamespace FROM pg_class
      UNION ALL SELECT proowner, pronamespace FROM pg_proc
      UNION ALL SELECT typowner, typnamespace FROM pg_type
      UNION ALL SELECT oprowner, oprnamespace FROM pg_operator
    ) AS objects (owner, namespace)
    WHERE owner NOT IN (TABLE trusted) AND NOT pg_is_other_temp_schema(namespace)),
  'open_schemas', ARRAY(
    SELECT DISTINCT nspname FROM pg_namespace, aclexplode(nspacl)
    WHERE privilege_type = 'CREATE' AND grantee NOT IN (TABLE trusted)),
  'superuser_settings', ARRAY(
    SELECT setting FROM here, pg_db_role_setting, unnest(setconfig) AS setting
    WHERE setrole = '{SUPERUSER}'::regrole AND setdatabase IN (0, here.oid)
      AND setting ~* '^(search_path|TimeZone|DateStyle|IntervalStyle)='
    ORDER BY setdatabase))
"""  # noqa: S608


@frozen
class Access:
    role_exists: bool
    role_is_superuser: bool
    """or can become one with SET ROLE"""
    may_connect: bool
    skips_login_triggers: bool
    has_ordinary_owners: bool
    """a role that is no superuser owns the database or an object in it, or may create schemas"""
    open_schemas: list[str]
    """the schemas in which such a role may create objects"""
    superuser_settings: list[str]
    """the superuser's own defaults that change a query's result, as NAME=VALUE; the last of a name counts"""

    @property
    def is_prepared(self) -> bool:
        return self.role_exists and self.may_connect and self.skips_login_triggers

    def is_safe_for_superuser(self, query: str) -> bool:
        """Return whether the query can reach only superusers' objects, if no open schema is in the search path."""
        if self.has_ordinary_owners:
            return False
        # Up to PostgreSQL 14, every role may create objects in `public`, also between this check and the query.
        return not self.open_schemas or (self.open_schemas == ["public"] and "public" not in query.lower())


def read_access(socket_dir: Path, port: int, database: str) -> Access:
    until_s = time.monotonic() + LIMIT_S
    with closing(_superuser_session(socket_dir, port, database, until_s)) as session:
        return _access(session, until_s)


def can_become_superuser(socket_dir: Path, port: int, database: str, role: str) -> bool:
    until_s = time.monotonic() + LIMIT_S
    query = """SELECT FROM pg_roles own, pg_roles r
        WHERE own.rolname = $1 AND r.rolsuper AND pg_has_role(own.oid, r.oid, 'MEMBER')"""
    with closing(_superuser_session(socket_dir, port, database, until_s)) as session:
        return bool(session.ask(query, [role], until_s))


def prepare_role(socket_dir: Path, port: int, database: str, *, grants_connect: bool = True) -> None:
    """Let the role log in to a database of the primary. Privileges that an operator has revoked from it stay revoked.

    This runs in that database, so that Citus passes it on to the workers. Roles and databases fire no event triggers.
    """
    until_s = time.monotonic() + LIMIT_S
    with closing(_superuser_session(socket_dir, port, database, until_s)) as session:
        access = _access(session, until_s)
        if not access.role_exists:
            session.ask(f"CREATE ROLE {METRICS_ROLE} LOGIN BYPASSRLS IN ROLE pg_monitor, pg_read_all_data", (), until_s)
            access = _access(session, until_s)
        if not access.skips_login_triggers:
            session.ask(f"ALTER ROLE {METRICS_ROLE} SET event_triggers = off", (), until_s)
        if grants_connect and not access.may_connect:
            ((name,),) = session.ask("SELECT quote_ident(current_database())", (), until_s)
            session.ask(f"GRANT CONNECT ON DATABASE {name} TO {METRICS_ROLE}", (), until_s)


def _access(session: SqlConnection, until_s: float) -> Access:
    ((found,),) = session.ask(_ACCESS, (), until_s)
    return Access(**json.loads(found or ""))


def _superuser_session(socket_dir: Path, port: int, database: str, until_s: float) -> SqlConnection:
    options = " ".join(f"-c {each}" for each in _OPTIONS)
    login = {"host": str(socket_dir), "port": str(port), "user": SUPERUSER, "dbname": database, "options": options}
    return open_session(keywords(login), until_s)
