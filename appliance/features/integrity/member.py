"""A member's answers to the leader during a verify or a repair."""

import hashlib
import json
import threading
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import assert_never

from appliance.cluster.integrity.values import FILE_ITSELF, SINCE_FORMAT
from appliance.cluster.json_values import to_json
from appliance.cluster.lsn import parse_lsn
from appliance.features.integrity import messages, write
from appliance.features.integrity.files import FORK, DataFiles, is_map
from appliance.features.integrity.messages import PageAnswer, Position, Relation
from appliance.features.integrity.pages import HEADER_BYTES, empty_page, examined
from appliance.frozen import replace
from appliance.ha.agent.page_repair import STAGED_DIRECTORY
from appliance.node.features.transfer import read_piece
from appliance.node.health.damage import forget_pages, suspect_pages
from appliance.postgres.client.database import Database
from appliance.postgres.datadir.directory import beside
from appliance.postgres.datadir.incarnation import stored_incarnation
from appliance.postgres.jobs.runner import Job
from appliance.postgres.util import disk_space
from appliance.postgres.util.binaries import Binaries
from appliance.postgres.util.errors import PostgresError, PostgresUnreachable
from appliance.postgres.util.files import read_text
from appliance.postgres.util.stall import Stall

MODULE = "appliance.features.integrity.task"
_QUERY_LIMIT_S = 10.0
_STALL_S = 3600.0
_SPARE_BYTES = 1 << 30
_POSITION = """
    SELECT CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_flush_lsn() END, redo_lsn,
        timeline_id, split_part(next_xid, ':', 2), current_setting('data_checksums') = 'on', full_page_writes,
        pg_is_in_recovery()
    FROM pg_control_checkpoint()
"""
_DATABASE = "SELECT datname, datallowconn FROM pg_database WHERE oid = $1 AND datconnlimit <> -2"
_RELATION = """
    SELECT c.oid::regclass || coalesce(' of ' || (SELECT oid::regclass FROM pg_class WHERE reltoastrelid = c.oid), ''),
        relpersistence = 'p' AND NOT EXISTS (SELECT FROM pg_index WHERE indexrelid = c.oid AND NOT indisvalid),
        relpages, relkind IN ('r', 'm', 't') AND reltuples >= 0
    FROM pg_class c WHERE c.oid = coalesce(pg_filenode_relation($1::oid, $2::oid), (
        SELECT oid FROM pg_class WHERE $3 <> '' AND relkind IN ('r', 'm')
            AND oid::regclass::text = regexp_replace($3, '^pg_toast[.][a-z_0-9]+ of ', '')))
"""


