"""Read the log of `pgbackrest verify --verbose`, whose exit code is 0 even for damage. No I/O."""

import re
from collections.abc import Mapping, Sequence

from appliance.features.backup.errors import BAD_CONTENT
from appliance.postgres.util.errors import PostgresError

LABEL = re.compile(r"\d{8}-\d{6}F(?:_\d{8}-\d{6}[DI])?")
_INVALID = re.compile(r"(?:INFO|ERROR): (?:\[\d+\]: )?(file missing|invalid (?:checksum|size|result)) '?([^\s':]+)")
_NO_MANIFEST = re.compile(r"backup: (\S+), status: (?:manifest missing|in-progress|invalid, total files checked: 0,)")
_SEGMENT = re.compile(r"[0-9A-F]{16}/([0-9A-F]{24})-[0-9a-f]{40}(?:\.\w+)?")
_BACKUP_RESULT = re.compile(r"backup: (\S+), status: ([^,]+),")
_ARCHIVE_RESULT = re.compile(r"archiveId: \S+, total WAL checked: (\d+), total valid WAL: (\d+)")
_DUPLICATE = re.compile(r"duplicate WAL '([0-9A-F]{24})'")
_NO_ARCHIVE = "archiveId: none found"


class VerifyLog:
    def __init__(self) -> None:
        self.files: dict[str, str] = {}
        """the first fault of each damaged backup, by label"""
        self.segments: set[str] = set()
        self.duplicates: set[str] = set()
        """the segments that have two files"""
        self._statuses: dict[str, str] = {}
        self._invalid_segments: list[int] = []
        """one count for each archive in the summary"""
        self._has_no_archive = False

    def read(self, line: str) -> None:
        """Raise PostgresError for a file that cannot be read, which is neither sound nor damaged."""
        if found := _INVALID.search(line):
            if found[1] == "invalid result" and not BAD_CONTENT.search(line):
                raise PostgresError(line[found.start(2) :])
            if segment := _SEGMENT.search(found[2]):
                self.segments.add(segment[1])
            elif label := LABEL.search(found[2]):
                self.files.setdefault(label[0], f"its file {found[2][label.end() + 1 :]} is missing or corrupt")
        elif found := _NO_MANIFEST.search(line):
            self.files[found[1]] = "its manifest cannot be read"
        if found := _BACKUP_RESULT.search(line):
            self._statuses[found[1]] = found[2]
        elif found := _ARCHIVE_RESULT.search(line):
            self._invalid_segments.append(int(found[1]) - int(found[2]))
        elif found := _DUPLICATE.search(line):
            self.duplicates.add(found[1])
        elif _NO_ARCHIVE in line:
            self._has_no_archive = True

    def expect_explained(self, chains: Mapping[str, Sequence[str]]) -> None:
        """Raise PostgresError unless the summary calls everything valid for which no damage was found.

        `chains` has the backups that each one builds on. So other wording in a new pgBackRest cannot hide damage.
        """
        unknown = "pgbackrest verify: {}; run it by hand to see why, and check that this version is a tested one"
        for label, chain in chains.items():
            status = self._statuses.get(label, "missing from the result")
            if status != "valid" and not any(each in self.files for each in chain):
                raise PostgresError(unknown.format(f"backup {label} is {status}, but no damaged file is named"))
        if not self._invalid_segments and not self._has_no_archive:
            raise PostgresError(unknown.format("the result does not mention the archived WAL"))
        if any(self._invalid_segments) and not (self.segments or self.duplicates):
            raise PostgresError(unknown.format("not all WAL segments are valid, but no damaged one is named"))
