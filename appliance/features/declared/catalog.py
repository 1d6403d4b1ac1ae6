"""Read roles and databases from PostgreSQL, in the form in which they are declared."""

from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager

from appliance.cluster.declared.values import FLAGS, Database, Extension, ObjectPath, Role, Schema
from appliance.features.declared.locales import Locale
from appliance.features.declared.rules import UNFINISHED, Access, Grant, Grants
from appliance.postgres.client.conninfo import HEALTH_CHECK
from appliance.postgres.client.primary_session import PrimarySession
from appliance.postgres.client.search_path import use_trusted_path

_ROLES = """
SELECT rolname, rolconnlimit,
  coalesce(replace(to_char(rolvaliduntil AT TIME ZONE 'UTC', 'YYYY-MM-DD HH24:MI:SS'), ' 00:00:00', ''),
    rolvaliduntil::text, 'infinity'),
  rolcanlogin, rolsuper, rolcreatedb, rolcreaterole, rolreplication, rolbypassrls, rolinherit
FROM pg_authid
"""
_MEMBERSHIPS = """
SELECT pg_get_userbyid(member), pg_get_userbyid(roleid), (SELECT rolname FROM pg_authid WHERE oid = grantor),
  j ->> 'inherit_option', j ->> 'set_option'
FROM pg_auth_members AS m, to_json(m) AS j
"""
_ROLE_SETTINGS = """
SELECT pg_get_userbyid(setrole), lower(option_name), option_value
FROM pg_db_role_setting, pg_options_to_table(setconfig) WHERE setdatabase = 0 AND setrole <> 0
"""
_DATABASES = """
SELECT datname, pg_get_userbyid(datdba), datconnlimit, pg_encoding_to_char(encoding),
  CASE j ->> 'datlocprovider' WHEN 'i' THEN 'icu' WHEN 'b' THEN 'builtin' ELSE 'libc' END,
  coalesce(j ->> 'datlocale', j ->> 'daticulocale', datcollate::text), datctype
FROM pg_database AS d, to_json(d) AS j
"""
"""Both queries read through JSON the columns that only some versions have."""
_ACCESS = """
SELECT datname, pg_get_userbyid(datdba), NOT datallowconn AND datconnlimit = $1, coalesce(rolname, 'public')
FROM pg_database, aclexplode(coalesce(datacl, acldefault('d', datdba))) LEFT JOIN pg_authid ON pg_authid.oid = grantee
WHERE privilege_type = 'CONNECT'
"""
_EXTENSIONS = "SELECT extname, nspname, extversion FROM pg_extension JOIN pg_namespace AS n ON n.oid = extnamespace"
_EARLIER = """
SELECT pid FROM pg_stat_activity
WHERE application_name = current_setting('application_name') AND usename = session_user AND state = 'active'
  AND pid <> pg_backend_pid()
"""
_IDENTITY = {
    "roles": "SELECT oid FROM pg_authid WHERE rolname = $1",
    "databases": "SELECT oid FROM pg_database WHERE datname = $1",
    "schemas": "SELECT oid FROM pg_namespace WHERE nspname = $1",
    "extensions": "SELECT oid FROM pg_extension WHERE extname = $1",
}
_DATABASE_SIZE = """
SELECT pg_size_pretty(pg_database_size(oid)), pg_stat_get_db_numbackends(oid) FROM pg_database WHERE datname = $1
"""
_EXTENSION_TABLES = """
SELECT c.oid::regclass::text FROM pg_extension AS e, pg_depend, pg_class AS c
WHERE extname = $1 AND (classid, objid, refobjid, deptype, relkind) = (c.tableoid, c.oid, e.oid, 'e', 'r') ORDER BY 1
"""
_TRIGGERS = "SELECT FROM pg_event_trigger WHERE evtenabled <> 'D'"

Connect = Callable[[str], closing[PrimarySession]]


