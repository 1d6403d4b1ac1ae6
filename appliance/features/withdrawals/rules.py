"""The record of what the roles may do, and the statements that take away what older data grant beyond it (R33)."""

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import field

from appliance.cluster.data_loss import lacking
from appliance.cluster.records import Change
from appliance.cluster.state import ClusterState
from appliance.cluster.values import Position
from appliance.frozen import frozen, replace
from appliance.words import escaped

ATTRIBUTES = ("LOGIN", "SUPERUSER", "CREATEDB", "CREATEROLE", "REPLICATION", "BYPASSRLS", "INHERIT")
EXISTS = "EXISTS"
PASSWORD = "PASSWORD"  # noqa: S105
CONNECTIONS = "CONNECTIONS"
"""its connection limit is not 0"""
MEMBER = "MEMBER"
ADMIN = "ADMIN OPTION"
OPTIONS = {ADMIN: "cannot administer", "INHERIT OPTION": "does not inherit from", "SET OPTION": "cannot act as"}
"""of a membership, with the words for their loss"""
_NAMED = 12
_NAME_BY_BYTES = "(SELECT quote_ident(rolname) FROM pg_authid WHERE encode(namesend(rolname), 'hex') = '{}')"
_RAW_BYTE = re.compile("[\udc80-\udcff]")
_TOKEN = re.compile(r"""(?:"[^"]*")+|(?:'[^']*')+|[^"']+""")

Fact = tuple[str, ...]
"""A role, one of the words above, and for a membership the granted role."""


@frozen
class AskRolesRecord:
    """Asks for a piece of a member's compressed record. The answer is empty at its end."""

    offset: int


@frozen
class Password:
    verifier: str = field(repr=False)
    valid_until: str
    """`infinity`, or a time in UTC that sorts as text"""


@frozen
class Roles:
    facts: frozenset[Fact] = frozenset()
    passwords: Mapping[str, Password] = field(default_factory=dict, hash=False)


@frozen
class Record:
    """The roles as a primary has last seen them."""

    cluster_id: str
    recovery: int
    epoch: int
    generation: int
    position: Position
    """of the primary when it read them"""
    roles: Roles
    rewound: frozenset[Fact] = frozenset()
    """what only a restore has removed; a later restore may bring it back"""
    summary: str = ""
    """of the check in this epoch, if there was one"""

    @property
    def version(self) -> tuple[int, ...]:
        return self.recovery, self.epoch, self.position.lsn


@frozen
class Statement:
    role: str
    what: str
    """the change in words, without secrets"""
    sql: str = field(repr=False)


def following(previous: Record | None, current: Record, *, went_back: bool = False) -> Record:
    """Complete a new record with what restores have removed, as long as the roles do not have it again."""
    if previous is None:
        return current
    candidates = previous.rewound | previous.roles.facts if went_back else previous.rewound
    rewound = candidates - current.roles.facts
    kept = {role: each for role, each in previous.roles.passwords.items() if (role, PASSWORD) in rewound}
    roles = replace(current.roles, passwords={**kept, **current.roles.passwords})
    return replace(current, roles=roles, rewound=rewound)


def is_ahead(record: Record, state: ClusterState) -> bool:
    """Return whether the record is newer than the data that the restore or the rollback has installed."""
    entry = next((each for each in state.history if each.epoch == state.access.unchecked_epoch), None)
    if entry is None:
        return False
    if entry.change is Change.ROLLBACK:
        return record.generation == state.generation.number - 1
    if record.generation != state.generation.number or entry.start is None:
        return False
    return lacking(state.timelines, record.position, entry.start) != 0


def regrants(record: Record, found: Roles, grantors: Mapping[Fact, Sequence[str]]) -> Iterator[str]:
    """Yield what saves the memberships that the record has, and that would fall with their grantor's admin option."""
    allowed = record.roles.facts | record.rewound
    for fact in sorted(found.facts & allowed):
        if fact[1] in {MEMBER, ADMIN}:
            member, kind, group = fact
            rights = {(grantor, ADMIN, group) for grantor in grantors[fact]}
            if rights & (found.facts - allowed):
                yield f"GRANT {_name(group)} TO {_name(member)}" + (" WITH ADMIN OPTION" if kind == ADMIN else "")


def statements(record: Record, found: Roles, grantors: Mapping[Fact, Sequence[str]]) -> Iterator[Statement]:
    """Yield what removes the access that `found` has beyond the record. Nothing is granted or dropped."""
    allowed = record.roles.facts | record.rewound
    for fact in sorted(found.facts - allowed):
        if (fact[0], EXISTS) in allowed:
            yield from _withdrawal(fact, grantors)
        elif fact[1] == "LOGIN":  # the restored data may need the rest of a dropped role
            yield disabling(fact[0])
    for role, old in sorted(found.passwords.items()):
        if (new := record.roles.passwords.get(role)) is None:
            continue
        alter = f"ALTER ROLE {_name(role)}"
        until = f"VALID UNTIL {_literal(new.valid_until)}"
        if new.verifier != old.verifier:
            yield Statement(role, "has its latest password", f"{alter} PASSWORD {_literal(new.verifier)} {until}")
        elif new.valid_until < old.valid_until:
            yield Statement(role, "has its earlier expiry", f"{alter} {until}")


def disabling(role: str) -> Statement:
    return Statement(role, "cannot log in", f"ALTER ROLE {_name(role)} NOLOGIN")


def _withdrawal(fact: Fact, grantors: Mapping[Fact, Sequence[str]]) -> Iterator[Statement]:
    role, kind = fact[:2]
    alter = f"ALTER ROLE {_name(role)}"
    if kind == "LOGIN":
        yield disabling(role)
    elif kind in ATTRIBUTES:
        yield Statement(role, f"has lost {kind}", f"{alter} NO{kind}")
    elif kind == PASSWORD:
        yield Statement(role, "has no password", f"{alter} PASSWORD NULL")
    elif kind == CONNECTIONS:
        yield Statement(role, "has a connection limit of 0", f"{alter} CONNECTION LIMIT 0")
    else:
        option, what = ("", "is no member of") if kind == MEMBER else (f"{kind} FOR ", OPTIONS[kind])
        for grantor in grantors[fact]:
            by = f" GRANTED BY {_name(grantor)}" if grantor else ""
            yield Statement(
                role, f"{what} {fact[2]}", f"REVOKE {option}{_name(fact[2])} FROM {_name(role)}{by} CASCADE"
            )


def sendable(sql: str) -> str:
    """Let the server insert the names that are not UTF-8, which it would reject in a statement."""
    if not _RAW_BYTE.search(sql):
        return sql
    parts = []
    for token in _TOKEN.findall(sql):
        if token.startswith('"') and _RAW_BYTE.search(token):
            raw = token[1:-1].replace('""', '"').encode(errors="surrogateescape").hex()
            parts.append(_NAME_BY_BYTES.format(raw))
        else:
            parts.append(_literal(token))
    block = f"BEGIN EXECUTE {' || '.join(parts)}; END"
    return f"DO {_literal(block)}"


def summary(done: Sequence[Statement]) -> str:
    changes = list(dict.fromkeys(escaped(f"{each.role} {each.what}") for each in done))
    more = f", and {len(changes) - _NAMED} more in the log" if len(changes) > _NAMED else ""
    return f"withdrawn access stays withdrawn: {', '.join(changes[:_NAMED])}{more}" if changes else ""


def _name(name: str) -> str:
    return '"' + name.replace('"', '""') + '"'


def _literal(text: str) -> str:
    """The session has standard_conforming_strings on."""
    return "'" + text.replace("'", "''") + "'"
