"""Compare the contents of both versions, and copy what logical replication leaves out or can get wrong."""
# ruff: noqa: S608

import base64
import json
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager
from pathlib import Path

from appliance.features.upgrade.current import rows, sql
from appliance.features.upgrade.jobs.server import Server
from appliance.features.upgrade.rules.messages import TRIAL_LIMIT_S, CopyToKept, KeptMatched, MatchKept
from appliance.postgres.client.unprivileged import Reader, admit_reader
from appliance.postgres.util.errors import PostgresError

COMPARED_BYTES, _COMPARED_TABLES = 32 << 20, 1000
"""Of all databases together. Clients wait while the rows are read."""
_BATCH = 500
_PIECE_BYTES = 192 << 10
_SHOWN = 5
_VERSIONS = f"SELECT oid::regclass, (xmin, relfilenode) FROM pg_class WHERE oid IN ({sql.VIEWS})"
"""Every refresh updates the view's row in pg_class, also a concurrent one."""
_RESOLVE = "SELECT json_array_elements_text($1::json)::regclass"
_SET_SEQUENCES = "SELECT setval(s ->> 0, (s ->> 1)::bigint, (s ->> 2)::boolean) FROM json_array_elements($1::json) AS s"
_TABLES = f"""
SELECT pg_stat_get_tuples_inserted(t) + pg_stat_get_tuples_updated(t) + pg_stat_get_tuples_deleted(t) = 0,
  pg_relation_size(t) + coalesce(pg_relation_size(reltoastrelid), 0), t
FROM ({sql.TABLES} EXCEPT {sql.AMBIGUOUS}) AS tables (t) JOIN pg_class ON oid = t
"""


def listed(names: Sequence[str]) -> str:
    return ", ".join(names[:_SHOWN]) + f" and {len(names) - _SHOWN} more" * (len(names) > _SHOWN)


class Sender:
    """The primary's side, for one epoch. Thread-safe. Methods raise PostgresError and OSError."""

    def __init__(self, server: Server, file: Path, send: Callable[[MatchKept | CopyToKept], KeptMatched]) -> None:
        """`send` raises PostgresError unless the kept member agrees."""
        self._server, self._file, self._send = server, file, send
        self._lock = threading.RLock()
        self.carried: dict[tuple[str, str], str] = {}
        """the version of each materialized view that the kept member is known to have"""

    def pending_views(self) -> dict[tuple[str, str], str]:
        return {
            (database, view): version
            for database in self._server.column(sql.DATABASES)
            for view, version in self._server.ask(_VERSIONS, database)
            if self.carried.get((database, view)) != version
        }

    def carry_views(self) -> None:
        """Copy the materialized views that differ. The version is read first, so a later refresh stays pending."""
        failures = []
        with self._lock:
            for key, version in self.pending_views().items():
                try:
                    with self._reader(key[0]) as read:
                        self._carry(read, *key)
                    self.carried[key] = version
                except PostgresError as error:
                    failures.append(error)
        if failures:
            raise failures[0]

    def _reader(self, database: str) -> AbstractContextManager[Reader]:
        """The role stays until the finish, because a rollback fails if a catalog is written during its proof."""
        admit_reader(self._server.conninfo(database))
        return rows.reader(self._server, database)

    def _carry(self, read: Reader, database: str, relation: str) -> None:
        try:
            wanted = rows.digest(read, relation)
            found = self._send(MatchKept(database, (), digested=(relation,))).digests
            if found[relation] == wanted:
                return
            wanted, offset = rows.export(read, relation, self._file), 0
            with self._file.open("rb") as file:
                while True:
                    piece = file.read(_PIECE_BYTES)
                    question = CopyToKept(database, relation, wanted, offset, base64.b64encode(piece).decode())
                    self._send(question)
                    if not piece:
                        return
                    offset += len(piece)
        except PostgresError as error:
            raise PostgresError(f"{relation} in database {database} cannot be copied: {error}") from None
        finally:
            self._file.unlink(missing_ok=True)

    def _differing(self, read: Reader, database: str, tables: Sequence[str]) -> Iterator[str]:
        for at in range(0, len(tables), _BATCH):
            wanted = rows.digests(read, tables[at : at + _BATCH])
            found = self._send(MatchKept(database, (), digested=tuple(wanted))).digests
            yield from (table for table in wanted if found.get(table) != wanted[table])

    def verify(self) -> str:
        """Complete the kept member, which has applied every commit. Return what was compared, and what was not."""
        with self._lock:
            self.carry_views()
            chosen, skipped = self._choose()
            count, unlogged = 0, list[str]()
            for database, tables in chosen.items():
                with self._reader(database) as read:
                    ambiguous = [name for (name,) in read(sql.AMBIGUOUS)]
                    for table in self._differing(read, database, ambiguous):
                        self._carry(read, database, table)
                    count += len(tables) + len(ambiguous)
                    self._compare(database, rows.digests(read, tables))
                    unlogged += (f"{database}.{name}" for (name,) in read(sql.UNLOGGED))
                    names = [name for (name,) in read(sql.SEQUENCES)]
                    values = list(rows.read_each(read, "SELECT last_value, is_called FROM {}", names))
                for at in range(0, len(values), _BATCH):
                    self._send(MatchKept(database, tuple(values[at : at + _BATCH]), digested=()))
        rest = f", but not those of {listed(skipped)}" if skipped else ""
        rest += f"; unlogged relations are emptied: {listed(unlogged)}" if unlogged else ""
        return f"the contents of {count} of {count + len(skipped)} tables were compared{rest}"

    def _choose(self) -> tuple[dict[str, list[str]], list[str]]:
        """Return the tables to compare by database, and the others. Small tables that were written to come first."""
        chosen = {database: list[str]() for database in self._server.column(sql.DATABASES)}
        found = (
            (unwritten, int(size), database, table)
            for database in chosen
            for unwritten, size, table in self._server.ask(_TABLES, database)
        )
        skipped, left_bytes, left = list[str](), COMPARED_BYTES, _COMPARED_TABLES
        for _, size_bytes, database, table in sorted(found):
            if left and size_bytes <= left_bytes:
                chosen[database].append(table)
                left_bytes, left = left_bytes - size_bytes, left - 1
            else:
                skipped.append(f"{database}.{table}")
        return chosen, skipped

    def _compare(self, database: str, wanted: Mapping[str, str]) -> None:
        found = self._send(MatchKept(database, (), tuple(wanted))).digests
        for table, digest in wanted.items():
            kept_rows, own_rows = found[table].split()[0], digest.split()[0]
            if kept_rows != own_rows:
                raise PostgresError(f"{table} in database {database} has {kept_rows} rows instead of {own_rows}")
            if found[table] != digest:
                raise PostgresError(f"{table} in database {database} has other values on the kept member")