class Member:
    """Callable from any thread."""

    def __init__(
        self,
        data_dir: Path,
        state_dir: Path,
        binaries: Binaries,
        server: Callable[[bool], Database],
        fetch: Callable[[str, messages.AskPages], bytes],
    ) -> None:
        """`server` returns the member's own, or with True that of the open copy. `fetch` asks another member."""
        self._data_dir, self._state_dir, self._binaries = data_dir, state_dir, binaries
        self._server, self._fetch = server, fetch
        self._own_files = DataFiles.of(data_dir, binaries)
        self.directory = beside(data_dir, STAGED_DIRECTORY)
        self.directory.mkdir(mode=0o700, exist_ok=True)
        self._lock = threading.Lock()
        self._job: tuple[messages.RunPageJob, Job] | None = None
        self._stall = Stall(limit_s=_STALL_S)

    def stop(self) -> None:
        with self._lock:
            if self._job is not None:
                self._job[1].kill()

    def answer(self, question: messages.Question) -> PageAnswer | bytes:
        """Raises PostgresError, OSError or ValueError."""
        match question:
            case messages.AskPosition():
                return self._position(question)
            case messages.RunPageJob():
                with self._lock:
                    return self._run(question)
            case messages.AskPageKeys(offset):
                return read_piece(self.directory / "keys", offset)
            case messages.InspectPages(blocks, of_copy):
                files = self._files(of_copy=of_copy)
                return PageAnswer(pages=tuple(files.page(path, n) for path, numbers in blocks.items() for n in numbers))
            case messages.AskRelations(paths, table):
                return PageAnswer(relations={path: found for path in paths if (found := self._relation(path, table))})
            case messages.AskPages(path, numbers, of_copy):
                files = self._files(of_copy=of_copy)
                return b"".join(files.read(path, block).ljust(files.page_bytes, b"\0") for block in numbers)
            case messages.StagePages():
                self._stage(question)
            case messages.SealPages(attempt, timeline, horizon_lsn):
                incarnation = stored_incarnation(self._data_dir).id
                write.seal(
                    self._data_dir, write.Ready(_plain(attempt), incarnation, timeline, horizon_lsn, SINCE_FORMAT)
                )
            case messages.ForgetDamage():
                forget_pages(self._state_dir)
            case _:
                assert_never(question)
        return PageAnswer()

    def _files(self, *, of_copy: bool) -> DataFiles:
        own = self._own_files
        return replace(own, directory=self._server(of_copy).column("SHOW data_directory")[0]) if of_copy else own

    def _position(self, question: messages.AskPosition) -> PageAnswer:
        server = self._server(question.of_copy)
        try:
            if question.checkpoint:
                server.ask("CHECKPOINT")
        except PostgresError as error:  # a missing file makes it fail; the earlier horizon is still true
            if isinstance(error, PostgresUnreachable):
                raise
        ((lsn, horizon, timeline, xid, *flags),) = server.ask(_POSITION, limit_s=_QUERY_LIMIT_S)
        checksums, full_page_writes, in_recovery = (flag == "t" for flag in flags)
        position = Position(
            lsn=parse_lsn(lsn),
            horizon_lsn=parse_lsn(horizon),
            timeline=int(timeline),
            next_xid=int(xid),
            checksums=checksums,
            full_page_writes=full_page_writes,
            in_recovery=in_recovery,
            suspects=suspect_pages(self._state_dir),
        )
        return PageAnswer(position=position, text=read_text(self.directory / write.OUTCOME_FILE) or "")

    def _run(self, question: messages.RunPageJob) -> PageAnswer:
        if self._job is None or self._job[0] != question:
            if self._job is not None:
                self._job[1].kill()
            spec = {
                "kind": question.kind,
                "directory": str(self.directory),
                "files": to_json(self._own_files),
                "rate_bytes": question.rate_bytes,
                "scans": {str(self.directory / f"keys.{name}"): lsn for name, lsn in question.horizons.items()},
                "end_lsn": question.end_lsn,
                "bin_dir": str(self._binaries.directory),
                "conninfo": self._server(False).conninfo,
            }
            self._job = question, Job.launch(question.kind, MODULE, json.dumps(spec), self._state_dir / "integrity/job")
            self._stall.reset()
        seen = self._job[1].poll()
        if seen.running and question.kind != "amcheck" and not self._stall.progresses(self._job[1].pid):
            return PageAnswer(f"the {question.kind} job has made {self._stall.problem}")  # amcheck has its own limit
        if seen.error:
            return PageAnswer(seen.error)
        answer = PageAnswer(
            "", seen.note, running=seen.running, done_bytes=seen.done_bytes or 0, total_bytes=seen.total_bytes or 0
        )
        if seen.running or question.kind != "scan":
            return answer
        with (self.directory / "keys").open("rb") as keys:
            return replace(answer, keys_sha256=hashlib.file_digest(keys, "sha256").hexdigest(), keys_bytes=keys.tell())

    def _relation(self, path: str, table: str) -> Relation | None:
        """Return None if the catalog cannot be read."""
        server, fork, database = self._server(False), FORK.fullmatch(path), ""
        assert fork is not None
        with suppress(PostgresError):
            if fork["database"]:
                ((database, allowed),) = server.ask(_DATABASE, fork["database"], limit_s=_QUERY_LIMIT_S) or [["", ""]]
                if allowed != "t":
                    return Relation(database, compared=database == "template0")
            space = fork["space"] or ("1663" if database else "1664")
            rows = server.named(database or server.name).ask(
                _RELATION, space, fork["file"], table, limit_s=_QUERY_LIMIT_S
            )
            name, compared, pages, shrinks = rows[0] if rows else ("", "f", "0", "f")
            return Relation(database, name, compared == "t", int(pages) % 2**32, shrinks == "t")
        return None

    def _stage(self, question: messages.StagePages) -> None:
        """A page that was torn or truncated on its source is left out."""
        path, size = question.pages.path, self._own_files.page_bytes
        if not (folder := self._own_files.file(path, 0).parent).is_dir():
            raise PostgresError(f"the directory {folder} is missing; use `appliance reinit MEMBER`")
        space = disk_space.measure(self.directory)
        if not space.fits(min(_SPARE_BYTES, space.total_bytes // 10)):
            raise PostgresError(f"{self.directory} has too little free space")
        blocks = tuple(block for block in question.pages.blocks if block != FILE_ITSELF)
        if question.source:
            content = self._fetch(question.source, replace(question.pages, blocks=blocks))
            pages = {block: content[at * size : (at + 1) * size] for at, block in enumerate(blocks)}
            pages = {block: page for block, page in pages.items() if examined(page, block, size).state == "valid"}
        else:
            pages = {block: empty_page(block, size) if is_map(path) else bytes(size) for block in blocks}
        pages |= dict.fromkeys({FILE_ITSELF} & set(question.pages.blocks), b"")
        write.stage(self._data_dir, _plain(question.attempt), path, pages)
        if path[-1].isdecimal():  # a visibility map has two bits for each page
            replaced = {
                n // (4 * (size - HEADER_BYTES)) for n in blocks if self._own_files.page(path, n).state == "valid"
            }
            write.stage(self._data_dir, question.attempt, f"{path}_vm", {n: empty_page(n, size) for n in replaced})


def _plain(attempt: str) -> str:
    if not attempt.isalnum():
        raise ValueError(f"{attempt!r} is not the name of an attempt")
    return attempt
