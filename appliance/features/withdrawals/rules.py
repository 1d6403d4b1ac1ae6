"""The record of what the roles may do, and the statements that take away what older data grant beyond it (R33)."""

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import field

from appliance.cluster.data_loss import lacking
from appliance.cluster.pg_syntax import literal, quoted, unquoted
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
_WORDS_LIMIT = 400
_SUMMARY_LIMIT = 1000
"""The cluster state keeps this many characters."""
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
class PredictWithdrawals:
    """Asks what a restore to this position would withdraw."""

    target: Position


@frozen
class Prediction:
    changes: tuple[str, ...] = ()
    more: int = 0
    """the number of further changes"""
    is_complete: bool = False
    """the journal reaches back to the target"""


@frozen
class Origin:
    """A role's OID, and where it was first read."""

    oid: int
    generation: int = 0
    position: Position | None = None


@frozen
class Reading:
    """The changes that the primary has found at `position`. It had last found none at `unchanged_at`."""

    unchanged_at: Position
    position: Position
    gained: frozenset[Fact] = frozenset()
    lost: frozenset[Fact] = frozenset()
    former_names: Mapping[str, str] = field(default_factory=dict, hash=False)
    """what the renamed roles were called before, by their present names"""


@frozen
class Password:
    verifier: str = field(repr=False)
    valid_until: str
    """`infinity`, or a time in UTC that sorts as text"""


@frozen
class Roles:
    facts: frozenset[Fact] = frozenset()
    passwords: Mapping[str, Password] = field(default_factory=dict, hash=False)
    origins: Mapping[str, Origin] = field(default_factory=dict, compare=False)
    """empty in a record that release 0.5.0 has written"""
    limits: Mapping[str, int] = field(default_factory=dict, compare=False)
    """the connection limits above 0"""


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
    journal: tuple[Reading, ...] = ()

    @property
    def version(self) -> tuple[int, ...]:
        return self.recovery, self.epoch, self.position.lsn


@frozen
class Statement:
    role: str
    what: str
    """the change in words, without secrets"""
    sql: str = field(repr=False)
    undo: tuple[str, str] | None = None
    """the SQL before and after the role's name; None for a password, whose verifier is a secret"""
    group: str = ""
    """of a membership; `what` ends with it"""


def following(previous: Record | None, current: Record, *, went_back: bool = False) -> Record:
    """Complete a new record with what restores have removed, as long as the roles do not have it again.

    `previous` must have the names of `current`.
    """
    previous = previous or replace(current, roles=Roles())
    if went_back:
        candidates = previous.rewound | previous.roles.facts
    else:  # a later restore must give nothing back to a role that was dropped
        dropped = {fact[0] for fact in previous.roles.facts - current.roles.facts if fact[1] == EXISTS}
        candidates = frozenset(fact for fact in previous.rewound if dropped.isdisjoint((fact[0], *fact[2:])))
    rewound = candidates - current.roles.facts
    kept = {role: each for role, each in previous.roles.passwords.items() if (role, PASSWORD) in rewound}
    origins = {role: each for role, each in previous.roles.origins.items() if (role, EXISTS) in rewound}
    for role, origin in current.roles.origins.items():
        known = previous.roles.origins.get(role)
        is_known = known is not None and known.oid == origin.oid
        origins[role] = (
            previous.roles.origins[role] if is_known else Origin(origin.oid, current.generation, current.position)
        )
    roles = replace(current.roles, passwords={**kept, **current.roles.passwords}, origins=origins)
    return replace(current, roles=roles, rewound=rewound)


def restored_end(record: Record, state: ClusterState) -> Position | None:
    """Return where the unchecked data end, if a restore has installed them and the record's positions compare."""
    entry = next((each for each in state.history if each.epoch == state.access.unchecked_epoch), None)
    if entry is None or entry.change is Change.ROLLBACK or record.generation != state.generation.number:
        return None
    return entry.start


def is_outdated(record: Record, state: ClusterState) -> bool:
    """Return whether the restored data are of a later timeline than the record, whose members then all missed it."""
    end = restored_end(record, state)
    return end is not None and end.timeline > record.position.timeline


def is_ahead(record: Record, state: ClusterState) -> bool:
    """Return whether the record is newer than the data that the restore or the rollback has installed."""
    entry = next((each for each in state.history if each.epoch == state.access.unchecked_epoch), None)
    if entry is None:
        return False
    if entry.change is Change.ROLLBACK:
        return record.generation == state.generation.number - 1
    end = restored_end(record, state)
    if end is None or is_outdated(record, state):
        return False
    return lacking(state.timelines, record.position, end) != 0


def regrants(record: Record, found: Roles, grantors: Mapping[Fact, Sequence[str]]) -> Iterator[str]:
    """Yield what saves the memberships that the record has, and that would fall with their grantor's admin option."""
    allowed = record.roles.facts | record.rewound
    for fact in sorted(found.facts & allowed):
        if fact[1] in {MEMBER, ADMIN}:
            member, kind, group = fact
            rights = {(grantor, ADMIN, group) for grantor in grantors[fact]}
            if rights & (found.facts - allowed):
                yield f"GRANT {quoted(group)} TO {quoted(member)}" + (" WITH ADMIN OPTION" if kind == ADMIN else "")


