"""The kept member's private server. It has no clients, archiving or preloaded libraries, and ends with the node."""

import shutil
import subprocess
from collections.abc import Callable
from contextlib import suppress

from appliance.cluster.lsn import parse_lsn
from appliance.cluster.state import ClusterState
from appliance.cluster.timelines import descent
from appliance.cluster.upgrade.values import Stopped
from appliance.cluster.values import Position
from appliance.config.model import NodeConfig
from appliance.features.upgrade.current import rows, sql
from appliance.features.upgrade.current.contents import Receiver
from appliance.features.upgrade.jobs.server import Server
from appliance.features.upgrade.jobs.user_code import muted
from appliance.features.upgrade.rules.messages import CopyToKept, KeptMatched, MatchKept
from appliance.postgres.config.private_server import PrivateServer, shut_down, wait_until
from appliance.postgres.config.settings import READER_ROLE, STANDBY_SIGNAL, SUPERUSER, needed
from appliance.postgres.datadir.control import ControlState, read_control
from appliance.postgres.datadir.directory import processes_in
from appliance.postgres.datadir.incarnation import stored_incarnation
from appliance.postgres.jobs.upgrade_directory import WorkDirectory
from appliance.postgres.log.errors import last_words
from appliance.postgres.util.binaries import Binaries
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.files import read_text, remove_durably, write_atomically

_SETTINGS = {
    "shared_preload_libraries": "", "autovacuum": "on", "wal_retrieve_retry_interval": "1s", "wal_writer_delay": "20ms",
    "log_checkpoints": "off", "log_statement": "none", "wal_log_hints": "on", "array_nulls": "on",
    "xmloption": "content", "log_line_prefix": "%m [%p] ",
}  # fmt: skip
_EXACT_TEXT = (
    "options='-c datestyle=ISO -c intervalstyle=postgres -c extra_float_digits=3 -c statement_timeout=0"
    " -c lock_timeout=0 -c idle_session_timeout=0'"
)


def advance_sequences(server: Server, database: str) -> None:
    """Move the sequences past the replicated rows."""
    with server.session(database) as ask, rows.reader(server, database) as read:
        for sequence, query in ask(sql.HIGHEST_VALUES):
            if highest := read(query)[0][0]:
                ask("SELECT setval($1::regclass, $2::bigint)", sequence, highest)


