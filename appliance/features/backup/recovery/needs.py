"""What a dump needs in order to be loaded into an empty database of the cluster."""

import json
from collections.abc import Mapping
from dataclasses import field
from itertools import groupby
from typing import Any

from appliance.features.backup.jobs.user_code import usual_search_path
from appliance.features.backup.recovery.scope import Scope, oid_array
from appliance.frozen import frozen
from appliance.postgres.client.database import Database
from appliance.postgres.util.errors import PostgresError

NEEDS, SCHEMA = "needs.json", "schema"
"""The files beside the dump. The second is a dump of the whole schema, and exists only if tables were selected."""
_LARGE_OBJECTS = "2613"
_AMONG = "($1 = '' OR {} || ' ' || {} IN (SELECT unnest(string_to_array($1, ','))))"
_ROLES = f"""
    SELECT DISTINCT pg_get_userbyid(refobjid) FROM pg_shdepend JOIN pg_database d ON d.oid = dbid
    WHERE datname = $2 AND refclassid = 'pg_authid'::regclass AND {_AMONG.format("classid", "objid")}
"""  # noqa: S608
_EXTENSIONS = f"SELECT extname, extversion FROM pg_extension WHERE {_AMONG.format('tableoid', 'oid')}"  # noqa: S608
_DATABASE = """
    SELECT to_jsonb(d)
        || jsonb_build_object('encoding', pg_encoding_to_char(encoding), 'owner', pg_get_userbyid(datdba))
    FROM pg_database d WHERE datname = $1
"""
_GRANTS = """
    SELECT CASE grantee WHEN 0 THEN 'public' ELSE pg_get_userbyid(grantee) END, privilege_type,
        CASE WHEN is_grantable THEN 'WITH GRANT OPTION' END
    FROM pg_database, aclexplode(datacl) WHERE datname = $1
"""
_SETTINGS = """
    SELECT rolname, split_part(line, '=', 1), substr(line, strpos(line, '=') + 1)
    FROM pg_db_role_setting JOIN pg_database d ON d.oid = setdatabase LEFT JOIN pg_roles r ON r.oid = setrole,
        unnest(setconfig) line
    WHERE datname = current_database()
"""
_SIZE = """
    SELECT coalesce(sum(pg_total_relation_size(each)), pg_database_size(current_database())) FROM unnest($1::oid[]) each
"""
_HEX = "encode(convert_to({}, 'SQL_ASCII'), 'hex')"
_HOMES = f"""
    SELECT {_HEX.format("pg_get_userbyid(owner)")}, {_HEX.format("nspname")} FROM (
        SELECT relowner, relnamespace FROM pg_class UNION SELECT proowner, pronamespace FROM pg_proc
        UNION SELECT typowner, typnamespace FROM pg_type UNION SELECT stxowner, stxnamespace FROM pg_statistic_ext
    ) AS objects (owner, schema) JOIN pg_namespace n ON n.oid = schema
"""  # noqa: S608
_FAMILIES = f"""
    WITH RECURSIVE tree (root, member) AS (
        SELECT inhparent, inhparent FROM pg_inherits
        UNION SELECT root, inhrelid FROM tree JOIN pg_inherits ON inhparent = member
    ), mixed AS (
        SELECT root, array_agg(DISTINCT relowner) AS owners FROM tree JOIN pg_class ON oid = member
        GROUP BY root HAVING count(DISTINCT relowner) > 1
    )
    SELECT DISTINCT '1259 ' || member, {_HEX.format("pg_get_userbyid(owner)")}
    FROM tree JOIN mixed USING (root), unnest(owners) AS owner
"""  # noqa: S608


@frozen
class Needs:
    database: Mapping[str, Any]
    """its row of pg_database, with the names of `encoding` and `owner`"""
    objects: tuple[str, ...]
    """catalog and OID of the selected tables, and of the schemas, types and functions on which they depend"""
    roles: tuple[str, ...]
    extensions: tuple[str, ...]
    size_bytes: int
    rows: Mapping[str, int]
    """by the quoted name of each selected table"""
    grants: tuple[tuple[str, ...], ...] = ()
    """role, privilege and grant option"""
    settings: tuple[tuple[str, ...], ...] = ()
    """role, parameter and value"""
    versions: Mapping[str, str] = field(default_factory=dict)
    search_path: str = "public"
    digests: Mapping[str, str] = field(default_factory=dict)
    views: tuple[str, ...] = ()
    """the materialized views whose rows are beside the dump"""
    # These names are hexadecimal.
    homes: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """the schemas in which each role owns objects"""
    families: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """by catalog and OID of a table, the owners of its tree of partitions or children, if they differ"""
    may_connect: tuple[str, ...] = ()
    """always empty; a primary of 0.6.0 requires the field"""


def needs_of(database: Database, scope: Scope, *, large_objects: bool) -> Needs:
    server, objects = database.named("postgres"), ",".join(scope.objects)
    versions = {row[0]: row[1] for row in database.ask(_EXTENSIONS, objects)}
    return Needs(
        json.loads(server.column(_DATABASE, database.name)[0]),
        tuple(scope.objects),
        tuple(server.column(_ROLES, objects, database.name)),
        tuple(versions),
        int(database.column(_SIZE, oid_array([*scope.filled, *[_LARGE_OBJECTS] * large_objects]))[0]),
        {},
        tuple(map(tuple, server.ask(_GRANTS, database.name))),
        tuple(map(tuple, database.ask(_SETTINGS))),
        versions,
        usual_search_path(database),
        homes=_by_first(database.ask(_HOMES)),
        families=_by_first(database.ask(_FAMILIES)),
    )


def _by_first(rows: list[list[str]]) -> dict[str, tuple[str, ...]]:
    return {key: tuple(row[1] for row in group) for key, group in groupby(sorted(rows), key=lambda row: row[0])}


def check_needs(server: Database, needs: Needs) -> None:
    for what, names, present, fix in (
        ("role", needs.roles, "SELECT rolname FROM pg_roles", "create it"),
        ("extension", needs.extensions, "SELECT name FROM pg_available_extensions", "install it on every member"),
    ):
        if missing := sorted(set(names) - set(server.column(present))):
            raise PostgresError(f"the cluster lacks the {what} {', '.join(map(repr, missing))}; {fix}, or use --file")
