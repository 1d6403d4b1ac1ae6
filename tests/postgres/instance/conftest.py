"""Real PostgreSQL for every public function of appliance.postgres; postmasters are started directly, without a guard.

PostgreSQL refuses root, so a pytest that runs as root switches to the nodes' user for the duration of each file.
"""

import os
import shutil
import signal
import socket
import subprocess
import tempfile
import time
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field, replace
from pathlib import Path

import pytest

from appliance.node.runtime.privileges import run_user
from appliance.postgres.client.conninfo import conninfo
from appliance.postgres.client.monitor import Monitor
from appliance.postgres.client.status_query import ServerStatus
from appliance.postgres.config.credentials import REPLICATION_ROLE, REWIND_ROLE, Credentials, write_passfile
from appliance.postgres.config.settings import (
    Settings,
    server_argv,
    server_environment,
    write_settings,
    write_standby_signal,
)
from appliance.postgres.config.ssl import Certificate
from appliance.postgres.datadir.control import ControlData
from appliance.postgres.datadir.directory import inspect
from appliance.postgres.datadir.incarnation import Incarnation
from appliance.postgres.jobs.runner import Job, JobStatus
from appliance.postgres.jobs.specs import Clone, Initialise, Rewind, Spec
from appliance.postgres.util.binaries import TOOLS, Binaries, find
from appliance.postgres.wal.timeline_history import place_placeholders, remove_placeholders_above_real
from tests.harness.commit_wait import as_root
from tests.harness.places import free_ports, fresh_directory, give
from tests.harness.sweeper import REPOSITORY, Sweeper
from tests.suite import servers

SMALL_DISK_BYTES = 160 << 20


@contextmanager
def as_run_user():
    """Switch from root to the nodes' user. Only the saved user ID stays root, and child processes do not inherit it."""
    if os.geteuid() != 0:
        yield
        return
    user, groups, group = run_user(), os.getgroups(), os.getegid()
    os.initgroups(user.pw_name, user.pw_gid)
    os.setresgid(user.pw_gid, user.pw_gid, group)
    os.setresuid(user.pw_uid, user.pw_uid, 0)
    try:
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("HOME", user.pw_dir)
            patch.setenv("PYTHONPATH", str(REPOSITORY))
            yield
    finally:
        os.setresuid(0, 0, 0)
        os.setresgid(group, group, group)
        os.setgroups(groups)


@pytest.fixture(scope="session")
def scratch():
    """The parent of all directories here. It is removed with its processes and mounts, even if pytest is killed."""
    directory = fresh_directory()
    sweeper = Sweeper(directory)
    if os.geteuid() == 0:
        (small := directory / "small").mkdir()
        subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={SMALL_DISK_BYTES}", "tmpfs", small], check=True)
        give(small)
    yield directory
    sweeper.sweep()


@pytest.fixture(scope="module", autouse=True)
def unprivileged(scratch):
    with as_run_user():
        yield


