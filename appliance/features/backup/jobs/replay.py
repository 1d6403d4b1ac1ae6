"""Replay archived WAL in a restored copy, with a private PostgreSQL that neither archives nor listens on TCP.

Recovery reads exactly the segments of the plan. It reaches its target, or the job fails.
"""

import re
import shlex
import subprocess
import sys
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import field
from datetime import datetime
from pathlib import Path

from appliance.cluster.backup.policy import ARCHIVE_PARAMETERS
from appliance.cluster.backup.values import RestorePlan
from appliance.cluster.lsn import format_lsn
from appliance.cluster.pg_syntax import conf_string
from appliance.cluster.values import Position
from appliance.features.backup.jobs import tablespace_guard
from appliance.features.backup.jobs.space import available_bytes
from appliance.features.backup.jobs.specs import Site
from appliance.features.backup.repository import Contents, Repository
from appliance.features.backup.windows import target_in_words
from appliance.frozen import frozen
from appliance.postgres.client.database import Database
from appliance.postgres.config.auto_conf import clean_auto_conf
from appliance.postgres.config.include import INCLUDE_FILE, include_last
from appliance.postgres.config.private_server import (
    ISOLATION,
    RECOVERY_TARGETS,
    PrivateServer,
    abort,
    is_ready,
    shut_down,
    wait_until,
)
from appliance.postgres.config.settings import CONTROLLED, READER_ROLE, STANDBY_SIGNAL, SUPERUSER, needed
from appliance.postgres.config.unix_socket import socket_file
from appliance.postgres.datadir.control import ControlState, read_control
from appliance.postgres.datadir.lost import lost
from appliance.postgres.datadir.swap import replaced
from appliance.postgres.jobs.progress import Progress
from appliance.postgres.jobs.runner import job_mark
from appliance.postgres.log.entries import entries
from appliance.postgres.log.errors import last_words
from appliance.postgres.util.binaries import Binaries
from appliance.postgres.util.cgroups import spare_memory_bytes
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.files import read_text
from appliance.postgres.wal.archive_spool import end_prefetch, prefetching
from appliance.postgres.wal.archive_status import segment_start
from appliance.postgres.wal.timeline_history import (
    TimelineSwitch,
    place_placeholders,
    read_history,
    settle_history,
    tell_history,
)

PRIVATE_PORT, OPEN_PORT = 1, 2
"""They only name the socket files; the servers do not listen on TCP."""
_LAST_TRANSACTION = re.compile(r"last completed transaction was at log time (\d{4}-[-\d]+ [\d:.]+\+00)")
_RECOVERY_SIGNAL = "recovery.signal"
_LOGIN_TRIGGERS_SINCE = 17
_LEAST_BUFFERS_BYTES, _OPEN_BUFFERS_BYTES, _MOST_BUFFERS_BYTES = 128 << 20, 1 << 30, 8 << 30
"""Replay searches all buffers for each dropped table, so more would not pay."""
_FEW_SEGMENTS = 4
_FAILED = "appliance: "
_SETTINGS = {
    "dynamic_shared_memory_type": "mmap",
    "fsync": "off",  # a copy that is kept is synced afterwards
    "timezone": "UTC",
}
_GOAL = ("recovery_target_timeline", *RECOVERY_TARGETS)
"""These are in the include file, where their order counts."""


class NoHotStandbyError(PostgresError):
    """The copy must be restored again, and promoted."""


