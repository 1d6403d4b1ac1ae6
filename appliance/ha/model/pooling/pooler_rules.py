"""Translate pg_hba for a member's PgBouncer. PostgreSQL sees only the member's address there, not the client's.

PgBouncer skips a line that it does not understand, which would admit the clients that the line rejects. So it gets only
the forms that every version knows: https://www.pgbouncer.org/config.html#hba-file-format
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from ipaddress import ip_address, ip_network

from appliance.frozen import frozen

_PASSWORD = "scram-sha-256"  # noqa: S105
_PASSWORD_METHODS = frozenset({_PASSWORD, "md5", "password", "trust"})
"""PgBouncer knows only the roles' SCRAM secrets, so it asks for the password where PostgreSQL would trust."""
_TYPES = {"host": "host", "hostssl": "hostssl", "hostnossl": "hostnossl", "hostnogssenc": "host"}
_NEVER_MATCH = frozenset({"local", "hostgssenc"})
_EVERYWHERE = ("0.0.0.0/0", "::/0")
_FIELD = re.compile(r"""(?:"[^"]*"|,\s*|[^\s"#])+|#.*""")
_ITEM = re.compile(r"""(?:"[^"]*"|[^\s",])+""")
_NAME = re.compile(r""""[^"/][^"]*"|[^"+@/][^"]*""")
"""A group, a file and a regular expression start with +, @ and /."""


@frozen
class PoolerRules:
    lines: tuple[str, ...]
    untranslated: tuple[str, ...]
    """the rules that PgBouncer cannot apply; it refuses rather than admits the clients that they may concern"""

    def admit(self, database: str, user: str, address: str, *, has_tls: bool) -> bool:
        """Return whether PgBouncer would ask this TCP client for its password."""
        for line in self.lines[1:]:
            kind, databases, users, network, method = _FIELD.findall(line)
            fits_kind = kind in {"host", "hostssl" if has_tls else "hostnossl"}
            fits_database = _lists(databases, database) or (database == user and _lists(databases, "sameuser"))
            if fits_kind and fits_database and _lists(users, user) and ip_address(address) in ip_network(network):
                return bool(method == _PASSWORD)
        return False


def _lists(field: str, name: str) -> bool:
    return not {"all", name, f'"{name}"'}.isdisjoint(_ITEM.findall(field))


def pooler_rules(hba: Sequence[str], aliases: Mapping[str, str] = {}) -> PoolerRules:
    """Return the lines of PgBouncer's auth_hba_file. Without rules, every role can log in, as on PostgreSQL.

    `aliases` gives the database of each name that PgBouncer maps to another one.
    """
    lines = [f"local all all {_PASSWORD}"]
    untranslated = []
    for rule in hba or (f"host all all all {_PASSWORD}",):
        fields = [field for field in _FIELD.findall(rule) if not field.startswith("#")]
        if not fields or fields[0] in _NEVER_MATCH or fields[1:2] == ["replication"]:
            continue
        translated, is_exact = _translate(fields, aliases)
        lines += translated
        if not is_exact:
            untranslated.append(rule)
    return PoolerRules(tuple(lines), tuple(untranslated))


def _translate(fields: list[str], aliases: Mapping[str, str]) -> tuple[Iterator[str], bool]:
    """Return the lines for one rule, and whether they match the same clients."""
    if fields[0] not in _TYPES or len(fields) < 5:  # such as an include
        return _lines("host", "all", "all", _EVERYWHERE, "reject"), False
    kind, database_field, user_field, *rest = fields
    databases = _names(database_field, unknown=("samerole", "samegroup"), never=("replication",))
    users = _names(user_field)
    has_mask = "/" not in rest[0] and _networks(f"{rest[0]}/{rest[1]}") is not None
    networks = _networks(f"{rest[0]}/{rest[1]}" if has_mask else rest[0])
    method, *options = rest[2:] or ["reject"] if has_mask else rest[1:]
    admits = method in _PASSWORD_METHODS and not options  # an option can require a client certificate
    is_exact = None not in (databases, users, networks)
    if admits and not is_exact:
        return iter(()), False
    if databases is not None and not (databases := _as_clients_name_them(databases, aliases)):
        return iter(()), is_exact
    place = networks or _EVERYWHERE
    lines: list[str] = []
    if "sameuser" in _ITEM.findall(database_field):  # PgBouncer would compare the role with the alias
        for alias, database in aliases.items():
            lines += _lines(_TYPES[kind], f'"{alias}"', f'"{alias if admits else database}"', place, "reject")
    lines += _lines(_TYPES[kind], databases or "all", users or "all", place, _PASSWORD if admits else "reject")
    return iter(lines), is_exact


def _as_clients_name_them(databases: str, aliases: Mapping[str, str]) -> str:
    """PgBouncer compares a rule with the name that the client gives, which may be an alias."""
    items = {item: item.strip('"') for item in _ITEM.findall(databases)}
    own = [item for item, name in items.items() if aliases.get(name, name) == name]
    added = [f'"{alias}"' for alias, database in aliases.items() if database != alias and database in items.values()]
    return ",".join((*own, *added))


def _lines(kind: str, databases: str, users: str, networks: Sequence[str], method: str) -> Iterator[str]:
    return (f"{kind} {databases} {users} {network} {method}" for network in networks)


def _names(field: str, unknown: Sequence[str] = (), never: Sequence[str] = ()) -> str | None:
    """Return a list of plain names; None if PgBouncer could not evaluate an item."""
    items = [item for item in _ITEM.findall(field) if item not in never]
    if not items or any(item in unknown or not _NAME.fullmatch(item) for item in items):
        return None
    return ",".join(items)


def _networks(address: str) -> tuple[str, ...] | None:
    if address == "all":
        return _EVERYWHERE
    try:
        return (str(ip_network(address, strict=False)),) if "/" in address else None
    except ValueError:
        return None
