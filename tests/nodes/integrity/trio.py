"""Three real PostgreSQL servers under the real steps of `verify` and `repair`, without node processes.

This class takes the place of Raft and of the restart and switchover operations, so that a round takes seconds.
"""

import itertools
import json
import os
import shutil
import sys
import time
from contextlib import ExitStack, suppress
from types import SimpleNamespace

import psycopg

from appliance.cluster.apply import apply
from appliance.cluster.codec import encode_command
from appliance.cluster.commands import CancelOperation, Requested
from appliance.cluster.integrity.commands import BeginPageCheck
from appliance.cluster.integrity.values import Scope
from appliance.cluster.json_values import to_json
from appliance.cluster.records import Operation, OperationKind, Order, Phase, Receipt, Step
from appliance.features.integrity import task, write
from appliance.features.integrity.member import Member
from appliance.features.integrity.repair import repair
from appliance.features.integrity.session import OutdatedError, Session
from appliance.features.integrity.verify import Result, verify
from appliance.frozen import replace
from appliance.ha.leader.operator_request import OperatorAnswer
from appliance.node.runtime.cluster_access import Applied, Unanswered
from appliance.postgres.client.database import Database
from appliance.postgres.datadir.incarnation import Incarnation, write_incarnation
from appliance.postgres.jobs.progress import Progress, read_told
from appliance.postgres.util.errors import PostgresError
from tests.harness.outsider import as_postgres
from tests.harness.places import give
from tests.nodes.integrity.damage import pgbench
from tests.unit.cluster.building import NAMES, state

_SETTINGS = "listen_addresses = ''\nshared_buffers = 16MB\nwal_keep_size = 128MB\nmax_wal_size = 256MB\nfsync = off\n"
_SETTINGS += "wal_retrieve_retry_interval = 100ms\n"


def run_inline(_kind, _module, spec, directory):
    """Replaces `Job.launch`, and saves the start of an interpreter."""
    directory.mkdir(parents=True, exist_ok=True)
    progress = Progress(directory / "progress")
    task.perform(json.loads(spec), progress)
    progress.done()
    seen = read_told(directory / "progress")
    seen = SimpleNamespace(running=False, error="", note=seen.note, done_bytes=seen.done_bytes, total_bytes=0)
    return SimpleNamespace(poll=lambda: seen, kill=lambda: None)


