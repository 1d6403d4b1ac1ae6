"""Compare declarations with the catalogs, and derive the statements that remove the differences."""

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import field

from appliance.cluster.declared.values import (
    DEFAULT,
    NO_DEFAULT_ROLE,
    Database,
    Extension,
    ObjectPath,
    Role,
    Schema,
)
from appliance.cluster.pg_syntax import literal, quoted
from appliance.cluster.records import OperationKind
from appliance.cluster.state import ClusterState
from appliance.features.declared import locales
from appliance.features.declared.locales import Locale, folded
from appliance.frozen import frozen
from appliance.postgres.client.search_path import LIST_PARAMETERS, names_of

_INVALID = -2
"""The connection limit of a database after an interrupted DROP DATABASE."""
UNFINISHED = 2**31 - 1
"""The connection limit that marks a new, closed database until its privileges are set, also across a failover."""

PUBLIC = "public"
_MONITORS = "pg_monitor"


@frozen
class Step:
    key: str
    action: str
    """completes "cannot …" in a message"""
    sql: str = field(default="", repr=False)
    obstacle: str = ""
    """why no statement can run"""
    drops: ObjectPath = ()
    creates_database: str = ""


@frozen
class Grant:
    grantor: str
    inherits: bool | None = None
    """None before PostgreSQL 16, where the member's attribute decides"""
    may_set_role: bool = True


Grants = Mapping[str, Mapping[str, Sequence[Grant]]]
"""By member and granted role. From PostgreSQL 16 on, each grantor has a grant of its own."""


def suspended(state: ClusterState) -> str:
    """Return why no member applies the declarations at present, or an empty string."""
    if state.standby is not None:
        return "a standby cluster has the roles and databases of its source"
    if state.pause is not None:
        return "the cluster is paused"
    kinds = (each.kind for each in state.operations if not each.phase.ended)
    busy = next((kind for kind in kinds if kind in {OperationKind.RESTORE, OperationKind.UPGRADE}), None)
    return f"the {busy} is in progress" if busy else ""


def withdrawal_steps(wanted: Mapping[str, Role], found: Mapping[str, Role]) -> Iterator[Step]:
    """Yield what takes access away, each by itself, so that no other failure can keep it."""
    for name in sorted(wanted.keys() & found.keys()):
        role = wanted[name]
        key = f"roles.{name}"
        alter = f"ALTER ROLE {quoted(name)}"
        held = {flag for flag, on in found[name].flags.items() if on}
        if role.absent and "login" in held:  # DROP ROLE fails while the role owns anything
            yield Step(f"{key}.login", "disable the role", f"{alter} NOLOGIN", drops=("roles", name))
        for flag in sorted(held - {"inherit"}):
            if role.flags.get(flag) is False:
                yield Step(f"{key}.{flag}", "withdraw the attribute", f"{alter} NO{flag.upper()}")


def setting_steps(wanted: Mapping[str, Role], found: Mapping[tuple[str, str], str]) -> Iterator[Step]:
    """`found` has the settings that apply in all databases, by role and lower-case name."""
    for name, role in wanted.items():
        alter = f"ALTER ROLE {quoted(name)}"
        if role.default_role is not None and role.default_role != found.get((name, "role"), NO_DEFAULT_ROLE):
            change = "RESET role" if role.default_role == NO_DEFAULT_ROLE else f"SET role = {quoted(role.default_role)}"
            yield Step(f"roles.{name}.default_role", "set the default role", f"{alter} {change}")
        for parameter, value in role.parameters.items():
            key = f"roles.{name}.parameters.{parameter}"
            present = found.get((name, parameter))
            if value.lower() == DEFAULT:
                if present is not None:
                    yield Step(key, "reset the parameter", f"{alter} RESET {quoted(parameter)}")
            elif present is None or _elements(parameter, present) != _elements(parameter, value):
                literals = ", ".join(map(literal, _elements(parameter, value)))
                yield Step(key, "set the parameter", f"{alter} SET {quoted(parameter)} = {literals}")


def _elements(parameter: str, value: str) -> list[str]:
    if parameter not in LIST_PARAMETERS:
        return [value]
    return names_of(value) or [""]