@dataclass
class Member:
    """One data directory of a test's cluster and, while it runs, its postmaster."""

    name: str
    root: Path
    binaries: Binaries
    credentials: Credentials
    wal_dir: Path | None = None
    parameters: dict[str, str] = field(default_factory=dict)
    certificate: Certificate | None = None
    process: subprocess.Popen | None = None

    def __post_init__(self):
        self.root.mkdir(parents=True, exist_ok=True)
        self.data_dir = self.root / "data"
        (self.port,) = free_ports(1)
        self.passfile = self.root / "pgpass"
        write_passfile(self.passfile, self.credentials)
        self.monitor = Monitor(self.root, self.port)
        self.settings = Settings(
            cluster_name=self.name,
            port=self.port,
            unix_socket_dir=self.root,
            listen="127.0.0.1",
            parameters={"shared_buffers": "16MB", "max_wal_size": "64MB", **self.parameters},
            certificate=self.certificate,
        )

    # jobs

    def job(self, spec: Spec) -> Job:
        return Job.start(spec, self.root / "job")

    def initialise(self, **more) -> JobStatus:
        given = {"wal_dir": self.wal_dir, "incarnation": Incarnation(f"{self.name} initialised")} | more
        return ended(self.job(Initialise(self.binaries, self.data_dir, self.credentials, **given)))

    def clone_of(self, source: "Member", *, slot: str = "") -> Clone:
        return Clone(
            self.binaries,
            self.data_dir,
            source=source.conninfo(REPLICATION_ROLE, self),
            source_database=source.conninfo(REWIND_ROLE, self, dbname="postgres"),
            wal_dir=self.wal_dir,
            slot=slot,
            incarnation=Incarnation(f"{self.name} cloned"),
        )

    def clone(self, source: "Member", *, slot: str = "") -> JobStatus:
        return ended(self.job(self.clone_of(source, slot=slot)))

    def rewind(self, source: "Member", timeline: int, restore_command: str = "") -> JobStatus:
        database = source.conninfo(REWIND_ROLE, self, dbname="postgres")
        incarnation = Incarnation(f"{self.name} rewound")
        return ended(self.job(Rewind(self.binaries, self.data_dir, database, timeline, incarnation, restore_command)))

    def conninfo(self, role: str, by: "Member", dbname: str = "") -> str:
        return conninfo(
            host="127.0.0.1",
            port=self.port,
            user=role,
            passfile=by.passfile,
            dbname=dbname,
            application_name=by.name,
            ca=by.certificate.ca if by.certificate else None,
            major=by.binaries.major,
        )

    # the postmaster

    def follow(self, source: "Member | None", slot: str = "") -> None:
        upstream = source.conninfo(REPLICATION_ROLE, self) if source else ""
        self.settings = replace(self.settings, primary_conninfo=upstream, primary_slot_name=slot if source else "")

    def start(self, *, standby: bool = False, wait: bool = True, environment=()) -> None:
        floor: ControlData | None = None
        if standby:
            remove_placeholders_above_real(self.data_dir / "pg_wal")
            write_standby_signal(self.data_dir)
            floor = inspect(self.data_dir, self.binaries).control
        write_settings(self.data_dir, self.settings, floor)
        with (self.root / "log").open("ab") as log:
            self.process = subprocess.Popen(
                server_argv(self.binaries, self.data_dir, self.settings, floor),
                env=server_environment() | dict(environment),
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )
        if wait:
            self.until(lambda seen: True)

    def stop(self, how: int = signal.SIGINT) -> None:
        if self.process:
            self.process.send_signal(signal.SIGCONT)
            self.process.send_signal(how)
            self.process.wait(20)
        self.process = None
        self.monitor.close()

    def crash(self) -> None:
        """As the guard ends it: no checkpoint, and no process left."""
        self.stop(signal.SIGQUIT)

    def reload(self) -> None:
        write_settings(self.data_dir, self.settings)
        self.process.send_signal(signal.SIGHUP)

    def promote(self, timeline: int) -> None:
        place_placeholders(self.data_dir / "pg_wal", self.seen().timeline, timeline)
        self.monitor.promote()
        self.until(lambda seen: not seen.in_recovery)

    # what it says

    def sql(self, statement: str, *parameters: str):
        return self.monitor.execute(statement, parameters, limit_s=10)

    def value(self, statement: str, *parameters: str):
        return self.sql(statement, *parameters)[0][0]

    def seen(self) -> ServerStatus:
        seen = self.monitor.poll(2)
        assert seen is not None, f"{self.name}: no answer\n{self.log()[-3000:]}"
        return seen

    def until(self, claim, limit_s: float = 15) -> ServerStatus:
        """The first look for which `claim` holds."""
        until_s, wake_s = time.monotonic() + limit_s, time.monotonic() + 2
        seen = None
        while time.monotonic() < until_s:
            seen = self.monitor.poll(1)
            if seen is not None and claim(seen):
                return seen
            if time.monotonic() > wake_s:
                wake_s += 2
                self._wake_postmaster()
            time.sleep(0.02)
        raise AssertionError(f"{self.name}: not within {limit_s} s: {seen or 'no answer'}\n{self.log()[-4000:]}")

    def _wake_postmaster(self) -> None:
        """Connect as a node's probe does.

        Up to PostgreSQL 15 the postmaster can handle a signal just before it sleeps. It then starts a requested WAL
        receiver only when the next connection arrives.
        """
        with suppress(OSError), socket.socket(socket.AF_UNIX) as probe:
            probe.settimeout(1)
            probe.connect(str(self.settings.socket))

    def caught_up(self, source: "Member") -> ServerStatus:
        target = source.seen().flushed_lsn
        return self.until(lambda seen: (seen.replayed_lsn or 0) >= target)

    def log(self) -> str:
        path = self.root / "log"
        return path.read_text(errors="replace") if path.exists() else ""


def ended(job: Job, limit_s: float = 60) -> JobStatus:
    until_s = time.monotonic() + limit_s
    while (seen := job.poll()).running:
        assert time.monotonic() < until_s, seen
        time.sleep(0.02)
    return seen


