"""Decide who may connect to a declared database. PostgreSQL's default lets every role into every database."""

from collections.abc import Collection, Iterator, Mapping

from appliance.cluster.declared.values import Database
from appliance.cluster.pg_syntax import quoted
from appliance.features.declared.rules import Step
from appliance.frozen import frozen

PUBLIC = "public"
_MONITORS = "pg_monitor"


@frozen
class Access:
    grantees: frozenset[str]
    """the roles that have CONNECT, with PUBLIC"""
    owner: str
    is_unfinished: bool
    """the node has created the database closed, and has not opened it yet"""


def access_steps(wanted: Mapping[str, Database], found: Mapping[str, Access], roles: Collection[str]) -> Iterator[Step]:
    """`roles` are the declared ones. Each has access only while `connect` lists it."""
    for name, database in wanted.items():
        if name not in found or database.absent:
            continue
        if database.connect is None and not found[name].is_unfinished:
            continue
        steps = list(_grants(name, database, found[name], roles))
        yield from steps
        # A role of `connect` may not exist yet, and must not keep the owner out.
        is_private = PUBLIC not in found[name].grantees or PUBLIC in _admitted(database)
        if found[name].is_unfinished and is_private and (_MONITORS in found[name].grantees or not steps):
            limit = -1 if database.connection_limit is None else database.connection_limit
            sql = f"ALTER DATABASE {quoted(name)} ALLOW_CONNECTIONS true CONNECTION LIMIT {limit}"
            yield Step(f"databases.{name}", "open the database", sql)


def _admitted(database: Database) -> set[str]:
    return {role for role, entry in (database.connect or {}).items() if not entry.absent}


def _grants(name: str, database: Database, found: Access, roles: Collection[str]) -> Iterator[Step]:
    admitted = _admitted(database)
    withdrawn = {*(database.connect or ()), *roles} - admitted - {found.owner}
    if PUBLIC not in admitted:
        withdrawn.add(PUBLIC)
        admitted |= {_MONITORS} - withdrawn
    what = f"CONNECT, TEMPORARY ON DATABASE {quoted(name)}"
    for role in sorted(admitted - found.grantees):
        yield Step(f"databases.{name}.connect.{role}", "admit the role", f"GRANT {what} TO {quoted(role)}")
    for role in sorted(withdrawn & found.grantees):
        yield Step(f"databases.{name}.connect.{role}", "withdraw the access", f"REVOKE {what} FROM {quoted(role)}")


def open_to_all(wanted: Mapping[str, Database], found: Mapping[str, Access]) -> tuple[str, ...]:
    """Return the declared databases that every role can enter, although the operator has not asked for that."""
    unasked = (name for name, database in wanted.items() if database.connect is None and name != "postgres")
    return tuple(name for name in unasked if name in found and PUBLIC in found[name].grantees)
