"""The logins that may touch a user's tables. Neither is a superuser, and each exists only while it is needed.

Even planning a query runs the functions of indexes, statistics and partition keys. Such a function can undo SET ROLE
and SET SESSION AUTHORIZATION, so only the login limits it.
"""

import re
import time
from collections.abc import Collection, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path

from psycopg.conninfo import conninfo_to_dict

from appliance.postgres.client.connection import SqlConnection
from appliance.postgres.client.conninfo import keywords
from appliance.postgres.client.long_statement import CONNECT_LIMIT_S, ask_long
from appliance.postgres.config.settings import DEPUTY_ROLE, READER_ROLE
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.stall import Stall

_LOCALLY = "SET citus.enable_ddl_propagation = off"
_DEFAULTS = """
  ALTER ROLE {role} SET temp_file_limit = -1;
  ALTER ROLE {role} SET lc_messages = 'C';
  IF current_setting('event_triggers', true) IS NOT NULL THEN ALTER ROLE {role} SET event_triggers = off; END IF;
"""
"""Only a superuser may pass these at a login."""
_CREATE_READER = f"""
DO $$BEGIN
  CREATE ROLE {READER_ROLE} LOGIN BYPASSRLS IN ROLE pg_read_all_data;
  {_DEFAULTS.format(role=READER_ROLE)}
END$$
"""
_CONNECT = "DO $$BEGIN EXECUTE format('{statement}', current_database()); END$$"
_GRANT_CONNECT = _CONNECT.format(statement=f"GRANT CONNECT ON DATABASE %I TO {READER_ROLE}")
_REVOKE_CONNECT = _CONNECT.format(statement=f"REVOKE CONNECT ON DATABASE %I FROM {READER_ROLE}")
_DROP_READER = f"DROP ROLE IF EXISTS {READER_ROLE}"
_READER_EXISTS = f"SELECT FROM pg_roles WHERE rolname = '{READER_ROLE}'"
_READER_CONNECTS = f"SELECT WHERE has_database_privilege('{READER_ROLE}', current_database(), 'CONNECT')"
_READER_GRANTS = f"""
SELECT DISTINCT format('REVOKE CONNECT ON DATABASE %I FROM {READER_ROLE}', datname) FROM pg_database, aclexplode(datacl)
WHERE grantee = to_regrole('{READER_ROLE}') AND datconnlimit <> -2
"""  # noqa: S608
_CREATE_DEPUTY = f"""
DO $$DECLARE owner name; BEGIN
  CREATE ROLE {DEPUTY_ROLE} LOGIN;
  FOR owner IN SELECT rolname FROM pg_roles WHERE oid IN ({{owners}}) AND rolname <> 'pg_database_owner' LOOP
    EXECUTE format('GRANT %I TO {DEPUTY_ROLE}', owner);
  END LOOP;
  EXECUTE format('GRANT CONNECT ON DATABASE %I TO {DEPUTY_ROLE}', current_database());
  {_DEFAULTS.format(role=DEPUTY_ROLE)}
END$$
"""  # noqa: S608
_DROP_DEPUTY = f"""
DO $$BEGIN IF to_regrole('{DEPUTY_ROLE}') IS NOT NULL THEN
  DROP OWNED BY {DEPUTY_ROLE} CASCADE;
  DROP ROLE {DEPUTY_ROLE};
END IF; END$$
"""
_REASSIGN = f"DO $$BEGIN EXECUTE 'REASSIGN OWNED BY {DEPUTY_ROLE} TO ' || {{owner}}::regrole; END$$"
"""ALTER ... OWNER leaves some parts with their creator, such as the multirange type of a range."""
_RESTRICTED = "SELECT lower(name) FROM pg_settings WHERE context <> 'user'"
_OPTION = re.compile(r"-c ([^=]+)=(?:\\.|\S)*")