def role_steps(wanted: Mapping[str, Role], found: Mapping[str, Role]) -> Iterator[Step]:
    for name, role in wanted.items():
        before = found.get(name, Role())
        flags = {flag: on for flag, on in role.flags.items() if before.flags.get(flag) != on}
        options = [f"{'' if on else 'NO'}{flag.upper()}" for flag, on in flags.items()]
        if role.connection_limit not in {None, before.connection_limit}:
            options.append(f"CONNECTION LIMIT {role.connection_limit}")
        if (until := role.valid_until) not in {None, before.valid_until}:
            options.append("VALID UNTIL " + literal(until if until == "infinity" else f"{until} 00:00+00"))
        if not role.absent and (options or name not in found):
            verb = "alter" if name in found else "create"
            yield Step(f"roles.{name}", f"{verb} the role", " ".join((verb.upper(), "ROLE", quoted(name), *options)))


def password_step(name: str, verifier: str | None) -> Step:
    action, value = ("remove", "NULL") if verifier is None else ("set", literal(verifier))
    return Step(f"roles.{name}.password", f"{action} the password", f"ALTER ROLE {quoted(name)} PASSWORD {value}")


def membership_steps(wanted: Mapping[str, Role], found: Mapping[str, Role], grants: Grants) -> list[Step]:
    revokes, others = list[Step](), list[Step]()
    for name, role in wanted.items():
        for group, membership in role.member_of.items():
            key, granted = f"roles.{name}.member_of.{group}", grants.get(name, {}).get(group, ())
            if membership.absent:
                revokes += _revoked(key, name, group, grants)
            elif not _usable({group: granted}):
                # The creator of a role has a grant that only lets it administer that role.
                options = f" WITH SET TRUE, INHERIT {found[name].flags['inherit']}" if granted and name in found else ""
                others.append(Step(key, "grant the membership", f"GRANT {quoted(group)} TO {quoted(name)}{options}"))
        others += _inheritance(name, role, grants.get(name, {}))
    return revokes + others


def _by(grant: Grant) -> str:
    return f" GRANTED BY {quoted(grant.grantor)}" if grant.grantor else ""


def _revoked(key: str, name: str, group: str, grants: Grants) -> Iterator[Step]:
    own = grants.get(name, {})
    for grant in own.get(group, ()):
        yield Step(key, "revoke the membership", f"REVOKE {quoted(group)} FROM {quoted(name)}{_by(grant)}")
    if group not in own and (through := [each for each in _usable(own) if group in _reachable(each, grants)]):
        yield Step(key, "revoke the membership", obstacle=f"the role also has it through {', '.join(through)}")


def _usable(own: Mapping[str, Sequence[Grant]]) -> list[str]:
    return sorted(group for group, granted in own.items() if any(g.inherits or g.may_set_role for g in granted))


def _reachable(name: str, grants: Grants) -> set[str]:
    found, new = set[str](), {name}
    while new := {group for member in new for group in _usable(grants.get(member, {}))} - found:
        found |= new
    return found


def _inheritance(name: str, role: Role, own: Mapping[str, Sequence[Grant]]) -> Iterator[Step]:
    """From PostgreSQL 16 on, the attribute is only the default for later grants."""
    inherit = role.flags.get("inherit")
    for group, granted in own.items() if inherit is not None else ():
        revoked = group in role.member_of and role.member_of[group].absent
        if revoked or any(grant.inherits for grant in granted) == inherit:
            continue
        for grant in granted:
            if grant.inherits is (not inherit) and (grant.inherits or grant.may_set_role):
                sql = f"GRANT {quoted(group)} TO {quoted(name)} WITH INHERIT {inherit}{_by(grant)}"
                yield Step(f"roles.{name}.inherit", f"change the grant of {group}", sql)


def database_steps(wanted: Mapping[str, Database], found: Mapping[str, tuple[Database, Locale]]) -> Iterator[Step]:
    provider = found["template0"][1].provider if "template0" in found else "libc"
    for name, database in wanted.items():
        if name in found and not database.absent:
            yield from _altered(name, database, *found[name])
        elif not database.absent:
            fixed = {
                "ENCODING": database.encoding,
                **(locales.options(database.locale, provider) if database.locale else {}),
            }
            options = "".join(f" {word} {literal(value)}" for word, value in fixed.items() if value)
            options += " TEMPLATE template0" if options else ""
            options += f" OWNER {quoted(database.owner)}" if database.owner else ""
            sql = f"CREATE DATABASE {quoted(name)}{options} ALLOW_CONNECTIONS false CONNECTION LIMIT {UNFINISHED}"
            yield Step(f"databases.{name}", "create the database", sql, creates_database=name)


