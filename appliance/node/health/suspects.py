"""Check for damage that PostgreSQL's log reports. The log only says where to look (R28)."""

import errno
import json
import os
import re
import time
from collections.abc import Iterator
from pathlib import Path

from appliance.frozen import frozen
from appliance.node.health.logins import Logins
from appliance.postgres.jobs.page_headers import invalid_pages
from appliance.postgres.log.entries import Entry
from appliance.postgres.log.errors import plain
from appliance.postgres.util.errors import PostgresError

_CORRUPT_STATES = ("XX001", "XX002")
_CORRUPTION = re.compile(
    r"invalid page in block|could not read blocks?(?= [\d.]+ in file [\w/.\"]+: (read only|Input))"
    r"|index \".{1,63}\" contains (unexpected zero|corrupted) page|compressed \w{0,9} ?data is corrupt"
    r"|found (xmin|xmax|multixact) \d{1,10} from before rel\w{1,9}|failed to re-find parent key"
    r"|corrupted (page|line) pointer|right sibling's left-link doesn't match|unexpected chunk (number|size)"
    r"|missing chunk number|could not access status of transaction"
)
"""For a log whose lines have no SQLSTATE, and for the errors that have only the general XX000."""
_PAGE = re.compile(
    r"(?P<block>\d{1,10})(?:\.\.(?P<last>\d{1,10}))?\D{1,40}"
    r"(?P<path>(?:global|(?:base|pg_tblspc/\d{1,10}/PG_\w{1,20})/\d{1,10})/\d{1,10})(?![\w])",
    re.ASCII,
)
_BLOCK = re.compile(r" at block (\d{1,10})", re.ASCII)
_IDENTIFIER = re.compile(r'"([^"]{1,127})"|(\w{1,63})')
_TEXT_LIMIT = 2000
_RELATIONS = """
SELECT to_json(ARRAY(
  SELECT json_build_array(oid::regclass, pg_relation_filepath(oid), relkind = 'i')
  FROM pg_class, json_array_elements_text($1::json) WITH ORDINALITY AS named (name, place)
  WHERE (relname = name OR name = 'pg_toast_' || oid) AND relkind IN ('r', 'i') AND relpersistence <> 't'
  GROUP BY oid, relkind ORDER BY min(place) LIMIT 8))
"""
_DISCARDED = "TO '/dev/null' (ENCODING 'SQL_ASCII')"
_READ_LIMIT = "2s"
"""A migration may have to wait that long for the table's lock."""
_GONE = ("3D000", "3F000", "42P01", "42809")
_UNREADABLE = frozenset({errno.EIO, errno.EBADMSG, errno.EUCLEAN})
_READ_TOGETHER = 128
"""PostgreSQL 17 reads at most so many blocks at once."""


@frozen
class Suspect:
    """A page or a table that may be damaged. With neither, the damage may be anywhere."""

    path: str = ""
    """of the relation's first file, within the data directory"""
    block: int = 0
    database: str = ""
    table: str = ""
    """as SQL names it"""


@frozen
class Layout:
    data_dir: Path
    page_bytes: int
    file_pages: int


def reports_damage(entry: Entry) -> bool:
    if entry.part("STATEMENT").endswith(_DISCARDED):  # this check's own error
        return False
    return entry.is_error and (entry.state in _CORRUPT_STATES or _CORRUPTION.match(entry.message) is not None)


def named_pages(message: str) -> list[Suspect]:
    if (found := _PAGE.search(message, 0, _TEXT_LIMIT)) is None:
        return []
    first = int(found["block"])
    last = min(int(found["last"] or first), first + _READ_TOGETHER)
    return [Suspect(found["path"], block) for block in range(first, last + 1)]


def named_relations(logins: Logins, entry: Entry) -> Iterator[Suspect]:
    """Yield the tables that an error or its statement names, and the page of a named index. Raises PostgresError."""
    texts = (entry.message, entry.part("CONTEXT"), entry.part("STATEMENT"))
    names = list[str]()
    for quoted, bare in _IDENTIFIER.findall(" ".join(text[:_TEXT_LIMIT] for text in texts)):
        # A context quotes a whole statement, or a table together with its schema.
        names += [quoted, *re.findall(r"\w+", quoted)] if quoted else [bare.lower()]
    with logins.session(entry.database) as ask:
        relations = ask(_RELATIONS, json.dumps(names))
    block = _BLOCK.search(entry.message)
    for name, path, is_index in relations:
        if not is_index:
            yield Suspect(database=entry.database, table=name)
        elif block is not None:
            yield Suspect(path, int(block[1]))


def page_fault(layout: Layout, page: Suspect) -> str | None:
    """Return what is wrong with a page, or "" for nothing. None: only a comparison with other members can tell.

    The server counts the pages with a wrong checksum itself.
    """
    try:
        content = _read(layout, page)
        if not content.strip(b"\0"):
            return None  # a relation can be shorter than the log claims, and can have unused pages
        is_short = len(content) < layout.page_bytes
        if not is_short and not invalid_pages(content, layout.page_bytes, 2**64):
            return ""
        time.sleep(0.05)  # PostgreSQL may have been writing it
        if _read(layout, page) != content:
            return None
    except OSError as error:
        if error.errno in _UNREADABLE:
            return f"could not read block {page.block} of {page.path}: {error.strerror}"
        return None if (layout.data_dir / page.path).exists() else ""
    if is_short:
        return f"could not read block {page.block} of {page.path}: the file ends within it"
    return f"invalid page in block {page.block} of {page.path}"


def _read(layout: Layout, page: Suspect) -> bytes:
    segment, number = divmod(page.block, layout.file_pages)
    with (layout.data_dir / (f"{page.path}.{segment}" if segment else page.path)).open("rb", buffering=0) as file:
        return os.pread(file.fileno(), layout.page_bytes, number * layout.page_bytes)


def table_fault(logins: Logins, table: Suspect) -> str | None:
    """Have PostgreSQL read every value. Return what is wrong, "" for nothing, and None if that is not known.

    COPY plans no query, so it runs no function of a user. Such a function could raise any error, as a superuser.
    """
    try:
        with logins.session(table.database) as ask:
            ask(f"SET statement_timeout = '{_READ_LIMIT}'")
            ask(f"COPY {table.table} {_DISCARDED}")
    except PostgresError as error:
        said = Entry(plain(error.lines[:1]), state=error.sqlstate)
        if reports_damage(said):
            return f"cannot read table {table.table} in database {table.database}: {said.message}"
        return "" if error.sqlstate in _GONE else None
    return ""
