"""Keep this member's open copy and result files only while the cluster state lists them, and the disks have space."""

import shutil
from collections.abc import Callable
from functools import partial
from subprocess import Popen

from appliance.cluster.backup.commands import DiscardArtifacts
from appliance.cluster.backup.values import Artifact
from appliance.cluster.records import Operation, OperationKind, Order
from appliance.features.backup.jobs.space import available_bytes
from appliance.features.backup.jobs.specs import Site
from appliance.features.backup.recovery import opened
from appliance.features.backup.recovery.outputs import new_output_dir
from appliance.features.backup.recovery.staging import drop_staging
from appliance.features.backup.rules.messages import AskOutput
from appliance.features.backup.runtime.context import Context
from appliance.node.features.transfer import PIECE_LIMIT_S, read_piece, receive
from appliance.node.runtime.clock import wall_time
from appliance.node.runtime.cluster_access import Unanswered
from appliance.postgres.client.database import Database
from appliance.postgres.datadir.layout import storage_links
from appliance.postgres.datadir.swap import new_copy
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.process_io import process_io
from appliance.postgres.util.stall import Stall
from appliance.status.snapshot import NodeSnapshot, is_primary
from appliance.words import size

LOW_SPACE = "the disk is nearly full"
_USE_THE_COPY = frozenset({OperationKind.OPEN, OperationKind.EXTRACT, OperationKind.RESTORE})


def lacks_space(site: Site) -> bool:
    links = (link for place in (site.open_dir, site.drill_dir) for link in storage_links(new_copy(place)))
    return not all(map(available_bytes, (site.outputs_dir, *links)))


class Removal:
    """Removes the open copy in a child process, for as long as that makes progress."""

    def __init__(self) -> None:
        self._process: Popen[bytes] | None = None
        self._stall = Stall()

    @property
    def running(self) -> bool:
        return self._process is not None

    def step(self, site: Site) -> None:
        """Start the removal, or check on it. Raises PostgresError if it has failed; the next step tries again."""
        if (process := self._process) is None:
            self._process = opened.start_removal(site)
            self._stall = Stall(measure=partial(process_io, self._process.pid))
        elif process.poll() is not None:
            self._process, lines = None, process.communicate()[1].decode(errors="replace").splitlines()
            if process.returncode:
                raise PostgresError("the removal of the open copy", process.returncode, lines[-1:])
            shutil.rmtree(site.open_work_dir, ignore_errors=True)
        elif not self._stall.progresses(process.pid):
            self._process = None
            process.kill()
            raise PostgresError(f"the removal of the open copy made {self._stall.problem}")


def tidy(context: Context, snapshot: NodeSnapshot, own: Operation | None, removal: Removal) -> None:
    """`own` is the task that runs on this member. Called by the thread that starts it, with the same snapshot."""
    site, running = context.site, snapshot.state.running_task()
    in_use, kept = own is not None and own.kind in _USE_THE_COPY, list[Artifact]()
    for each in snapshot.state.backups.artifacts:
        needed = (running is not None and running.id == each.operation) or (each.kind == "copy" and in_use)
        # DROP DATABASE can wait long on a primary that is to be restored, and this thread must watch the restore.
        postponed = each.kind == "database" and own is not None and own.kind is OperationKind.RESTORE
        if needed or postponed or not (reason := _why_discarded(context, snapshot, each)):
            kept.append(each)
        else:
            context.propose(DiscardArtifacts(each.operation, each.kind, Order("", reason, wall_time())))
    if snapshot.observation.contact_s is not None and site.outputs_dir.exists():
        names = [each.operation for each in kept if each.member == snapshot.node] + ([own.id] if own else [])
        for directory in (
            set(site.outputs_dir.iterdir()) - set(map(site.output_dir, names)) if names else [site.outputs_dir]
        ):
            shutil.rmtree(directory, ignore_errors=True)
    unused = not in_use and all((each.kind, each.member) != ("copy", snapshot.node) for each in kept)
    if removal.running or (unused and site.open_work_dir.exists()):
        removal.step(site)


def _why_discarded(context: Context, snapshot: NodeSnapshot, artifact: Artifact) -> str:
    site = context.site
    if artifact.kind == "database":
        if not is_primary(snapshot):
            return ""
        drop_staging(Database(site.socket_dir, site.port, context.binaries.major), artifact.operation)
        return "the load has ended"
    if context.clock.has_reached(snapshot, artifact.expires_s) and snapshot.node in {
        artifact.member,
        snapshot.state.primary,
    }:
        return "it has expired"
    if artifact.member != snapshot.node:
        return ""
    if artifact.kind == "copy" and opened.read_opened(site) is None:
        return "its server has stopped"
    return LOW_SPACE * lacks_space(site)


def output_piece(context: Context, question: AskOutput) -> bytes:
    """The sender may be ahead of this member in the log, so only the files decide."""
    directory = context.site.output_dir(question.operation)
    return next((read_piece(file, question.offset) for file in directory.glob("*") if file.name == question.name), b"")


def fetch_files(context: Context, artifact: Artifact, continues: Callable[[int, int], bool]) -> None:
    """Copy another member's result files to this one. Raises PostgresError."""

    def piece_at(name: str, offset: int) -> bytes | Unanswered:
        question = AskOutput(artifact.operation, name, offset)
        return context.cluster.fetch(artifact.member, question, PIECE_LIMIT_S) if continues(offset, total) else b""

    directory, total = new_output_dir(context.site, artifact.operation), sum(f.size_bytes for f in artifact.files)
    if total > available_bytes(directory):
        raise PostgresError(f"the dump needs {size(total)} in {directory.parent}; free some space, or use --file")
    for file in artifact.files:
        if problem := receive(partial(piece_at, file.name), directory / file.name, file.size_bytes, file.sha256):
            raise PostgresError(f"cannot fetch the dump from {artifact.member}: {problem}")