def _altered(name: str, wanted: Database, found: Database, locale: Locale) -> Iterator[Step]:
    key, alter = f"databases.{name}", f"ALTER DATABASE {quoted(name)}"
    if found.connection_limit == _INVALID:
        yield Step(key, "use the database", obstacle="DROP DATABASE was interrupted; drop it again")
        return
    if wanted.owner and wanted.owner != found.owner:
        yield Step(f"{key}.owner", "change the owner", f"{alter} OWNER TO {quoted(wanted.owner)}")
    if wanted.connection_limit not in {None, found.connection_limit} and found.connection_limit != UNFINISHED:
        yield Step(f"{key}.connection_limit", "set the limit", f"{alter} CONNECTION LIMIT {wanted.connection_limit}")
    if wanted.encoding and folded(wanted.encoding) != folded(found.encoding or ""):
        yield Step(f"{key}.encoding", "change the encoding", obstacle=f"the database was created with {found.encoding}")
    if wanted.locale and not locale.is_declared_by(wanted.locale):
        yield Step(f"{key}.locale", "change the locale", obstacle=f"the database was created with {locale}")


def schema_steps(key: str, database: Database, owner: str, found: Mapping[str, Schema]) -> Iterator[Step]:
    """A new schema without a declared owner belongs to `owner`, that of the database."""
    for name, schema in database.schemas.items():
        own, what = f"{key}.schemas.{name}", f"SCHEMA {quoted(name)}"
        if name not in found and not schema.absent:
            yield Step(own, "create the schema", f"CREATE {what} AUTHORIZATION {quoted(schema.owner or owner)}")
        elif schema.owner and schema.owner != found[name].owner:
            yield Step(own, "change the owner", f"ALTER {what} OWNER TO {quoted(schema.owner)}")


def extension_steps(above: ObjectPath, database: Database, found: Mapping[str, Extension]) -> Iterator[Step]:
    """With CASCADE, PostgreSQL also creates the required extensions, and prefers an extension's own schema."""
    for name, wanted in database.extensions.items():
        own, what = ".".join((*above, "extensions", name)), f"EXTENSION {quoted(name)}"
        if wanted.absent:
            yield from drop_steps((*above, "extensions"), {name: wanted}, found)
        elif name not in found:
            options = f"SCHEMA {quoted(wanted.schema or 'public')}"
            options += f" VERSION {literal(wanted.version)}" if wanted.version else ""
            yield Step(own, "create the extension", f"CREATE EXTENSION IF NOT EXISTS {quoted(name)} {options} CASCADE")
        elif wanted.version and wanted.version != found[name].version:
            yield Step(own, "update the extension", f"ALTER {what} UPDATE TO {literal(wanted.version)}")
        elif wanted.schema and wanted.schema != found[name].schema:
            yield Step(own, "move the extension", f"ALTER {what} SET SCHEMA {quoted(wanted.schema)}")


def drop_steps(
    above: ObjectPath,
    wanted: Mapping[str, Role | Database | Schema | Extension],
    found: Collection[str],
    in_use: Collection[str] = (),
) -> Iterator[Step]:
    """No statement has CASCADE or FORCE. A DROP DATABASE that waits for sessions would block new ones meanwhile."""
    for name in (name for name, each in wanted.items() if each.absent and name in found):
        path, kind = (*above, name), above[-1].removesuffix("s")
        obstacle = "it has sessions, and is dropped when they have ended" if name in in_use else ""
        yield Step(".".join(path), f"drop the {kind}", f"DROP {kind.upper()} {quoted(name)}", obstacle, path)


@frozen
class Access:
    grantees: frozenset[str]
    """the roles that have CONNECT, with PUBLIC"""
    owner: str
    is_unfinished: bool
    """the node has created the database closed, and has not opened it yet"""


def access_steps(wanted: Mapping[str, Database], found: Mapping[str, Access], roles: Collection[str]) -> Iterator[Step]:
    """Decide who may connect to a declared database. PostgreSQL's default lets every role into every database.

    `roles` are the declared ones. Each has access only while `connect` lists it.
    """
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