class Subscriber:
    """One job uses it, apart from `match`. Methods raise PostgresError and OSError."""

    def __init__(self, config: NodeConfig, major: int, programs: Callable[[int], Binaries]) -> None:
        section, self._programs = config.postgresql, programs
        self._data_dir, self._private = section.data_dir, section.socket_dir / f"old{section.port}"
        self._server = Server(self._private, section.port, major)
        self._followed_file, self.log = WorkDirectory(section.data_dir).root / "followed", config.state_dir / "kept.log"
        self._process: subprocess.Popen[bytes] | None = None
        self._following: tuple[int, str] | None = None
        self._receiver = Receiver(self._server, self._followed_file.with_name("rows"))

    @property
    def _binaries(self) -> Binaries:
        return self._programs(self._server.major)

    @property
    def runs(self) -> bool:
        return self._process is not None and self._process.poll() is None

    def start(self, incarnation: str) -> None:
        if stored_incarnation(self._data_dir).id != incarnation:
            raise PostgresError("the data directory is not the one that was kept")
        self.stop()
        for slot in (self._data_dir / "pg_replslot").iterdir():  # they would retain all WAL
            shutil.rmtree(slot)
        remove_durably(self._data_dir / STANDBY_SIGNAL)
        self._private.mkdir(mode=0o700, parents=True, exist_ok=True)
        limits = needed(read_control(self._binaries, self._data_dir))
        workers = dict.fromkeys(
            ("max_logical_replication_workers", "max_replication_slots"), limits["max_worker_processes"]
        )
        self._process = PrivateServer(
            self._binaries,
            self._data_dir,
            self.log,
            self._private,
            self._server.port,
            logins=(SUPERUSER, READER_ROLE),
            settings=_SETTINGS | {name: str(value) for name, value in (limits | workers).items()},
            inherits=("huge_pages",),  # it takes the place of the member's own server
        ).start(ends_with_caller=True)
        self._await(lambda: self._server.ask("SELECT 1"), "start")

    def _await(self, condition: Callable[[], object], what: str) -> None:
        def done() -> object:
            with suppress(PostgresError):
                return condition()
            return False

        if self._process is None or not wait_until(self._process, done, f"attempt to {what}"):
            raise PostgresError(f"PostgreSQL {self._binaries.major} does not {what}: {last_words(self.log)}")

    def stop(self) -> None:
        """Also wait for the server of an earlier node process."""
        self._following = None
        if self._process is not None:
            assert self._process.stdin is not None
            self._process.stdin.close()
            shut_down(self._process)
            self._process = None
        if (self._data_dir / "postmaster.pid").exists() and processes_in(self._data_dir):
            raise PostgresError(f"PostgreSQL {self._binaries.major} is still stopping")
        shutil.rmtree(self._private, ignore_errors=True)

    def follow(self, state: ClusterState, publisher: Callable[[str], str]) -> str:
        """Subscribe to the present primary. Return why that would be wrong, or an empty string."""
        appointment = state.appointment
        if appointment is None or not appointment.opened or self._following == (appointment.epoch, publisher("")):
            return ""
        applied_lsn, nodes = self._disable(), {each.number: each.node for each in state.timelines}
        followed = self._followed(state, appointment.timeline) if applied_lsn else appointment.timeline
        steps = descent(state.timelines, appointment.timeline, followed)
        # A primary that is elected again keeps all of its WAL, and the subscriptions have reconnected by themselves.
        ahead = any(applied_lsn > (step.switch_lsn or 0) and step.node != nodes.get(step.parent) for step in steps)
        if ahead or (followed != appointment.timeline and (not steps or steps[-1].parent != followed)):
            return f"it may have commits that the new primary {appointment.node} lacks"
        write_atomically(self._followed_file, str(appointment.timeline))
        for database, slot in self._server.ask(sql.DATABASES):
            with self._server.session(database) as ask, muted(ask):
                source = ask("SELECT quote_literal($1::text)", f"{publisher(database)} {_EXACT_TEXT}")[0][0]
                if ask(sql.SUBSCRIPTION):
                    ask(f"ALTER SUBSCRIPTION {sql.NAME} CONNECTION {source}")
                    ask(f"ALTER SUBSCRIPTION {sql.NAME} ENABLE")
                else:
                    options = f"copy_data = false, create_slot = false, slot_name = {slot}, streaming = off"
                    ask(f"CREATE SUBSCRIPTION {sql.NAME} CONNECTION {source} PUBLICATION {sql.NAME} WITH ({options})")
        self._following = appointment.epoch, publisher("")
        return ""

    def _followed(self, state: ClusterState, present: int) -> int:
        """Return the timeline of the applied commits. Without a record, presume the new version's first one."""
        with suppress(ValueError):
            return int(read_text(self._followed_file) or "")
        return present if state.generation.start is None else state.generation.start.timeline

    def _disable(self) -> int:
        """Return the end of the last commit that any database has applied."""
        self._following = None
        for database in self._server.column(sql.DATABASES):
            with self._server.session(database) as ask, muted(ask):
                if ask(sql.SUBSCRIPTION):
                    ask(f"ALTER SUBSCRIPTION {sql.NAME} DISABLE")
        workers = "SELECT pg_terminate_backend(pid) FROM pg_stat_subscription WHERE pid IS NOT NULL"
        self._await(lambda: not self._server.ask(workers), "stop its subscriptions")
        origins = "pg_replication_origin_status JOIN pg_subscription ON external_id = 'pg_' || oid"
        return parse_lsn(self._server.column(f"SELECT max(remote_lsn) FROM {origins}")[0] or "0/0")  # noqa: S608

    def match(self, wanted: MatchKept | CopyToKept, epoch: int) -> KeptMatched:
        if self._following is None or self._following[0] != epoch:
            raise PostgresError("it has not checked the history of this primary yet")
        return self._receiver.answer(wanted)

    def seal(self, *, lossless: bool) -> Stopped:
        """Stop for the promotion. Without the primary's sequences, move them past the replicated rows."""
        self._disable()
        for database in () if lossless else self._server.column(sql.DATABASES):
            advance_sequences(self._server, database)
        self.stop()
        control = read_control(self._binaries, self._data_dir)
        if control.state is not ControlState.SHUT_DOWN:
            raise PostgresError(f"PostgreSQL {self._binaries.major} did not shut down cleanly: {last_words(self.log)}")
        return Stopped(stored_incarnation(self._data_dir).id, Position(control.timeline, control.checkpoint_lsn))
