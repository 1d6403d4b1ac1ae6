"""Verify a copy before it replaces a data directory: its links, and its files against the backup manifest."""

import hashlib
import json
import os
from collections.abc import Callable, Mapping
from pathlib import Path

from appliance.postgres.datadir.layout import DATA_DIRECTORIES, is_tablespace_data, storage_links
from appliance.postgres.jobs.progress import Progress
from appliance.postgres.util.binaries import Binaries
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.subprocesses import run, stream

_VERSION_LIMIT_S = 60.0
_PROGRESS_SINCE = 16


def manifest_options(binaries: Binaries) -> list[str]:
    """Return options for pg_basebackup. Python cannot compute its default checksum, CRC-32C."""
    return [] if _has(binaries, "pg_verifybackup") else ["--manifest-checksums=SHA256"]


def verify_files(binaries: Binaries, copy: Path, progress: Progress, on_line: Callable[[str], None]) -> None:
    """Check a base backup that has not been modified yet. Raise PostgresError if it is damaged."""
    if not _has(binaries, "pg_verifybackup"):
        verify_manifest(copy, progress)
        progress.note("pg_verifybackup is not installed: verified the checksums of the files, but not the WAL")
        return
    argv = [binaries.tool("pg_verifybackup"), "--exit-on-error"]
    if binaries.major >= _PROGRESS_SINCE:
        argv.append("--progress")
    if problem := _waldump_problem(binaries):
        argv.append("--no-parse-wal")
        progress.note(f"{problem}: the WAL of the copy is not verified")
    stream([*argv, str(copy)], on_line)


def _waldump_problem(binaries: Binaries) -> str:
    """Explain why pg_verifybackup cannot use pg_waldump. Debian can update their two packages separately."""
    if not _has(binaries, "pg_waldump"):
        return "pg_waldump is not installed"
    first, second = (
        run([binaries.tool(tool), "--version"], limit_s=_VERSION_LIMIT_S).removeprefix(tool)
        for tool in ("pg_verifybackup", "pg_waldump")
    )
    return "" if first == second else "pg_verifybackup and pg_waldump have different versions"


def _has(binaries: Binaries, tool: str) -> bool:
    return os.access(binaries.tool(tool), os.X_OK)


def verify_manifest(copy: Path, progress: Progress) -> None:
    """Check the SHA-256 checksums: https://www.postgresql.org/docs/current/backup-manifest-format.html."""
    text = (copy / "backup_manifest").read_bytes()
    manifest = json.loads(text)
    if hashlib.sha256(text[: text.rindex(b"\n", 0, -1) + 1]).hexdigest() != manifest.get("Manifest-Checksum"):
        raise _damaged(copy / "backup_manifest", "has a wrong checksum")
    done_bytes, total_bytes = 0, sum(file["Size"] for file in manifest["Files"])
    for file in manifest["Files"]:
        path = copy / (file.get("Path") or os.fsdecode(bytes.fromhex(file["Encoded-Path"])))
        if not path.is_file():
            raise _damaged(path, "is missing")
        with path.open("rb") as content:
            if hashlib.file_digest(content, "sha256").hexdigest() != file.get("Checksum"):
                raise _damaged(path, "does not match the backup manifest")
        done_bytes += file["Size"]
        progress.bytes(done_bytes, total_bytes)


def verify_links(copy: Path, places: Mapping[str, Path], major: int) -> None:
    """Check that the copy has exactly the WAL and tablespace links in `places`, and that each leads to its data."""
    for name in sorted(DATA_DIRECTORIES - {"pg_stat_tmp"}):
        if not (copy / name).is_dir():
            raise _damaged(copy / name, "is missing")
    for name in sorted({*places, *(str(link.relative_to(copy)) for link in storage_links(copy))}):
        link = copy / name
        if name not in places or not link.is_symlink():
            raise _damaged(link, "is unexpected or missing, probably because a tablespace was just created or dropped")
        if link.resolve() != places[name].resolve():
            raise _damaged(link, f"points to {link.resolve()} instead of {places[name]}")
        if name != "pg_wal" and not any(is_tablespace_data(path.name, major) for path in link.glob("*")):
            raise _damaged(link, "leads to no tablespace data")


def _damaged(path: Path, problem: str) -> PostgresError:
    return PostgresError(f"the copy failed verification: {path} {problem}")