def statements(record: Record, found: Roles, grantors: Mapping[Fact, Sequence[str]]) -> Iterator[Statement]:
    """Yield what removes the access that `found` has beyond the record. Nothing is granted or dropped."""
    allowed = record.roles.facts | record.rewound
    has_options = any(fact[1] == "SET OPTION" for fact in found.facts)  # since PostgreSQL 16
    for fact in sorted(found.facts - allowed):
        if (fact[0], EXISTS) in allowed:
            yield from _withdrawal(fact, found, grantors, has_options=has_options)
        elif fact[1] == "LOGIN":  # the restored data may need the rest of a dropped role
            yield disabling(fact[0])
    for role, old in sorted(found.passwords.items()):
        if (new := record.roles.passwords.get(role)) is None:
            continue
        alter = f"ALTER ROLE {quoted(role)}"
        until = f"VALID UNTIL {literal(new.valid_until)}"
        if new.verifier != old.verifier:
            yield Statement(role, "has its latest password", f"{alter} PASSWORD {literal(new.verifier)} {until}")
        elif new.valid_until < old.valid_until:
            undo = _altering(f"VALID UNTIL {literal(old.valid_until)}")
            yield Statement(role, "has its earlier expiry", f"{alter} {until}", undo)


def disabling(role: str) -> Statement:
    return Statement(role, "cannot log in", f"ALTER ROLE {quoted(role)} NOLOGIN", _altering("LOGIN"))


def _withdrawal(
    fact: Fact, found: Roles, grantors: Mapping[Fact, Sequence[str]], *, has_options: bool
) -> Iterator[Statement]:
    role, kind = fact[:2]
    alter = f"ALTER ROLE {quoted(role)}"
    if kind == "LOGIN":
        yield disabling(role)
    elif kind in ATTRIBUTES:
        yield Statement(role, f"has lost {kind}", f"{alter} NO{kind}", _altering(kind))
    elif kind == PASSWORD:
        yield Statement(role, "has no password", f"{alter} PASSWORD NULL")
    elif kind == CONNECTIONS:
        undo = _altering(f"CONNECTION LIMIT {found.limits.get(role, -1)}")
        yield Statement(role, "has a connection limit of 0", f"{alter} CONNECTION LIMIT 0", undo)
    else:
        group = fact[2]
        option, what = ("", "is no member of") if kind == MEMBER else (f"{kind} FOR ", OPTIONS[kind])
        undo = _granting(role, group, found, has_options=has_options)
        for grantor in grantors[fact]:
            by = f" GRANTED BY {quoted(grantor)}" if grantor else ""
            sql = f"REVOKE {option}{quoted(group)} FROM {quoted(role)}{by} CASCADE"
            yield Statement(role, f"{what} {group}", sql, undo, group)


def _altering(clause: str) -> tuple[str, str]:
    return "ALTER ROLE ", f" {clause}"


def _granting(role: str, group: str, found: Roles, *, has_options: bool) -> tuple[str, str]:
    """Spell out every option, because the defaults of GRANT may give more than the role had."""
    options = [ADMIN] if (role, ADMIN, group) in found.facts else []
    for word in ("INHERIT", "SET") if has_options else ():
        is_held = (role, f"{word} OPTION", group) in found.facts
        options.append(f"{word} {'TRUE' if is_held else 'FALSE'}")
    return f"GRANT {quoted(group)} TO ", f" WITH {', '.join(options)}" if options else ""


def undo_statements(done: Iterable[Statement]) -> list[str]:
    """Return the SQL that gives the access back, with one GRANT for all members of a group."""
    roles: dict[tuple[str, str], dict[str, None]] = {}
    for each in done:
        if each.undo is not None:
            roles.setdefault(each.undo, {})[quoted(each.role)] = None
    result = []
    for (before, after), names in roles.items():
        lists = [", ".join(names)] if before.startswith("GRANT") else list(names)
        result += [f"{sendable(before + each + after)};" for each in lists]
    return result


def sendable(sql: str) -> str:
    """Let the server insert the names that are not UTF-8, which it would reject in a statement."""
    if not _RAW_BYTE.search(sql):
        return sql
    parts = []
    for token in _TOKEN.findall(sql):
        if token.startswith('"') and _RAW_BYTE.search(token):
            raw = unquoted(token).encode(errors="surrogateescape").hex()
            parts.append(_NAME_BY_BYTES.format(raw))
        else:
            parts.append(literal(token))
    block = f"BEGIN EXECUTE {' || '.join(parts)}; END"
    return f"DO {literal(block)}"


def with_later_names(statement: Statement, later_names: Mapping[str, str]) -> Statement:
    """Add the names that the operator knows the roles by, if they were renamed after the restored moment."""
    what = statement.what
    if statement.role in later_names:
        what = f"(later named {later_names[statement.role]}) {what}"
    if statement.group in later_names:
        what = f"{what} (later named {later_names[statement.group]})"
    return replace(statement, what=what)


def in_words(done: Iterable[Statement]) -> list[str]:
    return list(dict.fromkeys(escaped(f"{each.role} {each.what}") for each in done))


def summary(done: Sequence[Statement], undo: str = "", undo_file: str = "") -> str:
    """Name the changes and their undo. `undo_file` says where the SQL is stored, which may be too long to print."""
    changes = in_words(done)
    if not changes and not undo:
        return ""
    named = changes[:_NAMED]
    while len(", ".join(named)) > _WORDS_LIMIT:
        named.pop()
    if len(named) < len(changes):
        named.append(f"and {len(changes) - len(named)} more in the log")
    text = f"withdrawn access stays withdrawn: {', '.join(named) or 'see the log'}"
    if any(each.undo is None for each in done):
        text += "; an earlier password returns only if you set it again"
    if not undo:
        return text
    one_line = undo.strip().replace(";\n", "; ")
    printed = f"{text}; to give the access back, run as a superuser `{one_line}`"
    if len(printed) <= _SUMMARY_LIMIT and escaped(one_line) == one_line:
        return printed
    return f"{text}; to give the access back, run as a superuser the statements in {undo_file or 'the log'}"