@frozen
class Replay:
    site: Site
    binaries: Binaries
    plan: RestorePlan
    copy: Path
    contents: Contents
    progress: Progress
    stays_open: bool = False
    """this is the copy of `backup open`, whose server and files outlive the job"""
    settings: Mapping[str, str] = field(default_factory=dict)

    @property
    def server(self) -> Database:
        return Database(self.site.copy_socket_dir, OPEN_PORT if self.stays_open else PRIVATE_PORT, self.binaries.major)

    def _file(self, name: str) -> Path:
        return (self.site.open_work_dir if self.stays_open else Path.cwd()) / name

    @contextmanager
    def promoted(self, timeline: int, options: Mapping[str, str] = {}) -> Iterator[None]:
        """Recover to the target, and run on `timeline`."""
        target = _target(self.plan)
        self._prepare(_RECOVERY_SIGNAL)
        place_placeholders(self.copy / "pg_wal", self.plan.timeline, timeline)
        with self._running(target, self._is_ready, options):
            # Without a target, PostgreSQL takes a damaged record for the end of the WAL.
            if not target and not self._file("end").exists():
                raise PostgresError(f"replay ended before {format_lsn(self.plan.end_lsn)}: the archived WAL is damaged")
            yield

    @contextmanager
    def restarted(self) -> Iterator[None]:
        """Run a promoted copy that was shut down."""
        with self._running({}, self._is_ready):
            yield

    def pause(self, last_lsn: int = 0) -> None:
        """Replay to the target, or through the record at `last_lsn`, and stay there as a hot standby."""
        last = {"recovery_target_inclusive": "on", "recovery_target_lsn": format_lsn(last_lsn)}
        self._prepare(_RECOVERY_SIGNAL)
        options = {name: str(least) for name, least in needed(read_control(self.binaries, self.copy)).items()}
        # It needs slots for background workers, which would act after a promotion. So that ends in a fatal error.
        options |= {"hot_standby": "on", "recovery_end_command": "exit 126"}
        goal = (_target(self.plan) or last) | {"recovery_target_action": "pause"}
        with self._file("postgres.log").open("wb+") as log:
            tail = b""

            def paused() -> bool:
                nonlocal tail
                tail = tail[-4000:] + log.read()
                if b"insufficient parameter settings" in tail:
                    raise NoHotStandbyError("the primary's limits were raised after the backup")
                return b"pausing at the end of recovery" in tail and self._is_ready()

            try:
                with self._running(goal, paused, options):
                    pass
            except PostgresError:
                if re.search(rb"insufficient parameter settings|recovery_end_command", tail + log.read()):
                    raise NoHotStandbyError("a hot standby cannot start at the target") from None
                raise

    def fork(self, timeline: int) -> Position:
        """Check a promoted copy that was shut down. Return where its timeline forked."""
        wal_dir = self.copy / "pg_wal"
        settle_history(wal_dir, timeline)
        control, history = read_control(self.binaries, self.copy), read_history(wal_dir, timeline)
        if (control.state, control.timeline) != (ControlState.SHUT_DOWN, timeline) or not history:
            raise PostgresError(f"the restored copy is {control.state} on timeline {control.timeline}, not {timeline}")
        return Position(history[-1].timeline, history[-1].switch_lsn)

    def last_commit(self) -> str:
        """Describe the last commit that `promoted` replayed. Raises PostgresError if it is after the target."""
        logged = entries(read_text(self._file("postgres.log")) or "")
        found = next(filter(None, (_LAST_TRANSACTION.match(entry.message) for entry in logged)), None)
        target = self.plan.target
        if found is None:
            return f"the last commit restored is in backup {self.plan.backup.label}"
        if target.kind == "time" and datetime.fromisoformat(found[1]).timestamp() > target.unix_s:
            raise PostgresError(f"recovery passed {target_in_words(target)}: it replayed a commit of {found[1]}")
        return f"the last commit or rollback restored is of {found[1]}"

    def catch_up(self) -> None:
        """Replay the whole plan and shut down as a standby."""
        self._prepare(STANDBY_SIGNAL)
        with self._running({}, self._file("end").exists):
            pass

    def _prepare(self, signal_file: str) -> None:
        control = read_control(self.binaries, self.copy)
        if control.wal_segment_bytes != self.plan.segment_bytes:
            raise PostgresError(f"the backup has WAL segments of {control.wal_segment_bytes} bytes, unlike its archive")
        for name in (STANDBY_SIGNAL, _RECOVERY_SIGNAL, "postmaster.pid"):
            (self.copy / name).unlink(missing_ok=True)
        (self.copy / signal_file).touch(mode=0o600)
        history = tuple(TimelineSwitch(fork.timeline, fork.lsn) for fork in self.plan.history)
        tell_history(self.copy / "pg_wal", self.plan.timeline, history)
        clean_auto_conf(self.copy, CONTROLLED | ARCHIVE_PARAMETERS)
        include_last(self.copy)
        for name in ("end", "fetched", "tail"):
            self._file(name).unlink(missing_ok=True)
        self._file("fetch.sh").write_text(self._script())

    def _script(self) -> str:
        """Render the restore_command. PostgreSQL takes any exit code up to 125 for the end of the archive."""
        plan = self.plan
        get = Repository(self.site, plan.stanza).fetch_command(self.copy)
        fetch, queue_bytes = shlex.join(get), min(self._wal_bytes, available_bytes(self.copy) // 8)
        ahead = f'{prefetching(get, self.copy, queue_bytes)} "$1" "$2" >/dev/null 2>&1 ||'
        ancestors = (f"elif [ $n -lt {self._number(fork.lsn)} ]; then t={fork.timeline:08X}" for fork in plan.history)
        lines = [
            'case "$1" in *.*) exit 1 ;; esac',
            "n=$((0x${1#????????}))",
            f"if [ $n -ge {self._number(plan.end_lsn)} ]; then : >{shlex.quote(str(self._file('end')))}; exit 1",
            *ancestors,
            f"else t={plan.timeline:08X}; fi",
            'case "$1" in "$t"*) ;; *) exit 1 ;; esac',
            *([ahead] if queue_bytes > _FEW_SEGMENTS * plan.segment_bytes else []),
            f'said=$({fetch} "$1" "$2" 2>&1) || {{ echo "{_FAILED}cannot restore WAL segment $1:" \\',
            '  "${said:-it is not in the repository}" >&2; exit 126; }',
            f'echo "$1" >{shlex.quote(str(self._file("fetched")))}',
        ]
        locations = self._used_locations()
        # A host without data may be shared with the cluster that has written the WAL.
        if locations or not Path(self.site.data_dir, "PG_VERSION").exists():
            guard = shlex.join([sys.executable, "-P", "-m", tablespace_guard.__name__, str(self._file("tail"))])
            lines.append(f'{guard} "$2" {shlex.join([str(self.copy), *locations])} || exit 126')
        return "\n".join([*lines, ""])

    def _number(self, lsn: int) -> str:
        """Return the last 16 digits of the name of the segment that contains `lsn`, as a number of the shell."""
        high, low = divmod(lsn, 1 << 32)
        return f"$((0x{high:08X}{low // self.plan.segment_bytes:08X}))"

    def _used_locations(self) -> list[str]:
        """List this host's tablespaces that are newer than the backup. Replay would create them a second time."""
        data_dir = Path(self.site.data_dir)
        links = (link for home in (data_dir, replaced(data_dir), lost(data_dir)) for link in home.glob("pg_tblspc/*"))
        return [
            str(link.readlink()) for link in links if link.is_symlink() and link.name not in self.contents.tablespaces
        ]

    @contextmanager
    def _running(
        self, target: Mapping[str, str], done: Callable[[], bool], more: Mapping[str, str] = {}
    ) -> Iterator[None]:
        include, log = self.copy / INCLUDE_FILE, self._file("postgres.log")
        kept = [line for line in (read_text(include) or "").splitlines() if not line.startswith("recovery_target")]
        options = {**ISOLATION, **self._options(), **self.settings, **more}
        # PostgreSQL accepts only one target, so those of postgresql.conf are cleared before it.
        goal = {**{name: "" for name in RECOVERY_TARGETS if name not in target}, **target}
        goal = {"recovery_target_timeline": str(self.plan.timeline), "recovery_target_action": "promote"} | goal
        mark = job_mark(self.site.open_work_dir) if self.stays_open else {}
        include.write_text("".join(f"{line}\n" for line in (*kept, *_lines(options), *_lines(goal))))
        Path(f"{socket_file(Path(self.server.socket_dir), self.server.port)}.lock").unlink(missing_ok=True)
        process = PrivateServer(
            self.binaries,
            self.copy,
            log,
            Path(self.server.socket_dir),
            self.server.port,
            logins=(SUPERUSER, READER_ROLE),
            settings=options,
            inherits=_GOAL,
            environment=mark,
        ).start()
        try:
            self._await(process, done)
            end_prefetch(self.copy)
            include.write_text("".join(f"{line}\n" for line in (*kept, *_lines(options))))
            yield
            if not self.stays_open and not shut_down(process):
                raise PostgresError(f"the restored copy did not shut down cleanly: {self._reason()}")
        except BaseException:
            abort(process)
            raise
        finally:
            end_prefetch(self.copy)

    def _options(self) -> dict[str, str]:
        prepared = needed(read_control(self.binaries, self.copy))["max_prepared_transactions"]
        fetch = shlex.join(["sh", str(self._file("fetch.sh"))]).replace("%", "%%")
        return {
            **_SETTINGS,
            **({"event_triggers": "off"} if self.binaries.major >= _LOGIN_TRIGGERS_SINCE else {}),
            "shared_buffers": f"{self._buffers_bytes() >> 20}MB",
            "default_transaction_read_only": "on" if self.stays_open else "off",
            "max_prepared_transactions": str(max(prepared, self.site.prepared_transactions)),
            "restore_command": f"{fetch} %f %p",
        }

    @property
    def _wal_bytes(self) -> int:
        return (self.plan.target.lsn or self.plan.end_lsn) - self.plan.backup.start_lsn

    def _buffers_bytes(self) -> int:
        """Take a quarter of the spare memory. Replay reads few pages that the WAL does not contain."""
        most = _OPEN_BUFFERS_BYTES if self.stays_open else _MOST_BUFFERS_BYTES
        return max(_LEAST_BUFFERS_BYTES, min(most, spare_memory_bytes() // 4, 2 * self._wal_bytes))

    def _await(self, process: subprocess.Popen[bytes], done: Callable[[], bool]) -> None:
        start_lsn, end_lsn, last = self.plan.backup.start_lsn, self.plan.target.lsn or self.plan.end_lsn, ""

        def poll() -> bool:
            nonlocal last
            name = (read_text(self._file("fetched")) or "").strip()
            if name != last and (lsn := segment_start(name, self.plan.segment_bytes)) is not None:
                last = name
                self.progress.bytes(max(0, lsn - start_lsn), max(1, end_lsn - start_lsn))
            return done()

        self.progress.phase("replaying WAL")
        if not wait_until(process, poll, "recovery"):
            if process.returncode < 0:
                raise PostgresError(f"the server of the restored copy was killed by signal {-process.returncode}")
            raise PostgresError(f"recovery did not reach {target_in_words(self.plan.target)}: {self._reason()}")

    def _is_ready(self) -> bool:
        return is_ready(self.copy)

    def _reason(self) -> str:
        lines = (read_text(self._file("postgres.log")) or "").splitlines()
        own = next((line.removeprefix(_FAILED) for line in lines if line.startswith(_FAILED)), "")
        return Repository(self.site, self.plan.stanza).redacted(
            own or last_words(self._file("postgres.log")) or "no reason was given"
        )


def _target(plan: RestorePlan) -> dict[str, str]:
    """Return the settings for a located target; none for the end of the window."""
    if not 0 < plan.target.lsn < plan.end_lsn:
        return {}
    return {"recovery_target_inclusive": "off", "recovery_target_lsn": format_lsn(plan.target.lsn)}


def _lines(values: Mapping[str, str]) -> list[str]:
    return [f"{name} = {conf_string(value)}" for name, value in values.items()]
