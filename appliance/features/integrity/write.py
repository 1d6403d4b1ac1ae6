"""Store the pages of a repair beside the data directory, and write them while PostgreSQL is stopped (R29)."""

import hashlib
import json
import os
import re
from collections.abc import Iterator, Mapping
from itertools import groupby
from pathlib import Path

from appliance.cluster.integrity.values import FILE_ITSELF
from appliance.cluster.json_values import from_json, to_json
from appliance.cluster.lsn import parse_lsn
from appliance.features.integrity.files import DataFiles, is_map
from appliance.features.integrity.pages import examined
from appliance.frozen import frozen
from appliance.ha.agent.page_repair import READY_FILE, STAGED_DIRECTORY
from appliance.postgres.datadir.control import parse_control
from appliance.postgres.datadir.directory import beside
from appliance.postgres.datadir.incarnation import stored_incarnation
from appliance.postgres.util.binaries import Binaries
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.files import read_text, remove_durably, sync_directory, sync_file, write_atomically
from appliance.postgres.util.subprocesses import run
from appliance.words import counted

OUTCOME_FILE = "outcome"


@frozen
class Ready:
    attempt: str
    incarnation: str
    timeline: int
    horizon_lsn: int
    """the lowest one of the sources"""
    format: int
    """absent if release 0.3.0 chose the pages, which are then not written"""


def stage(data_dir: Path, attempt: str, path: str, pages: Mapping[int, bytes]) -> None:
    directory = beside(data_dir, STAGED_DIRECTORY)
    directory.mkdir(mode=0o700, exist_ok=True)
    (directory / attempt).mkdir(exist_ok=True)
    for block, content in pages.items():
        (directory / attempt / _name(path, block)).write_bytes(content)


def seal(data_dir: Path, ready: Ready) -> None:
    directory = beside(data_dir, STAGED_DIRECTORY)
    _sync(directory / ready.attempt)
    write_atomically(directory / READY_FILE, json.dumps(to_json(ready)))


def _name(path: str, block: int) -> str:
    return f"{path.replace('/', '-')}.{block}"


def _sync(directory: Path) -> None:
    for path in directory.iterdir():
        sync_file(path)
    sync_directory(directory)


def write_staged(data_dir: Path, binaries: Binaries) -> str:
    """Return the outcome. Only a kill leaves READY_FILE, so that no error keeps PostgreSQL stopped."""
    directory = beside(data_dir, STAGED_DIRECTORY)
    try:
        ready: Ready = from_json(Ready, json.loads((directory / READY_FILE).read_bytes()))
        outcome = _write(
            DataFiles.of(data_dir, binaries), directory / ready.attempt, _horizon(data_dir, binaries, ready)
        )
    except (PostgresError, OSError, ValueError) as error:
        outcome = f"the pages were not written: {error}"
    finally:
        remove_durably(directory / READY_FILE)
    write_atomically(directory / OUTCOME_FILE, outcome)
    return outcome


def _horizon(data_dir: Path, binaries: Binaries, ready: Ready) -> int:
    text = run([binaries.tool("pg_controldata"), "-D", str(data_dir)], limit_s=60.0, with_errors=True)
    control, redo_lsn = parse_control(text), parse_lsn(re.findall(r"REDO location: *(\S+)", text)[0])
    pid = (read_text(data_dir / "postmaster.pid") or "").partition("\n")[0]
    if pid and os.path.exists(f"/proc/{pid}/cwd") and data_dir.samefile(f"/proc/{pid}/cwd"):
        raise PostgresError("PostgreSQL is running")
    if (stored_incarnation(data_dir).id, control.newest_timeline) != (ready.incarnation, ready.timeline):
        raise PostgresError("the data directory or its timeline has changed")
    if not (data_dir / "standby.signal").exists() or (data_dir / "backup_label").exists():
        raise PostgresError("the data directory is not that of a complete standby")
    if redo_lsn > ready.horizon_lsn:
        raise PostgresError("the member has passed a later checkpoint than their source")
    return redo_lsn


def _wanted(files: DataFiles, staged: Path, horizon_lsn: int) -> Iterator[tuple[str, int]]:
    for name in os.listdir(staged):
        stem, _, number = name.rpartition(".")
        path, block = stem.replace("-", "/"), int(number)
        present = files.page(path, block)
        if block == FILE_ITSELF:
            needed = present.state == "no file"
        else:
            new = examined(content := (staged / name).read_bytes(), block, files.page_bytes)
            fits = present.state in {"valid", "invalid"} or (new.state == "valid" and not is_map(path))
            needed = fits and new.state in {"valid", "zeroed"} and new.lsn <= horizon_lsn
            needed &= content != files.read(path, block)
        if needed and files.file(path, 0).parent.is_dir():
            yield path, block


def _write(files: DataFiles, staged: Path, horizon_lsn: int) -> str:
    data_dir, wanted = Path(files.directory), sorted(_wanted(files, staged, horizon_lsn))
    (kept := beside(data_dir, "damaged-pages")).mkdir(mode=0o700, exist_ok=True)
    for path, block in wanted:
        if block != FILE_ITSELF and any(old := files.read(path, block)):
            (kept / f"{_name(path, block)}.{hashlib.sha256(old).hexdigest()[:8]}").write_bytes(old)
    _sync(kept)
    mode = (data_dir / "PG_VERSION").stat().st_mode & 0o660
    for (path, segment), pages in groupby(wanted, lambda each: (each[0], max(0, each[1]) // files.file_pages)):
        file, following = files.file(path, segment), files.file(path, segment + 1)
        with open(os.open(file, os.O_WRONLY | os.O_CREAT, mode), "wb") as output:
            for block in (block for _, block in pages if block != FILE_ITSELF):
                output.seek(block % files.file_pages * files.page_bytes)
                output.write((staged / _name(path, block)).read_bytes())
            if following.exists() and following.stat().st_size:  # PostgreSQL takes a short segment for the last one
                output.truncate(files.file_pages * files.page_bytes)
            output.flush()
            os.fsync(output.fileno())
        sync_directory(file.parent)
    return f"wrote {counted(len(wanted), 'page')}"