@contextmanager
def path_for_triggers(session: PrimarySession) -> Iterator[None]:
    """Let event triggers find their tables in the superusers' schemas. For DDL only, never for a query."""
    changed = bool(session.ask(_TRIGGERS))
    if changed:
        use_trusted_path(session.ask)
    try:
        yield
    finally:
        if changed and not session.wire.closed:
            session.ask("RESET search_path")


def identity(session: PrimarySession, connect: Connect, path: ObjectPath) -> str:
    """Return what tells an object from a later one of its name; empty if it does not exist."""
    outer = "".join(session.column(_IDENTITY[path[0]], path[1]))
    if not outer or not path[2:]:
        return outer
    if session.database != path[1]:
        with connect(path[1]) as inside:
            return identity(inside, connect, path)
    return "".join(f"{outer}/{inner}" for inner in session.column(_IDENTITY[path[2]], path[3]))


def description(session: PrimarySession, connect: Connect, path: ObjectPath) -> str:
    """Describe what a drop takes with it, in words that follow the object's key."""
    match path:
        case ("databases", name):
            rows = session.ask(_DATABASE_SIZE, name)
            return "".join(f" with all its data ({size}) once it has no sessions (now {count})" for size, count in rows)
        case ("databases", name, "extensions", extension):
            with connect(name) as inside:
                tables = ", ".join(inside.column(_EXTENSION_TABLES, extension))
            return f"{tables and f' with the rows of {tables:.300},'} once nothing depends on it"
        case _:
            return " once nothing depends on it"


def roles(session: PrimarySession) -> dict[str, Role]:
    return {
        name: Role(False, {flag: on == "t" for flag, on in zip(FLAGS, flags, strict=True)}, int(limit), until)
        for name, limit, until, *flags in session.ask(_ROLES)
    }


def role_settings(session: PrimarySession) -> dict[tuple[str, str], str]:
    return {(role, name): value for role, name, value in session.ask(_ROLE_SETTINGS)}


def verifiers(session: PrimarySession) -> dict[str, str]:
    """A role without a password has an empty one."""
    return {row[0]: row[1] for row in session.ask("SELECT rolname, rolpassword FROM pg_authid")}


def grants(session: PrimarySession) -> Grants:
    found: dict[str, dict[str, list[Grant]]] = {}
    for member, role, grantor, inherits, may_set in session.ask(_MEMBERSHIPS):
        grant = Grant(grantor, inherits == "true" if inherits else None, may_set != "false")
        found.setdefault(member, {}).setdefault(role, []).append(grant)
    return found


def databases(session: PrimarySession) -> dict[str, tuple[Database, Locale]]:
    return {
        name: (Database(False, owner, int(limit), encoding), Locale(*locale))
        for name, owner, limit, encoding, *locale in session.ask(_DATABASES)
    }


def access(session: PrimarySession) -> dict[str, Access]:
    found: dict[str, Access] = {}
    for name, owner, is_unfinished, role in session.ask(_ACCESS, str(UNFINISHED)):
        earlier = found[name].grantees if name in found else frozenset()
        found[name] = Access(earlier | {role}, owner, is_unfinished == "t")
    return found


def databases_in_use(session: PrimarySession) -> list[str]:
    return session.column(
        "SELECT datname FROM pg_stat_activity WHERE backend_type IN ('client backend', 'walsender')"
        " AND application_name <> $1 AND state IS NOT NULL",
        HEALTH_CHECK,
    )


def schemas(session: PrimarySession) -> dict[str, Schema]:
    rows = session.ask("SELECT nspname, pg_get_userbyid(nspowner) FROM pg_namespace")
    return {name: Schema(owner=owner) for name, owner in rows}


def extensions(session: PrimarySession) -> dict[str, Extension]:
    return {name: Extension(schema=schema, version=version) for name, schema, version in session.ask(_EXTENSIONS)}


def earlier_statements(session: PrimarySession) -> list[str]:
    """Return the processes of earlier rounds. A commit that waits for a synchronous standby outlives its client."""
    return session.column(_EARLIER)
