"""Find destructive transactions in the output of pg_waldump. No I/O."""

import re
from collections import Counter, defaultdict, deque
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from datetime import UTC, datetime

from appliance.cluster.lsn import format_lsn, parse_lsn
from appliance.features.backup.recovery.names import DATABASES, FIRST_USER_OID, RELATIONS, Names, Relation

SHOWN = 1000
_CHANGES_SHOWN = 100
_ROW = re.compile(
    rb"\nrmgr: Heap [^,]*+, tx: ++(\d++)[^d]*+desc: (?:DELETE|UPDATE|HOT_UPDATE)[^#\n]*+#0: rel \d+/(\d+/\d+)"
)
_CATALOG_BLOCK = re.compile(rb"/(?:1259|1262|2615) blk ")
_CATALOG = re.compile(
    rb"\nrmgr: .*?/ *(\d+), tx: +(\d+), lsn: ([0-9A-F]{1,8}/[0-9A-F]{1,8}), [^d]*desc: (\w+)(?: .*?off:? (\d+))?"
    rb".*rel \d+/(\d+)/(1259|1262|2615) blk (\d+)"
)
_OTHER = re.compile(
    rb"\nrmgr: (?:Transaction|Standby|Storage|Database) [^,]*, tx: +(\d+), lsn: ([0-9A-F]{1,8}/[0-9A-F]{1,8}),"
    rb" [^d]*desc: (COMMIT|ABORT|LOCK|CREATE|DROP)(?:_PREPARED (\d+):)? (.*)"
)
_FILE = re.compile(rb"/(\d+)/(\d+)(?= |$)")
_TIME = re.compile(rb"\d{4}-\d\d-\d\d \d\d:\d\d:\d\d\.\d+")

Key = tuple[int, int]
"""The OID of a database, and the OID or the file number of a relation."""


@dataclass(slots=True)
class Change:
    action: str
    """drop database, drop, truncate, replace (a rewrite, or a drop and a create), or change (updates and deletes)"""
    database_oid: int
    relation: Relation | None = None
    rows: int = 0


@dataclass(slots=True)
class Found:
    xid: int
    time: str
    before_lsn: str
    changes: list[Change]
    omitted: int


@dataclass(slots=True)
class _Schema:
    """The schema changes of one transaction or subtransaction."""

    locked: set[Key] = field(default_factory=set)
    created: set[Key] = field(default_factory=set)
    catalog_actions: set[bytes] = field(default_factory=set)
    dropped_database: int = 0
    before_lsn: int = 0