class Receiver:
    """The kept member's side. Thread-safe. `answer` raises PostgresError and OSError."""

    def __init__(self, server: Server, file: Path) -> None:
        self._server, self._file, self._lock = server, file, threading.Lock()
        self._expected: tuple[str, ...] = ()
        """Only the relation that was compared last can be replaced, so a late copy undoes no comparison."""

    def answer(self, question: MatchKept | CopyToKept) -> KeptMatched:
        if not self._lock.acquire(timeout=TRIAL_LIMIT_S / 2):
            raise PostgresError("it is still busy with an earlier copy")
        try:
            return self._match(question) if isinstance(question, MatchKept) else self._store(question)
        finally:
            self._lock.release()

    def _match(self, wanted: MatchKept) -> KeptMatched:
        self._expected = wanted.database, *wanted.digested
        self._file.write_bytes(b"")
        with rows.session(self._server, wanted.database) as ask:
            names = list(wanted.digested)
            own_names = [name for (name,) in ask(_RESOLVE, json.dumps(names, ensure_ascii=False))]
            with rows.reader(self._server, wanted.database) as read:
                digests = rows.digests(read, own_names)
            found = {name: digests[own] for name, own in zip(names, own_names, strict=True)}
            ask(_SET_SEQUENCES, json.dumps(wanted.sequences, ensure_ascii=False))
        return KeptMatched(digests=found)

    def _store(self, piece: CopyToKept) -> KeptMatched:
        if self._expected != (piece.database, piece.relation) or self._file.stat().st_size != piece.offset:
            raise PostgresError("the copy was interrupted")
        if not piece.offset:
            rows.check_space(self._file, piece.digest)
        if piece.data:
            with self._file.open("ab") as file:
                file.write(base64.b64decode(piece.data))
            return KeptMatched()
        self._expected = ()
        try:
            with rows.session(self._server, piece.database) as ask:
                rows.load(ask, piece.relation, self._file, piece.digest)
        finally:
            self._file.unlink()
        return KeptMatched()
