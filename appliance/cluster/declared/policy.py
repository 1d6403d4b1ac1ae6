"""Parse the settings `roles` and `databases`."""

import re
from collections.abc import Callable, Iterator, Mapping
from functools import partial
from graphlib import CycleError, TopologicalSorter
from typing import Any, TypeVar

from appliance.cluster import config_parsers as read
from appliance.cluster.citus.policy import CitusPolicy
from appliance.cluster.config_parsers import ConfigError, LaterValues, Setting
from appliance.cluster.declared.values import (
    FLAGS,
    GENERATED,
    NO_DEFAULT_ROLE,
    NO_PASSWORD,
    Database,
    Extension,
    Membership,
    ObjectPath,
    Role,
    Schema,
)

_T = TypeVar("_T")
_NAME = re.compile(r"(?! )[^\x00-\x1f\x7f-\x9f\u2028\u2029\ud800-\udfff]+(?<! )")
_NAME_BYTES = 63
"""PostgreSQL truncates a longer name, which could then be that of another object."""
_DATE = re.compile(r"([1-9][0-9]{3})-(0[1-9]|1[0-2])-([0-9]{2})")
_PARAMETER = re.compile(r"[A-Za-z_][A-Za-z0-9_]{0,62}(\.[A-Za-z_][A-Za-z0-9_]{0,62})*")
_RESERVED_ROLE = re.compile(r"postgres|public|none|pg_.*|appliance_.*")


def _name(key: str, value: object) -> str:
    if not isinstance(value, str):
        raise ConfigError(f"{key}: expected a name; put it in quotes if it is one")
    if not _NAME.fullmatch(value) or len(value.encode()) > _NAME_BYTES:
        rule = f"use 1 to {_NAME_BYTES} bytes, without control characters or spaces at either end"
        raise ConfigError(f"{key}: {value!a:.80} is not a valid name; {rule}")
    return value


def _limit(key: str, value: object) -> int:
    if type(value) is not int or not -1 <= value < 2**31:
        raise ConfigError(f"{key}: {value!r} is not a number of connections; use -1 for no limit")
    return value


def _date(key: str, value: object) -> str:
    if isinstance(value, str) and (found := _DATE.fullmatch(value)):
        year, month, day = map(int, found.groups())
        is_leap = year % 4 == 0 and (year % 100 != 0 or year % 400 == 0)
        if 1 <= day <= (28 + is_leap if month == 2 else 30 if month in {4, 6, 9, 11} else 31):
            return value
    if value != "infinity":
        raise ConfigError(f"{key}: {value!r} is not a date; write for example 2030-01-31, or infinity")
    return "infinity"


def _password(key: str, value: object) -> str:
    if value not in (GENERATED, NO_PASSWORD):  # the message must not repeat it
        hint = "or omit the key and set a password with ALTER ROLE"
        raise ConfigError(f"{key}: the configuration stores no passwords; use {GENERATED} or {NO_PASSWORD}, {hint}")
    return str(value)


def _objects(make: Callable[..., _T], **readers: read.Reader) -> Callable[[str, object], dict[str, _T]]:
    """Return a parser for a list of names, or a mapping from names to their settings."""
    readers["absent"] = read.flag

    def one(key: str, given: object) -> _T:
        if not isinstance(given, Mapping):
            raise ConfigError(f"{key}: expected settings, or {{}} for none; valid keys: {', '.join(readers)}")
        if unknown := sorted(given.keys() - readers.keys()):
            raise ConfigError(f"{key}.{unknown[0]}: unknown setting; valid keys: {', '.join(readers)}")
        settings = {name: readers[name](f"{key}.{name}", given[name]) for name in sorted(given)}
        return make(absent=True) if settings.get("absent") else make(**settings)

    def parse(key: str, value: object) -> dict[str, _T]:
        if isinstance(value, list | tuple) and not any(isinstance(item, Mapping) for item in value):
            value = {_name(key, name): {} for name in value}
        if not isinstance(value, Mapping):
            raise ConfigError(f"{key}: expected a list of names, or NAME: {{settings}} for each, without a leading -")
        return {_name(key, name): one(f"{key}.{name}", value[name]) for name in sorted(value)}

    return parse


def _role(**settings: Any) -> Role:
    implied = {"login": True} if settings.get("password") == GENERATED else {}
    flags = implied | {flag: settings.pop(flag) for flag in FLAGS if flag in settings}
    if (group := settings.get("default_role")) not in {None, NO_DEFAULT_ROLE}:
        settings["member_of"] = {group: Membership(), **settings.get("member_of", {})}
    return Role(flags=flags, **settings)


def _parameters(key: str, value: object) -> dict[str, str]:
    found: dict[str, str] = {}
    for name, text in read.parameters(key, value).items():
        if not _PARAMETER.fullmatch(name):
            raise ConfigError(f"{key}: {name!a:.80} is not the name of a parameter")
        if name.lower() in {"role", "session_authorization"}:
            raise ConfigError(f"{key}.{name}: use default_role instead")
        if name.lower() in found:
            raise ConfigError(f"{key}.{name}: is set twice; parameter names are not case-sensitive")
        if not text.isprintable():
            raise ConfigError(f"{key}.{name}: the value has a control character; write it on one line")
        found[name.lower()] = text
    return found


