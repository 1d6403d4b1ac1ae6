"""The node's backup service: one job for tasks and one for the catalog, and the answers to other nodes."""

import os
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from typing import assert_never

from appliance.cluster.backup.policy import second_archiver
from appliance.cluster.backup.values import SECOND_SUFFIX
from appliance.cluster.values import NodeRole
from appliance.features.backup.host import prepare, prepare_for
from appliance.features.backup.jobs.specs import Listing, Pin, Resolve
from appliance.features.backup.recovery.keeper import output_piece
from appliance.features.backup.repository import PROBE_PREFIX, QUICK_LIMIT_S, Repository
from appliance.features.backup.rules.messages import (
    AskOutput,
    BackupAnswer,
    BackupQuestion,
    CheckNewDatabase,
    FindStanza,
    FlushArchive,
    PlanExpiry,
    ProbeRepository,
    ResolveTarget,
    ServeBackup,
)
from appliance.features.backup.runtime.archive import ArchiveWatch, BacklogError, drop_wal
from appliance.features.backup.runtime.context import QUERY_LIMIT_S, Context, listing_of
from appliance.features.backup.runtime.mirror import Mirror
from appliance.features.backup.runtime.server import BackupServer
from appliance.features.backup.runtime.sharing import offered_stanza, share
from appliance.features.backup.runtime.tasks import TaskRunner, expiry_of
from appliance.features.backup.second import of_repository
from appliance.frozen import replace
from appliance.ha.agent.startup import copying, progress
from appliance.ha.model.observation import Alert
from appliance.ha.model.reports import Report
from appliance.node.features.service import IsCurrent, Job, Node, Runtime, Service
from appliance.postgres.client.database import Database
from appliance.postgres.util.errors import PostgresError
from appliance.status.snapshot import NodeSnapshot, is_primary

_TASKS_LIMIT_S = 600.0
_CATALOG_LIMIT_S = 6 * 3600.0
"""A round may push 64 batches of segments, each for up to five minutes."""
_IDLE_S = 1.0
_BUSY_S = 0.1
_CHECK_READS_S = 20.0


