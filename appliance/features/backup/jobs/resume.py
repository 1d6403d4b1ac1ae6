"""Record how far a restore has come, so that the next attempt continues there."""

import hashlib
import json
import os
import re
import signal
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from itertools import accumulate
from pathlib import Path
from typing import Literal

from appliance.background import poll_until
from appliance.cluster.backup.values import RestorePlan
from appliance.cluster.json_values import from_json, to_json
from appliance.features.backup.jobs.archive_index import parallel_map
from appliance.features.backup.repository import Repository
from appliance.frozen import frozen, replace
from appliance.postgres.datadir.control import read_control
from appliance.postgres.datadir.swap import mark_finished, new_copy, resume_copy
from appliance.postgres.jobs.placement import Placement
from appliance.postgres.util.binaries import Binaries
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.files import remove_durably
from appliance.postgres.wal.archive_spool import end_prefetch

_ORIGIN = "restore"
_RESTARTS = 3
"""A copy whose server has started this often from one checkpoint may be damaged."""
_EXIT_LIMIT_S = 60.0


@frozen
class Record:
    plan: RestorePlan
    timeline: int
    """to which the copy is promoted; 0 for a standby"""
    written: tuple[tuple[str, str], ...]
    inner: tuple[tuple[str, str], ...]
    source: str = ""
    """the directory whose files are still being moved into the copy"""
    step: Literal["copying", "replaying", "promoted"] = "copying"
    checkpoint_lsn: int = 0
    restarts: int = 0
    reached: str = ""
    """describes the last commit of a promoted copy"""

    @property
    def placement(self) -> Placement:
        return Placement(*({name: Path(path) for name, path in each} for each in (self.written, self.inner)))

    def has_backup_of(self, plan: RestorePlan) -> bool:
        return (self.plan.stanza, self.plan.backup.label) == (plan.stanza, plan.backup.label)

    def leads_to(self, plan: RestorePlan, timeline: int) -> bool:
        """Return whether everything that the copy may have replayed is part of this plan."""
        own_lsn, stop_lsn = (each.target.lsn or each.end_lsn for each in (self.plan, plan))
        if not self.has_backup_of(plan) or (self.plan.timeline, self.plan.history) != (plan.timeline, plan.history):
            return False
        if self.step == "promoted":
            return (own_lsn, self.timeline) == (stop_lsn, timeline)
        return self.step == "replaying" and own_lsn <= stop_lsn and bool(self.timeline) == bool(timeline)


def read_record(destination: Path) -> Record | None:
    with suppress(ValueError, TypeError):  # another version wrote it
        return from_json(Record, found) if (found := resume_copy(destination, _ORIGIN)) else None
    return None


def write_record(destination: Path, record: Record) -> None:
    if not (version := new_copy(destination) / "PG_VERSION").exists():
        version.touch(mode=0o600)  # neither pgBackRest nor `resume_copy` reuses a directory without it
    mark_finished(destination, _ORIGIN, to_json(record))


def continues_replay(binaries: Binaries, destination: Path, record: Record, plan: RestorePlan, timeline: int) -> bool:
    """Prepare the copy to continue at its last restartpoint. Return False if its files must be restored again."""
    if not record.leads_to(plan, timeline):
        return False
    try:
        control = read_control(binaries, copy := new_copy(destination))
    except PostgresError:
        return False
    restarts = record.restarts + 1 if control.checkpoint_lsn == record.checkpoint_lsn else 1
    if restarts > _RESTARTS or (control.timeline > plan.timeline) != (record.step == "promoted"):
        return False
    for file in (copy / "pg_wal").iterdir() if record.step == "replaying" else ():
        if re.match("[0-9A-F]{8}", file.name) and int(file.name[:8], 16) > plan.timeline:
            file.unlink()  # of a promotion that did not reach its checkpoint
    end_prefetch(copy)  # its files were not synced
    (copy / "postmaster.pid").unlink(missing_ok=True)
    record = replace(record, plan=plan, timeline=timeline, checkpoint_lsn=control.checkpoint_lsn, restarts=restarts)
    write_record(destination, record)
    return True


def end_server(binaries: Binaries, copy: Path) -> None:
    """Kill what is left of the copy's server. A checkpointer goes on writing after its postmaster was killed."""

    def kill(process: Path) -> bool:
        with suppress(OSError):
            if (process / "cwd").readlink() == place and (process / "exe").samefile(binaries.tool("postgres")):
                os.kill(int(process.name), signal.SIGKILL)
                return True
        return False

    place = copy.resolve()
    if not poll_until(lambda: sum(map(kill, Path("/proc").glob("[0-9]*"))) == 0, _EXIT_LIMIT_S, 0.02):
        raise PostgresError(f"the PostgreSQL of an earlier attempt does not exit from {copy}; check its disk")


class Journal:
    """Names the files of a copy that have matched their checksums. A lost entry only costs a read of that file."""

    def __init__(self, repository: Repository, destination: Path) -> None:
        self._repository, self._copy = repository, new_copy(destination)
        self._path = Path(repository.site.directory, f"{destination.name}.files")

    def clear(self) -> None:
        remove_durably(self._path)

    @contextmanager
    def adding(self) -> Iterator[Callable[[str], object]]:
        """Each name stands between two marks, so that one which was cut off names no other file."""
        with self._path.open("ab", buffering=0) as file:
            yield lambda name: file.write(os.fsencode(f"\n{name};"))

    def check_others(self, label: str, on_checked: Callable[[int], None]) -> None:
        """Give each other file the backup's timestamp only if it has the backup's checksum.

        pgBackRest can then skip files by size and time. By itself, it would read the finished ones again.
        """

        def check(entry: tuple[str, str, str]) -> int:
            name, listed = entry[1].removeprefix("pg_data/"), json.loads(entry[2])
            with suppress(FileNotFoundError), (self._copy / name).open("rb") as file:
                same = hashlib.file_digest(file, "sha1").hexdigest() == listed.get("checksum")
                os.fsync(file.fileno())
                os.utime(file.fileno(), (unix_s := listed["timestamp"] * same, unix_s))
                if same:
                    add(name)
            return int(listed["size"])

        with self.adding() as add:
            done = set(os.fsdecode(self._path.read_bytes()).split("\n"))
            files = (entry for entry in self._repository.manifest(label) if entry[0] == "target:file")
            # The download of the manifest must not wait for the disk.
            with tempfile.TemporaryFile("w+", dir=self._copy) as others:
                others.writelines(
                    json.dumps(e) + "\n" for e in files if f"{e[1].removeprefix('pg_data/')};" not in done
                )
                others.seek(0)
                for done_bytes in accumulate(parallel_map(check, map(json.loads, others), self._repository.processes)):
                    on_checked(done_bytes)