@pytest.fixture(scope="session")
def binaries() -> Binaries:
    return _usual()


def _usual() -> Binaries:
    debian = Path(os.environ.get("PG_BIN", "/usr/lib/postgresql/15/bin"))
    return find(debian if debian.exists() else None)


def _servers() -> list[Binaries]:
    named = [find(Path(place)) for place in os.environ.get(servers.VARIABLE, "").split(":") if place]
    usual = _usual()
    debian = [find(place.parent) for place in Path("/usr/lib/postgresql").glob("*/bin/postgres")]
    found = named or [*(one for one in debian if one.major != usual.major), usual]
    return sorted(found, key=lambda one: one.major)


_OTHER_MAJOR = [pytest.mark.slow, pytest.mark.sampled(1, by="server")]


@pytest.fixture(
    scope="session",
    params=[pytest.param(one, marks=[] if one.major == _usual().major else _OTHER_MAJOR) for one in _servers()],
    ids=lambda one: one.version,
)
def server(request) -> Binaries:
    """Each major version in turn; the gate runs the usual one, and a release one more for each file."""
    if isinstance(request.param, int):  # a test of one version's feature names it
        with as_root():
            return find(servers.prefix_of(request.param) / "bin")
    return request.param


@pytest.fixture
def root(scratch):
    """The directory of the test's members."""
    with tempfile.TemporaryDirectory(dir=scratch, ignore_cleanup_errors=True) as path:
        yield Path(path)


@pytest.fixture
def tmp_path(scratch):
    """Replace pytest's own, which belongs to root."""
    with tempfile.TemporaryDirectory(dir=scratch, ignore_cleanup_errors=True) as path:
        yield Path(path)


@pytest.fixture(scope="session")
def template(binaries, scratch):
    """An initialised data directory and its passwords, copied by the tests that are not about its making."""
    return _template(binaries, scratch)


@pytest.fixture(scope="session")
def template_of_each(server, scratch):
    return _template(server, scratch)


def _template(binaries, scratch):
    with as_run_user():
        one = Member("template", Path(tempfile.mkdtemp(dir=scratch)), binaries, Credentials.generate(application=True))
        seen = one.initialise()
    assert seen.ok, seen
    return one


@pytest.fixture
def member(root, binaries):
    """Makes members of one cluster; every postmaster is ended with the test."""
    members: list[Member] = []
    generated = Credentials.generate(application=True)

    def make(
        name: str, *, on: Path | None = None, of: Binaries = binaries, like: Member | None = None, **more
    ) -> Member:
        credentials = like.credentials if like else members[0].credentials if members else generated
        members.append(Member(name, (on or root) / name, of, credentials, **more))
        if like:
            shutil.copytree(like.data_dir, members[-1].data_dir)
        return members[-1]

    yield make
    for one in members:
        one.monitor.close()
        if one.process and one.process.poll() is None:
            one.crash()
        Job.kill_leftovers(one.root / "job")


@pytest.fixture
def primary(member, template):
    one = member("pg1", like=template)
    one.start()
    return one


@pytest.fixture
def copies(member, template_of_each, server):
    """Makes members of one cluster by copying: nothing is written in the template, so each copy may follow another."""
    return lambda name, **more: member(name, of=server, like=template_of_each, **more)


@pytest.fixture
def slow_clone(tmp_path):
    """Starts a clone that still copies when it is looked at or struck: at full speed it may end between two looks."""

    def start(target: Member, source: Member, *, slot: str = "", kib_per_s: int = 32) -> Job:
        for tool in TOOLS:
            rate = f"--max-rate={kib_per_s}" if tool == "pg_basebackup" else ""
            (tmp_path / tool).write_text(f'#!/bin/sh\nexec "{target.binaries.tool(tool)}" {rate} "$@"\n')
            (tmp_path / tool).chmod(0o700)
        slowed = replace(target.binaries, directory=tmp_path)
        return target.job(replace(target.clone_of(source, slot=slot), binaries=slowed))

    return start


@pytest.fixture
def pair(primary, member):
    """A primary and a streaming standby."""
    standby = member("pg2")
    primary.monitor.create_slot("pg2")
    seen = standby.clone(primary, slot="pg2")
    assert seen.ok, seen
    standby.follow(primary, slot="pg2")
    standby.start(standby=True)
    standby.until(lambda seen: seen.streaming)
    return primary, standby
