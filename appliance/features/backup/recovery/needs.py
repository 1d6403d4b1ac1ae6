"""What a dump needs in order to be loaded into an empty database of the cluster."""

import json
from collections.abc import Mapping, Sequence
from typing import Any

from appliance.frozen import frozen
from appliance.postgres.client.database import Database
from appliance.postgres.util.errors import PostgresError

NEEDS, SCHEMA = "needs.json", "schema"
"""The files beside the dump. The second is a dump of the whole schema, and exists only if tables were selected."""
_OBJECTS = """
    WITH RECURSIVE needed(class, id) AS (
        SELECT 'pg_class'::regclass::oid, unnest($1::oid[])
        UNION
        SELECT next.* FROM needed, LATERAL (
            SELECT refclassid, refobjid FROM pg_depend WHERE (classid, objid) = (class, id) AND refobjid >= 16384
            UNION ALL
            SELECT classid, objid FROM pg_depend
            WHERE (refclassid, refobjid) = (class, id) AND deptype IN ('a', 'i') AND CASE classid::regclass::text
                WHEN 'pg_class' THEN (SELECT relkind NOT IN ('r', 'p', 'f') FROM pg_class WHERE oid = objid)
                WHEN 'pg_constraint' THEN (SELECT contype NOT IN ('f', 't') FROM pg_constraint WHERE oid = objid)
                ELSE classid::regclass::text IN ('pg_attrdef', 'pg_statistic_ext') END
        ) next
    )
    SELECT class || ' ' || id FROM needed
"""
_AMONG = "($1 = '' OR {} || ' ' || {} IN (SELECT unnest(string_to_array($1, ','))))"
_ROLES = f"""
    SELECT DISTINCT pg_get_userbyid(refobjid) FROM pg_shdepend JOIN pg_database d ON d.oid = dbid
    WHERE datname = current_database() AND refclassid = 'pg_authid'::regclass AND {_AMONG.format("classid", "objid")}
"""  # noqa: S608
_EXTENSIONS = f"SELECT extname FROM pg_extension WHERE {_AMONG.format('tableoid', 'oid')}"  # noqa: S608
_DATABASE = """
    SELECT to_jsonb(d)
        || jsonb_build_object('encoding', pg_encoding_to_char(encoding), 'owner', pg_get_userbyid(datdba))
    FROM pg_database d WHERE datname = current_database()
"""
_MAY_CONNECT = """
    SELECT CASE grantee WHEN 0 THEN 'public' ELSE pg_get_userbyid(grantee) END
    FROM pg_database, aclexplode(coalesce(datacl, acldefault('d', datdba)))
    WHERE datname = current_database() AND privilege_type = 'CONNECT'
"""
_SIZE = """
    SELECT coalesce(sum(pg_total_relation_size(each)), pg_database_size(current_database())) FROM unnest($1::oid[]) each
"""


@frozen
class Needs:
    database: Mapping[str, Any]
    """its row of pg_database, with the names of `encoding` and `owner`"""
    may_connect: tuple[str, ...]
    objects: tuple[str, ...]
    """catalog and OID of the selected tables, and of the schemas, types and functions on which they depend"""
    roles: tuple[str, ...]
    extensions: tuple[str, ...]
    size_bytes: int
    rows: Mapping[str, int]
    """by the quoted name of each selected table"""


def needs_of(database: Database, table_oids: Sequence[str], rows: Mapping[str, int]) -> Needs:
    tables = f"{{{','.join(table_oids)}}}"
    objects = database.column(_OBJECTS, tables)
    return Needs(
        json.loads(database.column(_DATABASE)[0]),
        tuple(database.column(_MAY_CONNECT)),
        tuple(objects),
        tuple(database.column(_ROLES, ",".join(objects))),
        tuple(database.column(_EXTENSIONS, ",".join(objects))),
        int(database.column(_SIZE, tables)[0]),
        rows,
    )


def check_needs(server: Database, needs: Needs) -> None:
    for what, names, present, fix in (
        ("role", needs.roles, "SELECT rolname FROM pg_roles", "create it"),
        ("extension", needs.extensions, "SELECT name FROM pg_available_extensions", "install it on every member"),
    ):
        if missing := sorted(set(names) - set(server.column(present))):
            raise PostgresError(f"the cluster lacks the {what} {', '.join(map(repr, missing))}; {fix}, or use --file")
