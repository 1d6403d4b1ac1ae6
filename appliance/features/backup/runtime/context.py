"""What the backup jobs share: the latest status snapshot, the Raft log, and the way to start a child process."""

import json
import secrets
import shutil
import time
from collections.abc import Callable, Mapping
from pathlib import Path

from appliance.cluster.backup.commands import BackupCommand
from appliance.cluster.backup.values import SECOND_SUFFIX, Catalog
from appliance.cluster.commands import stamped
from appliance.cluster.json_values import from_json
from appliance.cluster.state import ClusterState
from appliance.cluster.timelines import descent
from appliance.cluster.values import Position
from appliance.features.backup.host import site_of
from appliance.features.backup.jobs import specs
from appliance.features.backup.jobs.specs import Listing, Result, Site
from appliance.features.backup.rules.messages import BackupAnswer, BackupQuestion
from appliance.ha.model.predicates import primary_report
from appliance.ha.model.reports import ReportSeen
from appliance.node.features import service
from appliance.node.features.majority_clock import MajorityClock
from appliance.node.features.service import Node, Runtime
from appliance.node.runtime.clock import wall_time
from appliance.node.runtime.cluster_access import Applied, ClusterAccess, Unanswered
from appliance.postgres.jobs.runner import Job
from appliance.postgres.util.binaries import Binaries
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.wal.timeline_history import TimelineSwitch, without_empty
from appliance.status.snapshot import NodeSnapshot

MODULE = "appliance.features.backup.task"
QUERY_LIMIT_S = 120.0
_PROPOSE_LIMIT_S = 2.0
_POLL_S = 0.02


class Context:
    """Callable from any thread."""

    def __init__(self, node: Node, runtime: Runtime) -> None:
        self.config, self.events = node.config, node.events
        self.cluster, self._local, self._runtime = node.cluster, node.local, runtime
        self.clock = MajorityClock()

    @property
    def binaries(self) -> Binaries:
        return self._local.binaries

    @property
    def snapshot(self) -> NodeSnapshot:
        if (snapshot := self._runtime.snapshot) is None:
            raise PostgresError("the node process is still starting; try again")
        return snapshot

    def is_current(self, snapshot: NodeSnapshot) -> bool:
        """Return whether the snapshot has the newest applied state. Its `contact_s` may be newer than its state."""
        return snapshot.state is self.cluster.view().state

    @property
    def site(self) -> Site:
        return site_of(self.config, self.binaries, self.snapshot.policy)

    def start(self, name: str, spec: specs.Spec, site: Site | None = None) -> Job:
        return Job.launch(name, MODULE, specs.encode(site or self.site, spec), self.config.backup_dir / name)

    def run_once(self, name: str, work: Callable[[], None], limit_s: float) -> None:
        self._runtime.run_once(service.Job(name, lambda _: work(), limit_s))

    def result(self, name: str) -> Result:
        found: Result = from_json(Result, json.loads((self.config.backup_dir / name / specs.RESULT_FILE).read_bytes()))
        return found

    def query(self, spec: specs.Spec, limit_s: float, site: Site | None = None) -> Result:
        """Run a short job and wait for it. A listing has `limit_s` for each step. Raises PostgresError."""
        name, until_s = f"query-{secrets.token_hex(4)}", time.monotonic() + limit_s
        job, done_bytes = self.start(name, spec, site), None
        try:
            while (seen := job.poll()).running:
                if isinstance(spec, specs.ListRepository) and seen.done_bytes != done_bytes:
                    done_bytes, until_s = seen.done_bytes, time.monotonic() + limit_s
                if time.monotonic() > until_s:
                    raise PostgresError(f"the repository did not respond within {limit_s:g} s")
                time.sleep(_POLL_S if seen.seconds < 2 else 10 * _POLL_S)
            if not seen.ok:
                raise PostgresError(seen.error or "no reason was given")
            return self.result(name)
        finally:
            job.kill()
            shutil.rmtree(self.config.backup_dir / name, ignore_errors=True)

    def remove_queries(self) -> None:
        """Remove the files that the queries of an earlier node process have left."""
        for directory in self.config.backup_dir.glob("query-*"):
            Job.kill_leftovers(directory)
            shutil.rmtree(directory, ignore_errors=True)

    def propose(self, command: BackupCommand) -> bool:
        return isinstance(self.cluster.propose(stamped(command, wall_time()), _PROPOSE_LIMIT_S), Applied)

    def ask(self, member: str, question: BackupQuestion, limit_s: float) -> BackupAnswer:
        return ask(self.cluster, (member,), question, limit_s)[member]

    @property
    def wal_dir(self) -> Path:
        return self.config.postgresql.data_dir / "pg_wal"


def ask(
    cluster: ClusterAccess, members: tuple[str, ...], question: BackupQuestion, limit_s: float
) -> dict[str, BackupAnswer]:
    """Ask several members at once. One that does not respond gets an answer with a problem."""
    answers = cluster.ask_each(dict.fromkeys(members, question), limit_s)
    for name, found in answers.items():
        if isinstance(found, Unanswered):
            answers[name] = BackupAnswer(f"did not respond: {found.reason}", "member.unreachable")
        elif not isinstance(found, BackupAnswer):
            answers[name] = BackupAnswer("sent an unexpected response")
    return answers


def listing_of(state: ClusterState, reports: Mapping[str, ReportSeen]) -> Listing:
    """Describe the cluster's current history: that of the newest timeline that was opened."""
    opened = [timeline.number for timeline in state.timelines if timeline.switch_lsn is not None]
    appointment = state.appointment
    current = appointment.timeline if appointment is not None and appointment.opened else max(opened, default=0)
    steps = descent(state.timelines, current, state.timelines[0].number)[::-1] if state.timelines else ()
    switches = without_empty(tuple(TimelineSwitch(s.parent, s.switch_lsn) for s in steps if s.switch_lsn is not None))
    report = primary_report(state, reports)
    archived = report.archived if report is not None else None
    settled_lsn = archived.lsn if archived is not None and archived.timeline == current else None
    if state.backups.stanza.endswith(SECOND_SUFFIX) and state.primary:  # only its mirror knows more than the listing
        catalog = state.backups.catalog or Catalog(0, 0.0)
        forks = (switch.switch_lsn for switch in switches if switch.timeline >= catalog.timeline)
        listed_lsn = min([catalog.archived_lsn, *forks]) if catalog.timeline >= state.backups.restored_timeline else 0
        settled_lsn = max([listed_lsn, *(gap.end_lsn for gap in catalog.gaps)])
    known, checks = state.backups.catalog, (state.backups.last_verify, state.backups.last_drill)
    trusted = known is not None and not any(each and not each.ok and each.ended_s > known.listed_s for each in checks)
    return Listing(
        stanza=state.backups.stanza,
        timeline=current,
        forks=tuple(Position(switch.timeline, switch.switch_lsn) for switch in switches),
        settled_lsn=settled_lsn,
        known=known,
        turn=state.backups.version if trusted else None,
        damaged=tuple(each.name for each in state.backups.damage),
        highest_timeline=state.highest_timeline if state.backups.shared or state.site is not None else 0,
    )
