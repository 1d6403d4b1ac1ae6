"""The job of `backup find`: search the archived WAL, and name what the transactions affected."""

import json
import math
import tempfile
from collections.abc import Iterator
from contextlib import suppress
from functools import cache
from pathlib import Path

from appliance.cluster.lsn import format_lsn
from appliance.features.backup.jobs.archived_wal import ArchivedWal
from appliance.features.backup.jobs.listing import Listed, Reader
from appliance.features.backup.jobs.specs import Find, Result, Site
from appliance.features.backup.jobs.targets import segment_at
from appliance.features.backup.recovery.names import Names, Relation
from appliance.features.backup.recovery.outputs import listed_files, new_output_dir
from appliance.features.backup.recovery.transactions import SHOWN, Change, Search
from appliance.features.backup.recovery.wal_stream import WalStream
from appliance.features.backup.repository import Repository
from appliance.features.backup.rules.messages import RESULT
from appliance.postgres.client.database import Database
from appliance.postgres.jobs.progress import Progress
from appliance.postgres.util.binaries import Binaries
from appliance.postgres.util.errors import PostgresError
from appliance.words import counted, size, utc

_LEAD_S = 900.0
"""The search starts earlier, to read the first rows of a transaction and the last checkpoint's page images."""
_RELATION = """
    SELECT oid, relname, relnamespace, relkind FROM pg_class WHERE oid = $1 OR relfilenode = nullif($2::oid, 0)
"""


def find(site: Site, binaries: Binaries, spec: Find, progress: Progress) -> Result:
    progress.phase("reading the repository")
    repository = Repository(site, spec.listing.stanza)
    listed = Reader(site, binaries, spec.listing, progress, beside=False).catalog()
    since_s, until_s = spec.selection.since_s, spec.selection.until_s or math.inf
    windows = [w for w in listed.catalog.windows if since_s <= w.end_s and w.start_s <= until_s]
    if not windows:
        shown = ", ".join(f"{utc(w.start_s)} to {utc(w.end_s)}" for w in listed.catalog.windows[-5:]) or "there is none"
        raise PostgresError(f"that period is outside the recovery windows: {shown}")

    def wanted(lsn: int, unix_s: float) -> bool:
        return since_s <= unix_s <= until_s and any(each.start_lsn <= lsn <= each.end_lsn for each in windows)

    names, directory, history = Names(binaries.major), new_output_dir(site, spec.operation), listed.history
    search = Search(names, spec.selection.least_rows, wanted)
    ranges = list(_ranges(ArchivedWal(repository, binaries), listed, since_s, until_s))
    done_bytes, total_bytes = 0, sum(map(len, ranges)) * history.segment_bytes
    progress.phase("searching the WAL")
    for segments in ranges:
        with tempfile.TemporaryDirectory(dir=directory) as place:
            stream = WalStream(repository, binaries, history, Path(place))
            for lsn, text in stream.lines(segments):
                search.feed(text, stream.record)
                progress.bytes(done_bytes + max(0, lsn - segments.start * history.segment_bytes), total_bytes)
        done_bytes += len(segments) * history.segment_bytes

    catalog, transactions = _Catalog(Database(site.socket_dir, site.port, binaries.major), names), []
    for each in search.found:
        if changes := list(filter(None, map(catalog.described, each.changes))):
            target = {"lsn": each.before_lsn, "timeline": history.timeline}
            transactions.append({"xid": each.xid, "time": each.time, "target": target, "changes": changes})
    periods = ", ".join(f"{utc(max(since_s, w.start_s))} to {utc(min(until_s, w.end_s))}" for w in windows[-5:])
    notes = [f"found {counted(len(transactions), 'transaction')} in {size(total_bytes)} of WAL, from {periods}"]
    if omitted := sum(each.omitted for each in search.found):
        notes.append(f"{omitted} further tables of these transactions are left out")
    if search.count > SHOWN:
        notes.append(f"{search.count - SHOWN} earlier ones are left out; use --until or --min-rows")
    if (gap := listed.catalog.open_gap) is not None:
        notes.append(f"nothing after the gap at {format_lsn(gap.start_lsn)} was searched")
    (directory / RESULT).write_text(json.dumps({"message": "; ".join(notes), "transactions": transactions}))
    return Result("; ".join(notes), files=listed_files(directory))


def _ranges(wal: ArchivedWal, listed: Listed, since_s: float, until_s: float) -> Iterator[range]:
    history, each_bytes = listed.history, listed.history.segment_bytes
    for window in (w for w in listed.catalog.windows if since_s <= w.end_s and w.start_s <= until_s):
        start_lsn = min(b.start_lsn for b in listed.catalog.restorable if b.stop_lsn >= window.start_lsn)
        whole = range(start_lsn // each_bytes, window.end_lsn // each_bytes)
        first = (
            whole.start if since_s - _LEAD_S <= window.start_s else segment_at(wal, history, whole, since_s - _LEAD_S)
        )
        last = whole.stop if until_s >= window.end_s else segment_at(wal, history, whole, until_s)
        yield range(first, min(whole.stop, last + 2))  # a record may end in the next segment


class _Catalog:
    """Completes the names from the member's own server."""

    def __init__(self, server: Database, names: Names) -> None:
        self._server, self._from_wal, self._row = server, cache(names.name_of), cache(self._ask)

    def described(self, change: Change) -> dict[str, object] | None:
        """Return None for a relation that turns out to be no table."""
        oid, relation, schema = change.database_oid, change.relation or Relation(0), ""
        live = "".join(self._row("postgres", "SELECT datname FROM pg_database WHERE oid = $1", oid))
        if not relation.name and (row := self._row(live, _RELATION, relation.oid, relation.file)):
            relation = Relation(int(row[0]), row[1], int(row[2]), relation.file, row[3])
        if relation.schema_oid:
            schema = "".join(self._row(live, "SELECT nspname FROM pg_namespace WHERE oid = $1", relation.schema_oid))
            schema = schema or self._from_wal(oid, relation.schema_oid)
        names = {"database": live or self._from_wal(0, oid), "schema": schema, "table": relation.name}
        numbers = {"rows": change.rows, "database_oid": oid, "table_oid": relation.oid, "file": relation.file}
        known = {key: value or None for key, value in {**names, **numbers}.items()}
        return {"action": change.action, **known} if relation.may_be_table else None

    def _ask(self, database: str, sql: str, *numbers: int) -> list[str]:
        with suppress(PostgresError, IndexError):
            return self._server.named(database).ask(sql, *map(str, numbers), limit_s=5.0)[0] if database else []
        return []
