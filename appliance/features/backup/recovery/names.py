"""Names for the numbers in the WAL. No I/O.

A dropped table is in no catalog. But the first change to a page after a checkpoint logs the whole page, so the WAL has
its row of pg_class. Rows are recognized by their fixed layout, which pglz and zstd in `wal_compression` hide.
"""

import re
import struct
from collections import OrderedDict

from appliance.features.backup.recovery.page_images import expanded
from appliance.frozen import frozen

RELATIONS, DATABASES = 1259, 1262
FIRST_USER_OID = 16384
_KEPT = 50_000
_NAME_BYTES = 64
_CLASS_ROW = struct.Struct("=I64sI16xI")
"""oid, relname, relnamespace and relfilenode (catalog/pg_class.h)"""
_CLASS_FLAGS = re.compile(rb"[\0\1]\0[pu]([riStmp])")
"""relhasindex, relisshared, relpersistence and relkind"""
_FLAGS_OFFSET = 112
_ALL_FROZEN_SINCE = 18
_PADDED = re.compile(rb"([^\0]{1,63})\0+")


@frozen
class Relation:
    oid: int
    """0 if unknown"""
    name: str = ""
    schema_oid: int = 0
    file: int = 0
    kind: str = ""

    @property
    def may_be_table(self) -> bool:
        return self.kind in {"", "r", "p"} and not 0 < self.oid < FIRST_USER_OID


class Names:
    def __init__(self, major: int) -> None:
        self._flags_offset = _FLAGS_OFFSET + 4 * (major >= _ALL_FROZEN_SINCE)
        self._relations = OrderedDict[tuple[int, int], Relation]()
        self._oids = OrderedDict[tuple[int, int], int]()
        self._records = OrderedDict[tuple[int, bytes], None]()
        """the newest ones of pg_database and pg_namespace, by database"""

    def learn(self, database: int, catalog: int, record: bytes) -> None:
        record = expanded(record)
        if catalog != RELATIONS:
            self._records[database, record[: 1 << 14]] = None
            if len(self._records) > _KEPT // 50:
                self._records.popitem(last=False)
            return
        for flags in reversed(list(_CLASS_FLAGS.finditer(record, self._flags_offset))):  # newer rows precede older ones
            oid, padded, schema, file = _CLASS_ROW.unpack_from(record, flags.start() - self._flags_offset)
            if (name := _PADDED.fullmatch(padded)) and oid >= FIRST_USER_OID:
                relation = Relation(oid, name[1].decode(errors="replace"), schema, file, flags[1].decode())
                self._relations[database, oid] = relation
                self._oids.setdefault((database, file), oid)  # a rewrite gives the old file to a transient table
        for kept in (self._relations, self._oids):
            while len(kept) > _KEPT:
                kept.popitem(last=False)

    def by_oid(self, key: tuple[int, int]) -> Relation | None:
        return self._relations.get(key)

    def by_file(self, key: tuple[int, int]) -> Relation | None:
        found = self._relations.get((key[0], self._oids.get(key, key[1])))
        if found is not None and (rewritten := re.fullmatch(r"pg_temp_([0-9]+)", found.name)):
            return self.by_oid((key[0], int(rewritten[1]))) or Relation(int(rewritten[1]))
        return found

    def name_of(self, database: int, oid: int) -> str:
        """Return the name of a schema, or with `database` 0 that of a database; empty if it is unknown."""
        row = re.compile(re.escape(struct.pack("=I", oid)) + rb"(?=(.{%d}))" % _NAME_BYTES, re.DOTALL)
        fields = (
            each for owner, record in reversed(self._records) if owner == database for each in row.findall(record)
        )
        return next((name[1].decode(errors="replace") for each in fields if (name := _PADDED.fullmatch(each))), "")
