"""Restore chosen entries of a dump in pg_dump's order, and collect those that fail."""

import re
from collections.abc import Callable, Collection, Iterable, Sequence
from pathlib import Path

from appliance.frozen import frozen
from appliance.postgres.client.database import Database
from appliance.postgres.client.long_statement import backends
from appliance.postgres.util.binaries import Binaries
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.stall import Stall
from appliance.postgres.util.subprocesses import run, stream

_ENTRY = re.compile(r"^(\d+); (\d+ \d+) (.*)(?:\n;\tdepends on:(.*))?", re.MULTILINE)
_PART = re.compile(r"(?:ACL|COMMENT|SECURITY LABEL|ROW SECURITY|SEQUENCE OWNED BY|TABLE ATTACH|INDEX ATTACH) ")
"""These have no OID of their own, and belong to the entries on which they depend."""
_FAILED_ENTRY = re.compile(r"pg_restore: from TOC entry (\d+);")
_ERROR = re.compile(r"pg_restore: error: (?:.*?ERROR: +)?(.*)")
_FATAL = re.compile(r"FATAL: |PANIC: |no connection to the server|server closed the connection|No space left on device")
_DEFAULT_ACL = "826 "
_PUBLIC_SCHEMA = "2615 2200"


@frozen
class Entry:
    number: str
    identity: str
    text: str
    """its kind, schema, name and owner"""
    needs: frozenset[str]

    @property
    def is_default_acl(self) -> bool:
        """The text would not do: it also starts like that for a column's default in a schema named ACL."""
        return self.identity.startswith(_DEFAULT_ACL)


def parse_entries(listing: str) -> list[Entry]:
    found = _ENTRY.findall(listing)
    numbers = {row[0] for row in found}
    return [Entry(n, identity, text, frozenset(set(needs.split()) & numbers)) for n, identity, text, needs in found]


def with_parts(entries: Sequence[Entry], objects: Collection[str]) -> list[Entry]:
    """Return the entries of these objects, with their privileges, comments and the like."""
    own = [each for each in entries if each.identity in objects]
    numbers, needed = {each.number for each in own}, {number for each in own for number in each.needs}
    return [
        each
        for each in entries
        if each.number in numbers
        or (_PART.match(each.text) and each.needs and each.needs <= numbers)
        or (each.text.startswith("SHELL TYPE ") and each.number in needed)
        or (each.text.startswith("ACL - SCHEMA public ") and _PUBLIC_SCHEMA in objects)
    ]


@frozen
class Archive:
    binaries: Binaries
    file: Path
    database: Database
    activity: Callable[[], object]

    def entries(self) -> list[Entry]:
        return parse_entries(
            run([self.binaries.tool("pg_restore"), "--list", "--verbose", str(self.file)], limit_s=Stall())
        )

    def within(self, entries: Iterable[Entry], section: str) -> list[Entry]:
        """Return those of the entries that belong to the section."""
        # With --verbose, it would list all entries.
        listing = run([self.binaries.tool("pg_restore"), "--list", section, str(self.file)], limit_s=Stall())
        numbers = {each.number for each in parse_entries(listing)}
        return [each for each in entries if each.number in numbers]

    def restore(self, entries: Iterable[Entry], section: str, conninfo: str = "") -> dict[Entry, str]:
        """Return the first error of each entry that failed. Raises PostgresError unless all entries were tried.

        The superuser restores them, unless `conninfo` names another role.
        """
        chosen, failed, current = {each.number: each for each in entries}, dict[Entry, str](), ""

        def read(line: str) -> None:
            nonlocal current
            if found := _FAILED_ENTRY.match(line):
                current = found[1]
            elif found := _ERROR.match(line):
                if current not in chosen or _FATAL.search(line):
                    raise PostgresError(line)
                failed.setdefault(chosen[current], found[1])

        if not chosen:
            return {}
        (listing := self.file.with_name("entries")).write_text("".join(f"{number};\n" for number in chosen))
        options = ("--verbose", "--no-tablespaces", "--no-publications", section, f"--use-list={listing}")
        argv = [
            self.binaries.tool("pg_restore"),
            f"--dbname={conninfo or self.database.conninfo}",
            *options,
            str(self.file),
        ]
        try:
            stream(argv, read, Stall(lambda: backends(self.database.conninfo, "pg_restore"), measure=self.activity))
        except PostgresError as error:
            if not (failed and error.lines and "errors ignored on restore" in error.lines[-1]):
                raise PostgresError(error.command, error.exit_code, error.lines[-2:]) from None
        return failed