class Search:
    def __init__(self, names: Names, least_rows: int, wanted: Callable[[int, float], bool]) -> None:
        """`wanted` takes the position and the time of a commit."""
        self._names, self._least_rows, self._wanted = names, least_rows, wanted
        self._rows = defaultdict[bytes, dict[bytes, int]](dict)
        self._schemas = defaultdict[bytes, _Schema](_Schema)
        self._marked: dict[tuple[bytes, bytes], int] = {}
        self.found = deque[Found](maxlen=SHOWN)
        self.count = 0

    def feed(self, text: bytes, record: Callable[[int, int], bytes]) -> None:
        """Take whole lines, each after a line break. `record` returns the bytes for a position and a length."""
        changes_rows = b"UPDATE" in text or b"DELETE" in text  # much faster than the pattern, as in a bulk load
        for (xid, file), count in Counter(_ROW.findall(text) if changes_rows else ()).items():
            rows = self._rows[xid]
            rows[file] = rows.get(file, 0) + count
        done = 0
        for block in _CATALOG_BLOCK.finditer(text):  # in order, because a table may be renamed after a commit
            start = text.rfind(b"\n", 0, block.start())
            self._others(text, done, start)
            if catalog := _CATALOG.match(text, done := start):
                self._catalog(catalog, record)
        self._others(text, done, len(text))

    def _catalog(self, line: re.Match[bytes], record: Callable[[int, int], bytes]) -> None:
        length, xid, position, action, offset, database, catalog, block = line.groups()
        lsn = parse_lsn(position.decode())
        self._names.learn(int(database), int(catalog), record(lsn, int(length)))
        if int(catalog) == RELATIONS and xid != b"0":
            self._schemas[xid].catalog_actions.add(action)
        elif int(catalog) == DATABASES and action == b"INPLACE":
            self._marked[block, offset] = lsn
        elif int(catalog) == DATABASES and action == b"DELETE":  # DROP DATABASE has marked this row as invalid
            self._schemas[xid].before_lsn = self._marked.pop((block, offset), lsn)

    def _others(self, text: bytes, start: int, end: int) -> None:
        for xid, lsn, action, prepared, rest in _OTHER.findall(text, start, end):
            if action in {b"COMMIT", b"ABORT"}:
                self._end(prepared or xid, lsn, rest, committed=action == b"COMMIT")
            elif xid == b"0":
                continue
            elif action == b"LOCK":
                self._schemas[xid].locked |= {(int(a), int(b)) for a, b in re.findall(rb"db (\d+) rel (\d+)", rest)}
            elif action == b"CREATE":
                self._schemas[xid].created |= _files(rest)
            elif database := re.match(rb"dir \d+/(\d+)", rest):
                schema = self._schemas[xid]
                schema.dropped_database, schema.before_lsn = (
                    int(database[1]),
                    schema.before_lsn or parse_lsn(lsn.decode()),
                )

    def _end(self, xid: bytes, position: bytes, rest: bytes, *, committed: bool) -> None:
        rows, own = self._rows.pop(xid, {}), self._schemas.pop(xid, None)
        if own is None and b";" not in rest and sum(rows.values()) < self._least_rows:
            return
        parts, schema, total = (
            dict(part.partition(b": ")[::2] for part in rest.split(b"; ")),
            own or _Schema(),
            Counter(rows),
        )
        for child in parts.get(b"subxacts", b"").split():
            total.update(self._rows.pop(child, {}))
            if more := self._schemas.pop(child, None):
                schema.locked |= more.locked
                schema.created |= more.created
                schema.catalog_actions |= more.catalog_actions
        changes = [*self._removals(schema, _files(parts.get(b"rels", b""))), *self._row_changes(total)]
        if committed and changes and (time := _TIME.match(rest)):
            lsn, moment = schema.before_lsn or parse_lsn(position.decode()), time[0].decode()
            if self._wanted(lsn, datetime.fromisoformat(moment).replace(tzinfo=UTC).timestamp()):
                self.count += 1
                self.found.append(
                    Found(
                        int(xid),
                        f"{moment}+00",
                        format_lsn(lsn),
                        changes[:_CHANGES_SHOWN],
                        len(changes[_CHANGES_SHOWN:]),
                    )
                )

    def _removals(self, schema: _Schema, files: set[Key]) -> Iterator[Change]:
        if schema.dropped_database:
            yield Change("drop database", schema.dropped_database)
        files -= schema.created
        known = {file: self._names.by_file(file) for file in files}
        relations = {(file[0], each.oid): each for file, each in known.items() if each is not None}
        if unknown := {file for file, each in known.items() if each is None}:
            # The first file has the relation's OID as its number. Any other belongs to one of the locked relations.
            keys = unknown if unknown <= schema.locked or not schema.locked else schema.locked - schema.created
            relations |= {key: self._names.by_oid(key) or Relation(key[1]) for key in keys}
        truncated = schema.catalog_actions and b"DELETE" not in schema.catalog_actions
        action = "drop" if not schema.created else "truncate" if truncated else "replace"
        yield from (Change(action, key[0], each) for key, each in sorted(relations.items()) if each.may_be_table)

    def _row_changes(self, rows: Counter[bytes]) -> list[Change]:
        changes = []
        for text, count in rows.most_common():
            database, file = map(int, text.split(b"/"))
            relation = self._names.by_file((database, file)) or Relation(0, file=file)
            if file >= FIRST_USER_OID and relation.may_be_table:
                changes.append(Change("change", database, relation, count))
        return changes if sum(change.rows for change in changes) >= self._least_rows else []


def _files(paths: bytes) -> set[Key]:
    return {(int(database), int(file)) for database, file in _FILE.findall(paths)}