class Trio:
    def __init__(self, directory, binaries):
        self.directory, self.binaries, self.state = directory, binaries, state()
        self.load, self._numbers = ExitStack(), itertools.count()
        self.before_question = self.before_stop = lambda: None
        self.kill_after = lambda: None
        """the number of lines of the job after which it is killed"""
        self.stop_mode = lambda: "fast"
        for name in NAMES:
            (directory / name / "space").mkdir(parents=True)
            give(directory / name)
            give(directory / name / "space")
        self.tool(
            "initdb", "-D", self.data("pg1"), "-U", "postgres", "-Atrust", "-EUTF8", "--no-sync", "--data-checksums"
        )
        self._configure("pg1", _SETTINGS)
        self.start("pg1")
        self.sql("pg1", f"CREATE TABLESPACE space LOCATION '{directory}/pg1/space'")
        self.tool("pgbench", "--initialize", "--quiet", self.server("pg1").dsn)
        for name in NAMES[1:]:
            mapping = f"--tablespace-mapping={directory}/pg1/space={directory}/{name}/space"
            self.tool(
                "pg_basebackup", "-d", self.server("pg1").dsn, "-D", self.data(name), "-cfast", "-N", "-R", mapping
            )
            self.start(name)
        for name in NAMES:
            write_incarnation(self.data(name), Incarnation(f"inc-{name}"))
        self.start_load()

    def data(self, name):
        return self.directory / name / "data"

    def server(self, name):
        return Database(str(self.directory / name), 5432, self.binaries.major)

    def tool(self, name, *words):
        return as_postgres(self.binaries.tool(name), *words)

    def sql(self, name, statement):
        with psycopg.connect(self.server(name).dsn, autocommit=True) as connection:
            cursor = connection.execute(statement.encode())
            return cursor.fetchall() if cursor.description else []

    @property
    def primary(self):
        return self.state.primary

    def _configure(self, name, text):
        with (self.data(name) / "postgresql.auto.conf").open("a") as file:
            file.write(text)

    def start_load(self):
        self.load.close()
        self.load.enter_context(pgbench(self.binaries, self.server(self.primary).dsn))

    def start(self, name):
        home = self.directory / name
        self.tool("pg_ctl", "-D", self.data(name), "-l", home / "log", "-o", f"-k {home}", "start")

    def stop(self, name, mode="fast"):
        self.tool("pg_ctl", "-D", self.data(name), "-m", mode, "stop")

    def flush(self):
        """Let every member write all changes so far."""
        self.sql(self.primary, "CHECKPOINT")
        ((lsn,),) = self.sql(self.primary, "SELECT pg_current_wal_flush_lsn()")
        for name in set(NAMES) - {self.primary}:
            until_s = time.monotonic() + 60
            while not self.sql(name, f"SELECT pg_last_wal_replay_lsn() >= '{lsn}'")[0][0]:
                assert time.monotonic() < until_s
                time.sleep(0.02)
            self.sql(name, "CHECKPOINT")

    def switch_over(self, new):
        old = self.primary
        self.stop(old)
        self.sql(new, "SELECT pg_promote()")
        (self.data(old) / "standby.signal").touch()
        give(self.data(old) / "standby.signal")
        for name in set(NAMES) - {new}:
            self._configure(name, f"primary_conninfo = '{self.server(new).dsn}'\n")
            self.start(old) if name == old else self.sql(name, "SELECT pg_reload_conf()")
        held = replace(self.state.appointment, node=new, epoch=self.state.epoch + 1)
        self.state = replace(self.state, epoch=held.epoch, appointment=held)
        self.start_load()

    def _restart(self, name):
        self.before_stop()
        self.stop(name, self.stop_mode())
        while (self.directory / name / "data.repair/ready.json").exists():
            _in_child(lambda: write.write_staged(self.data(name), self.binaries), self.kill_after())
        for file in (*self.data(name).glob("base/*/*"), *self.data(name).glob("pg_tblspc/*/*/*/*")):
            if file.stat().st_uid != self.data(name).stat().st_uid:  # a node would run as PostgreSQL's user
                give(file)
        self.start(name)

    def run(self, kind, *members, amcheck=False, accept_loss=False, **options):
        """Run an operation to its end, and again after a switchover or a kill, as the service does."""
        begin = BeginPageCheck(
            str(next(self._numbers)), OperationKind(kind), Scope(members, 0, amcheck, accept_loss), Order("root")
        )
        self.propose(Requested(Receipt(begin.id, kind, ""), to_json(options), encode_command(begin).decode()))
        self._members = {
            name: Member(
                self.data(name), self.directory / name, self.binaries, lambda _, n=name: self.server(n), self.fetch
            )
            for name in NAMES
        }
        try:
            while True:
                with suppress(OutdatedError):
                    session = Session(self, self._members[self.primary].directory, lambda: True)
                    return (verify if kind == "verify" else repair)(session)
        except PostgresError as error:
            return Result(False, str(error))
        finally:
            self.propose(CancelOperation(begin.id, "root", ""))
            for member in self._members.values():
                shutil.rmtree(member.directory)

    def known(self):
        return {(name, file.path): file for name in NAMES for file in self.state.integrity.files_of(name)}

    # ClusterAccess

    def view(self):
        return SimpleNamespace(state=self.state, leader="pg1")

    def propose(self, command, _limit_s=0):
        applied = apply(self.state, command)
        assert applied.refused is None, applied
        self.state = applied.state
        return Applied(0)

    def fetch(self, member, question, _limit_s=0):
        try:
            return self._members[member].answer(question)
        except PostgresError as error:
            return Unanswered(str(error))

    def ask_each(self, questions, _limit_s):
        self.before_question()
        return {name: self.fetch(name, question) for name, question in questions.items()}

    def ask(self, _leader, request, _limit_s):
        wish, steps = request.wish, ()
        if wish.kind == "restart":
            self._restart(*wish.whose.members)
            steps = (Step(*wish.whose.members),)
        else:
            self.switch_over(wish.to or min(set(NAMES) - {self.primary, *self.state.integrity.unfit}))
        done = Operation(
            request.id, OperationKind(wish.kind), request.requester, "", "", "", 0, Phase.DONE, steps=steps
        )
        self.state = replace(self.state, operations=(*self.state.operations, done))
        return OperatorAnswer("accepted")


def _in_child(work, lines):
    """End the child without any cleanup after that many lines of write.py."""
    if pid := os.fork():
        assert os.waitpid(pid, 0)[1] == 0
        return
    count = itertools.count()

    def trace(frame, *_):
        if frame.f_code.co_filename != write.__file__:
            return None
        return os._exit(0) if next(count) == lines else trace

    try:
        sys.settrace(trace)
        work()
    finally:
        os._exit(int(sys.exception() is not None))
