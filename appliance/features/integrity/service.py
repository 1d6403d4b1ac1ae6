"""The node's part: answer the leader, and as the leader start and run the operations."""

import json
import shutil
import threading
from collections.abc import Iterator
from contextlib import suppress
from functools import partial

from psycopg.conninfo import conninfo_to_dict

from appliance.cluster.backup.values import Attempt
from appliance.cluster.integrity.commands import BeginPageCheck, EndPageCheck
from appliance.cluster.records import OperationKind
from appliance.features.integrity.member import MODULE, Member
from appliance.features.integrity.messages import AskPages, PageAnswer, Question
from appliance.features.integrity.occasions import due
from appliance.features.integrity.repair import repair
from appliance.features.integrity.session import OutdatedError, Session, identity
from appliance.features.integrity.verify import Result, verify
from appliance.frozen import replace
from appliance.ha.agent.page_repair import STAGED_DIRECTORY, AbandonPages, WritePages
from appliance.ha.agent.startup import copying, progress
from appliance.ha.model.reports import Report
from appliance.node.agent.action_context import ActionContext, Handlers
from appliance.node.features.service import IsCurrent, Job, Node, Runtime, Service
from appliance.node.features.transfer import PIECE_LIMIT_S
from appliance.node.runtime.clock import wall_s, wall_time
from appliance.node.runtime.cluster_access import Unanswered
from appliance.postgres.client.database import Database
from appliance.postgres.datadir.directory import beside
from appliance.postgres.util.errors import PostgresError
from appliance.status.snapshot import NodeSnapshot

_RUN_LIMIT_S = 30 * 86400.0
_SETTLE_S = 20.0
"""A member's health check still reports PostgreSQL's errors for a moment after they were forgotten."""


class IntegrityService(Service):
    def __init__(self, node: Node, runtime: Runtime) -> None:
        super().__init__(node, runtime)
        self._lock, self._directory = threading.Lock(), beside(node.config.postgresql.data_dir, STAGED_DIRECTORY)
        self._member: tuple[object, Member] | None = None
        self._session: Session | None = None
        self._busy_s = -_SETTLE_S

    def plan(self, snapshot: NodeSnapshot) -> Iterator[Job]:
        state, instance = snapshot.state, snapshot.observation.instance
        leads = state.leader == snapshot.node and state.has_source
        if state.page_check is not None:
            self._busy_s = snapshot.taken_s
            promoted = instance is None or not instance.in_recovery or state.primary is None
            if leads and promoted:
                yield Job("run", self._run, _RUN_LIMIT_S, identity(state))
        elif snapshot.observation.contact_s is not None and snapshot.observation.job is None:
            yield Job("clean", self._clean, 600.0, self._busy_s)
            begin = due(snapshot) if leads else None
            if begin and (begin.kind is OperationKind.REPAIR or snapshot.taken_s - self._busy_s > _SETTLE_S):
                yield Job("begin", partial(self._begin, begin), 60.0, begin.occasion)

    def amend(self, report: Report) -> Report:
        job = session.progress if (session := self._session) is not None else None
        if job is None or report.progress:
            return report
        return replace(report, progress=progress(job), copying=copying(job), doing=f"{report.doing}; {progress(job)}")

    def answer(self, _peer: str, question: Question) -> PageAnswer | bytes:
        """The leader repeats a question that has raised an error."""
        state, name = self.node.cluster.view().state, self.node.config.name
        if state.page_check is None or name not in state.members:
            raise PostgresError("it has not applied the start of the operation")
        snapshot, key = self.runtime.snapshot, (state.page_check.id, state.members[name].incarnation)
        if snapshot is None or not key[1] or snapshot.observation.directory.incarnation != key[1]:
            raise PostgresError("it is being rebuilt")
        with self._lock:
            if self._member is None or self._member[0] != key:
                self._stop()
                config, binaries = self.node.config, self.node.local.binaries
                self._member = (
                    key,
                    Member(config.postgresql.data_dir, config.state_dir, binaries, self._server, self._fetch),
                )
            member = self._member[1]
        return member.answer(question)

    def _server(self, of_copy: bool) -> Database:
        own, major = self.node.config.postgresql, self.node.local.binaries.major
        if not of_copy:
            return Database(str(own.socket_dir), own.port, major)
        if (copy := self.node.cluster.view().state.backups.open_copy) is None:
            raise PostgresError("the copy of the backup was closed")
        place = conninfo_to_dict(copy.dsn)
        return Database(str(place["host"]), int(place["port"] or 0), major)

    def _fetch(self, member: str, question: AskPages) -> bytes:
        if isinstance(content := self.node.cluster.fetch(member, question, PIECE_LIMIT_S), Unanswered):
            raise PostgresError(f"cannot fetch pages from {member}: {content.reason}")
        return content

    def _begin(self, command: BeginPageCheck, _: IsCurrent) -> float:
        self.node.cluster.propose(replace(command, order=replace(command.order, at=wall_time())), 3.0)
        return 5.0

    def _run(self, is_current: IsCurrent) -> float:
        try:
            with suppress(OutdatedError):
                self._session = session = Session(self.node.cluster, self._directory, is_current)
                try:
                    result = (verify if session.operation.kind is OperationKind.VERIFY else repair)(session)
                except (PostgresError, OSError) as error:
                    result = Result(False, str(error))
                attempt = Attempt(result.ok, wall_s(), round(session.seconds, 3), result.message, result.size_bytes)
                session.propose(
                    EndPageCheck(session.operation.id, session.state.epoch, attempt, result.complete, result.amcheck)
                )
        finally:
            self._session = None
        return 1.0

    def _stop(self) -> None:
        if self._member is not None:
            self._member[1].stop()
            self._member = None

    def _clean(self, _: IsCurrent) -> None:
        with self._lock:
            if self.node.cluster.view().state.page_check is None:
                self._stop()
                shutil.rmtree(self._directory, ignore_errors=True)


def _write_pages(_action: WritePages, context: ActionContext) -> bool:
    local = context.local
    spec = {"kind": "write", "data_dir": str(local.data_dir), "bin_dir": str(local.binaries.directory)}
    local.jobs.launch("repair", MODULE, json.dumps(spec))
    return True


def _abandon(_action: AbandonPages, context: ActionContext) -> bool:
    """A job that hangs in a write must end before PostgreSQL starts."""
    context.local.jobs.abandon()
    return True


HANDLERS: Handlers = {AbandonPages: _abandon, WritePages: _write_pages}