def _having(setting: str, key: str, objects: object) -> Iterator[str]:
    for name, entry in sorted(objects.items()) if isinstance(objects, Mapping) else ():
        if isinstance(entry, Mapping) and setting in entry:
            yield f"{key}.{name}.{setting}"


SETTINGS: Mapping[str, Setting] = {
    "roles": Setting(
        "roles",
        _objects(
            _role,
            **dict.fromkeys(FLAGS, read.flag),
            connection_limit=_limit,
            valid_until=_date,
            password=_password,
            member_of=_objects(Membership),
            default_role=_name,
            parameters=_parameters,
        ),
        since_format=2,
        later=(LaterValues(5, partial(_having, "default_role")), LaterValues(7, partial(_having, "parameters"))),
    ),
    "databases": Setting(
        "databases",
        _objects(
            Database,
            owner=_name,
            connection_limit=_limit,
            encoding=_name,
            locale=_name,
            schemas=_objects(Schema, owner=_name),
            extensions=_objects(Extension, schema=_name, version=_name),
            connect=_objects(Membership),
        ),
        since_format=2,
        later=(LaterValues(7, partial(_having, "connect")),),
    ),
}


def absent_paths(roles: Mapping[str, Role], databases: Mapping[str, Database]) -> Iterator[ObjectPath]:
    """Yield the objects to drop. A membership is none: revoking it loses no data, so that stays in force."""
    yield from (("roles", name) for name, role in roles.items() if role.absent)
    for name, database in databases.items():
        own = ("databases", name)
        yield from [own] if database.absent else []
        yield from ((*own, "schemas", inner) for inner, each in database.schemas.items() if each.absent)
        yield from ((*own, "extensions", inner) for inner, each in database.extensions.items() if each.absent)


def absent_in(document: Mapping[str, object]) -> frozenset[ObjectPath]:
    """Return the entries of a configuration that have `absent: true`; none if its declarations are invalid."""
    try:
        parsed: dict[str, Any] = {key: each.read(key, document.get(key) or {}) for key, each in SETTINGS.items()}
    except ConfigError:
        return frozenset()
    return frozenset(absent_paths(**parsed))


def newly_absent(old: Mapping[str, object], new: Mapping[str, object]) -> frozenset[ObjectPath]:
    """Return the `absent` entries that a change adds. One that was ignored below an absent parent is not new."""

    def was_set(path: ObjectPath) -> bool:
        entry: object = old
        for part in (*path, "absent"):
            entry = entry.get(part) if isinstance(entry, Mapping) else None
        return entry is True

    return frozenset(path for path in absent_in(new) - absent_in(old) if not was_set(path))


def contradictions(
    roles: Mapping[str, Role], databases: Mapping[str, Database], citus: CitusPolicy | None
) -> Iterator[str]:
    yield from _of_roles(roles)
    for name, database in databases.items():
        yield from _of_database(name, database, roles)
    if citus is None:
        return
    if citus.group and roles:
        yield "roles: a Citus worker gets its roles from the coordinator; declare them there"
    for name in sorted(databases.keys() & set(citus.databases)):
        if citus.group:
            yield f"databases.{name}: a Citus worker gets its contents from the coordinator; declare it there"
        elif databases[name].absent or "citus" in databases[name].extensions:
            yield f"databases.{name}: the section citus needs it; do not drop it or declare its extension citus"


def _of_roles(roles: Mapping[str, Role]) -> Iterator[str]:
    granted = {name: [each for each, one in role.member_of.items() if not one.absent] for name, role in roles.items()}
    for name, groups in granted.items():
        if _RESERVED_ROLE.fullmatch(name):
            yield f"roles.{name}: postgres, public, none, pg_* and appliance_* are reserved; choose another name"
        for group in groups:
            yield from _needs(f"roles.{name}.member_of", group, roles)
        if (default := roles[name].default_role) not in {None, NO_DEFAULT_ROLE, *groups}:
            yield f"roles.{name}.default_role: the membership in {default} has absent: true; remove one of them"
    try:
        TopologicalSorter(granted).prepare()
    except CycleError as error:
        yield f"roles.{min(error.args[1])}.member_of: makes the role a member of itself; remove one membership"


def _of_database(name: str, database: Database, roles: Mapping[str, Role]) -> Iterator[str]:
    key = f"databases.{name}"
    if name in {"template0", "template1"}:
        yield f"{key}: is a template; choose another database"
    if name == "postgres" and database != Database(schemas=database.schemas, extensions=database.extensions):
        yield f"{key}: the appliance depends on this database; declare only its schemas and extensions"
    yield from _needs(f"{key}.owner", database.owner, roles)
    for role, entry in (database.connect or {}).items():
        yield from _needs(f"{key}.connect", None if entry.absent else role, roles)
    for inner, schema in database.schemas.items():
        if inner.startswith("pg_") or inner == "information_schema":
            yield f"{key}.schemas.{inner}: is reserved by PostgreSQL; choose another name"
        yield from _needs(f"{key}.schemas.{inner}.owner", schema.owner, roles)
    for inner, extension in database.extensions.items():
        yield from _needs(f"{key}.extensions.{inner}.schema", extension.schema, database.schemas)


def _needs(key: str, name: str | None, declared: Mapping[str, Role | Schema]) -> Iterator[str]:
    if name is not None and name in declared and declared[name].absent:
        yield f"{key}: {name} has absent: true; name another one, or keep it"
