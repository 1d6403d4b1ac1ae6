"""Compare the schema and the data of two databases, with pg_dump and SQL alone."""

import re
from collections.abc import Iterator
from pathlib import Path

import psycopg

from tests.real.packages import call

Contents = dict[tuple[str, str], str]
"""By kind and name. The kinds in capitals are pg_dump's."""
DENIED = "permission denied"
_FORMATS = "-c timezone=UTC -c datestyle=ISO -c search_path=pg_catalog -c jit=off -c client_encoding=UTF8"
_HEADER = re.compile(r"^--\n-- Name: (.*); Type: (.*); Schema: (.*); Owner: .*\n--\n", re.MULTILINE)
_NOISE = re.compile(r"^(SET default_table.*|\\unrestrict .*|--|-- PostgreSQL database dump complete|)\n", re.MULTILINE)
_RELATIONS = """
SELECT c.oid::regclass::text, relkind, relpersistence, relispopulated, amname,
  (SELECT string_agg(quote_ident(attname), ',' ORDER BY attname)
   FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped)
FROM pg_class c LEFT JOIN pg_am a ON a.oid = relam
WHERE c.oid >= 16384 AND relkind IN ('r', 'p', 'm', 'S') AND relpersistence <> 't'
"""
_DIGEST = """
SELECT concat(count(*), ' rows from ', left(min(line), 60), ', ', md5(string_agg(line, '' ORDER BY line)))
FROM (SELECT ROW(q.*)::text COLLATE "C" FROM ({}) q OFFSET 0) lines (line)
"""
_CATALOGS = {
    "extension version": "SELECT extname, extversion FROM pg_extension",
    "large object privileges": "SELECT oid, lomowner::regrole, lomacl FROM pg_largeobject_metadata",
    "inherited columns": """SELECT attrelid::regclass, array_agg(attname ORDER BY attnum) FROM pg_attribute
        WHERE attnum > 0 AND NOT attisdropped GROUP BY 1 HAVING max(attinhcount) > 0""",
    "role": "SELECT rolname, rolsuper, rolcanlogin, rolbypassrls FROM pg_roles WHERE rolname !~ '^pg_'",
    "database": """SELECT 'properties', datdba::regrole, encoding, datcollate, datctype,
        ARRAY(SELECT unnest(coalesce(datacl, acldefault('d', datdba)))::text ORDER BY 1)
        FROM pg_database WHERE datname = current_catalog""",
    "settings": """SELECT setrole::regrole, ARRAY(SELECT unnest(setconfig) ORDER BY 1)
        FROM pg_db_role_setting, pg_database d WHERE d.oid = setdatabase AND datname = current_catalog""",
}


def schema(programs: Path, dsn: str, *options: str) -> Contents:
    """Return the definitions, in the order in which they can be created."""
    parts = _HEADER.split(call(programs / "pg_dump", "--schema-only", *options, dsn))
    found: Contents = {}
    for name, kind, namespace, text in zip(*(parts[start::4] for start in range(1, 5)), strict=True):
        key = kind, f"{namespace}.{name}".removeprefix("-.")
        found[key] = found.get(key, "") + _NOISE.sub("", text)
    return found


def contents(programs: Path, superuser: str, application: str) -> Contents:
    """Read one database through both connection strings."""
    found = schema(programs, superuser)
    with psycopg.connect(superuser, autocommit=True, options=_FORMATS) as session:
        for kind, query in _CATALOGS.items():
            found |= {(kind, str(name)): str(rest) for name, *rest in session.execute(query)}
        found |= _data(session)
        assert DENIED not in found.values(), "the first connection must be a superuser's"
    with psycopg.connect(application, autocommit=True, options=_FORMATS) as session:
        return found | {(f"{kind} for the application", name): value for (kind, name), value in _data(session)}


def _data(session: psycopg.Connection) -> Iterator[tuple[tuple[str, str], str]]:
    standby = session.info.parameter_status("in_hot_standby") == "on"
    for name, kind, persistence, populated, method, columns in session.execute(_RELATIONS).fetchall():
        if persistence == "u" and standby:
            continue
        prefix = "unlogged " * (persistence == "u")
        if kind == "S":
            yield (f"{prefix}sequence", name), _read(session, f"SELECT last_value, is_called FROM {name}")
        else:
            query = f"SELECT {columns or ''} FROM {'ONLY' * (kind != 'p')} {name}"
            yield (f"{prefix}rows", name), _read(session, query) if populated else "not populated"
            yield (f"{prefix}access method", name), str(method)
    for (oid,) in session.execute("SELECT oid FROM pg_largeobject_metadata").fetchall():
        yield ("large object", str(oid)), _read(session, f"SELECT md5(lo_get({oid}))")


def _read(session: psycopg.Connection, query: str) -> str:
    try:
        return session.execute(_DIGEST.format(query)).fetchone()[0]
    except psycopg.errors.InsufficientPrivilege:
        return DENIED


def reloaded(programs: Path, expected: Contents, empty: str) -> Contents:
    """Return the definitions as the server of the database `empty` prints them.

    Major versions print the same view differently, and so does one version after it has parsed its own output.
    """
    roles = (f'CREATE ROLE "{name}";' for kind, name in expected if kind == "role")
    definitions = (text for (kind, _), text in expected.items() if kind.isupper())
    script = "\n".join(("SET check_function_bodies = off; SET search_path = '';", *roles, *definitions))
    call(programs / "psql", "--no-psqlrc", "--quiet", empty, input=script.encode())
    return schema(programs, empty)


def differences(expected: Contents, found: Contents, respelled: Contents | None = None) -> Contents:
    """Describe each object that is missing, added or changed. A definition may also equal that in `respelled`."""
    accepted = {key: (value, (respelled or {}).get(key, value)) for key, value in expected.items()}
    return {
        key: f"expected {expected.get(key)!r:.400}, found {found.get(key)!r:.400}"
        for key in sorted(expected.keys() | found.keys())
        if found.get(key) not in accepted.get(key, ())
    }