class Reader:
    """A session that can read every table. Each statement is rolled back, with whatever a function has set."""

    def __init__(self, wire: SqlConnection) -> None:
        self._wire = wire
        self._in_snapshot = False

    def __call__(self, sql: str, *parameters: str) -> list[tuple[str, ...]]:
        """Return the rows, with NULL as an empty string."""
        with self.snapshot():
            return [tuple(value or "" for value in row) for row in ask_long(self._wire, sql, parameters)]

    def copy(self, query: str, file: Path) -> None:
        """Write the rows in COPY's text format, and in the encoding of the database."""
        statement = f"COPY ({query}) TO STDOUT (ENCODING '{self._wire.server_encoding}')"
        backend = self._wire.backend_pid
        with self.snapshot(), file.open("wb") as output:
            output.writelines(self._wire.copy_out(statement, Stall(lambda: [backend])))

    @contextmanager
    def snapshot(self) -> Iterator[None]:
        """Let several statements see the same rows."""
        if self._in_snapshot:
            yield
            return
        ask_long(self._wire, "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY")
        self._in_snapshot = True
        try:
            yield
        finally:
            self._in_snapshot = False
            if not self._wire.closed:
                ask_long(self._wire, "ROLLBACK")


@contextmanager
def reader(conninfo: str) -> Iterator[Reader]:
    """Log in as the reader, given the superuser's connection string. Undo what that had to create or grant.

    Raises PostgresError, also on a standby that lacks the role.
    """
    with ExitStack() as stack:
        with _superuser(conninfo) as session:
            for statement in _admit_reader(session):
                stack.callback(_undo, conninfo, statement)
            login = _login(session, conninfo, READER_ROLE)
        wire = stack.enter_context(closing(SqlConnection.connect(login, time.monotonic() + CONNECT_LIMIT_S)))
        if wire.parameter("is_superuser") != "off":
            raise PostgresError(f"the role {READER_ROLE} is a superuser; drop it")
        yield Reader(wire)


def admit_reader(conninfo: str) -> None:
    """Let the reader log in to this database until `dismiss_reader`, so that `reader` writes no WAL."""
    with _superuser(conninfo) as session:
        list(_admit_reader(session))


def dismiss_reader(conninfo: str) -> None:
    with _superuser(conninfo) as session:
        for (statement,) in ask_long(session, _READER_GRANTS):
            ask_long(session, statement or "")
    _undo(conninfo, _DROP_READER)


@contextmanager
def deputy(conninfo: str, owner_oids: Collection[str]) -> Iterator[str]:
    """Yield the connection string of a new role that has the rights of these roles, and no others.

    A function can change the role that it runs as, and leave objects of it. So no role serves twice.
    """
    oids = sorted(map(int, owner_oids))
    with _superuser(conninfo) as session:
        ask_long(session, _DROP_DEPUTY)
        ask_long(session, _CREATE_DEPUTY.format(owners=",".join(map(str, oids))))
        login = _login(session, conninfo, DEPUTY_ROLE)
    try:
        yield login
    except BaseException:
        _undo(conninfo, _DROP_DEPUTY)
        raise
    with _superuser(conninfo) as session:
        ask_long(session, _REASSIGN.format(owner=oids[0]))
        ask_long(session, _DROP_DEPUTY)


@contextmanager
def _superuser(conninfo: str) -> Iterator[SqlConnection]:
    with closing(SqlConnection.connect_with_reserve(conninfo, time.monotonic() + CONNECT_LIMIT_S)) as session:
        ask_long(session, _LOCALLY)
        yield session


def _admit_reader(session: SqlConnection) -> Iterator[str]:
    """Yield the statement that undoes each step. An existing role gets no membership: a user may have created it."""
    if not ask_long(session, _READER_EXISTS):
        ask_long(session, _CREATE_READER)
        yield _DROP_READER
    if not ask_long(session, _READER_CONNECTS):
        ask_long(session, _GRANT_CONNECT)
        yield _REVOKE_CONNECT


def _undo(conninfo: str, statement: str) -> None:
    """A role that stays is harmless: pg_hba.conf lets only PostgreSQL's own user log in as it."""
    with suppress(PostgresError), _superuser(conninfo) as session:
        ask_long(session, statement)


def _login(session: SqlConnection, conninfo: str, role: str) -> str:
    """Return the connection string for the role, without the options that only a superuser may pass."""
    login = {key: str(value) for key, value in conninfo_to_dict(conninfo).items()}
    restricted = {name for (name,) in ask_long(session, _RESTRICTED)}
    options = (each[0] for each in _OPTION.finditer(login.get("options", "")) if each[1].lower() not in restricted)
    return keywords({**login, "user": role, "options": " ".join(options)})