class BackupService(Service):
    def __init__(self, node: Node, runtime: Runtime) -> None:
        super().__init__(node, runtime)
        self._context = context = Context(node, runtime)
        self._archive, self._tasks, self._server = ArchiveWatch(context), TaskRunner(context), BackupServer(context)
        self._mirror: Mirror | None = None
        self._enabled = self._had_stanza = False
        self._failures = dict.fromkeys(("tasks", "catalog", "second catalog", "mirror"), "")
        context.remove_queries()
        with suppress(PostgresError):  # reported as an alert while backups are enabled
            prepare(node.config)

    def plan(self, snapshot: NodeSnapshot) -> Iterator[Job]:
        self._enabled = snapshot.policy.backup.enabled
        self._had_stanza |= bool(
            snapshot.state.backups.stanza
        )  # an upgrade removes it, but a child may be left to stop
        if self._had_stanza and self.node.config.role is not NodeRole.WITNESS:
            job = partial(Job, key=snapshot.state, autonomous=True)
            yield job("tasks", partial(self._run, "tasks", self._step), _TASKS_LIMIT_S)
            yield job("catalog", partial(self._run, "catalog", self._archive.step), _CATALOG_LIMIT_S)
            if stanza := offered_stanza(snapshot):
                yield Job("share", lambda _: share(self._context), _TASKS_LIMIT_S, stanza)
            self._mirror = (self._mirror or Mirror(self._context)) if snapshot.state.backups.second else None
            if self._mirror is None:
                self._failures |= {"second catalog": "", "mirror": ""}
                return
            yield job("second catalog", partial(self._run, "second catalog", self._mirror.step), _CATALOG_LIMIT_S)
            yield job("mirror", partial(self._run, "mirror", self._mirror.push_new), _CATALOG_LIMIT_S)

    def alerts(self) -> Iterator[Alert]:
        if self._enabled:
            yield from self._archive.alerts
            yield from self._mirror.alerts if self._mirror is not None else ()
            for text in filter(None, self._failures.values()):
                yield Alert("backup.service", f"cannot run backup tasks: {text}", "see `appliance logs`")

    def amend(self, report: Report) -> Report:
        """Add the progress of a task."""
        if not self._enabled:
            return report
        # The catalog shows the gaps that really exist.
        alerts = tuple(alert for alert in report.alerts if alert.code != "archive.gap")
        report = replace(report, alerts=alerts, pgbackrest=self._archive.version)
        job = self._tasks.progress
        if job is None or report.progress:
            return report
        return replace(report, progress=progress(job), copying=copying(job), doing=f"{report.doing}; {progress(job)}")

    def _run(self, name: str, step: Callable[[], None], _: IsCurrent) -> float:
        try:
            step()
            self._failures[name] = ""
        except Exception as error:
            if (text := f"{type(error).__name__}: {error}") != self._failures[name]:
                self._context.events.emit("backup.error", "error", error=text)
            self._failures[name] = text
            if not isinstance(error, PostgresError | OSError):
                raise
        return _BUSY_S if self._tasks.busy else _IDLE_S

    def _step(self) -> None:
        try:
            self._tasks.step()
        finally:
            self._server.step()
            if self._context.snapshot.policy.backup.enabled:
                drop_wal(self._context)

    def answer(self, peer: str, question: BackupQuestion) -> BackupAnswer | bytes:  # noqa: C901
        """Answer another node. Called on the replica's pool threads."""
        try:
            if isinstance(question, ProbeRepository | FlushArchive | PlanExpiry):
                prepare(self._context.config, second=question.second)
            match question:
                case AskOutput():
                    return output_piece(self._context, question)
                case FindStanza(stanza):
                    return BackupAnswer("" if stanza in Repository(self._context.site).stanzas() else "does not see it")
                case CheckNewDatabase(name):
                    return self._check_new_database(name)
                case ProbeRepository():
                    return self._probe(question)
                case FlushArchive():
                    return self._flush(question)
                case ResolveTarget():
                    return self._resolve(question)
                case PlanExpiry(label, pin, second):
                    snapshot = of_repository(self._context.snapshot, second=second)
                    spec = replace(expiry_of(snapshot, self._context.clock, label), dry_run=True)
                    result = self._context.query(spec if pin is None else Pin(spec, pin), QUERY_LIMIT_S)
                    return (
                        BackupAnswer(result.message, result.code)
                        if result.code
                        else BackupAnswer(detail=result.message)
                    )
                case ServeBackup(operation):
                    return BackupAnswer(server=self._server.start(operation, peer))
                case _:
                    assert_never(question)
        except (PostgresError, OSError, ValueError) as error:
            return BackupAnswer(str(error), "backup.repository")

    def _check_new_database(self, name: str) -> BackupAnswer:
        server = Database(self._context.site.socket_dir, self._context.site.port, self._context.binaries.major)
        if server.ask("SELECT FROM pg_database WHERE datname = $1", name, limit_s=QUICK_LIMIT_S):
            return BackupAnswer(f"database {name!r} already exists; choose another name for --into")
        return BackupAnswer(detail=f"will create database {name!r}")

    def _probe(self, question: ProbeRepository) -> BackupAnswer:
        context = self._context
        if not question.token.isalnum():
            raise ValueError("the name of the test file is invalid")
        name = f"{PROBE_PREFIX}{question.token}-{question.writer or context.config.name}"
        site = replace(context.site, has_second=question.second)
        repository = Repository(site, name + SECOND_SUFFIX * question.second)
        if question.step == "remove":
            repository.remove(QUICK_LIMIT_S)
            return BackupAnswer()
        if question.step == "read":
            if not repository.has_probe():
                raise PostgresError(
                    f"does not see what {question.writer} wrote: the repository is not shared by these two"
                )
            return BackupAnswer()
        version = repository.check_version(context.binaries.major)
        if not os.access(context.binaries.tool("pg_waldump"), os.X_OK):
            raise PostgresError(
                f"{context.binaries.tool('pg_waldump')} is not installed; install the PostgreSQL server"
            )
        for problem in second_archiver("its node.yml: postgresql.parameters", context.config.postgresql.parameters):
            raise PostgresError(problem)
        repository.write_probe()
        return BackupAnswer(detail=version, code="" if context.config.tls is not None else "backup.no_tls")

    def _flush(self, question: FlushArchive) -> BackupAnswer:
        if not is_primary(self._context.snapshot):
            raise PostgresError("is not running as the primary")
        if (archive := self._mirror if question.second else self._archive) is None:
            raise PostgresError("does not use the second repository yet; try again")
        try:
            detail = f"archived segment {archive.flush()}"
        except PostgresError as error:
            return BackupAnswer(str(error), "archive.lagging" if isinstance(error, BacklogError) else "archive.failing")
        if not question.relist:
            return BackupAnswer(detail=detail)
        idle = self._context.snapshot.state.running_task() is None  # a task may be writing or removing files
        found = archive.relist(QUERY_LIMIT_S, _CHECK_READS_S if idle else 0.0)
        return BackupAnswer(detail=f"{detail}; {found.message}", catalog=found.catalog, damage=found.damage)

    def _resolve(self, question: ResolveTarget) -> BackupAnswer:
        prepare_for(self._context.config, question.stanza)
        snapshot = of_repository(self._context.snapshot, second=question.stanza.endswith(SECOND_SUFFIX))
        wanted = question.target.timeline
        listing = listing_of(snapshot.state, snapshot.reports)
        if question.stanza != listing.stanza or wanted not in {0, listing.timeline}:
            listing = Listing(question.stanza, wanted)
        result = self._context.query(
            Resolve(
                listing, question.target, question.delta, question.database, question.moves_copy, question.finds_point
            ),
            QUERY_LIMIT_S,
            replace(self._context.site, repository_time_s=question.repository_time_s),
        )
        if result.code:
            return BackupAnswer(result.message, result.code, plan=result.plan)
        return BackupAnswer(
            detail=result.message,
            plan=result.plan,
            reached=result.reached,
            damage=result.damage,
            point=result.point,
            stored_config=result.stored_config,
            has_second=self._context.site.has_second,
        )
