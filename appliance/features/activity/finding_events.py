"""Record the beginning and the end of every finding, of any feature, as events. This runs on the Raft leader."""

import time
from datetime import UTC, datetime

from appliance.cluster.activity.commands import EndedFinding, NoteFindings, OpenFinding
from appliance.cluster.activity.steps import OPEN_LIMIT
from appliance.features.activity.rules.damping import Damper, Track
from appliance.node.runtime.clock import boottime_s
from appliance.node.runtime.cluster_access import ClusterAccess
from appliance.status.current import CurrentStatus
from appliance.status.features import FeatureCalls
from appliance.status.findings import findings
from appliance.status.snapshot import NodeSnapshot

PAUSE_S = 2.5
_PROPOSE_LIMIT_S = 5.0


class FindingEvents:
    def __init__(self, cluster: ClusterAccess) -> None:
        self._cluster = cluster
        self._features = FeatureCalls()
        self._damper = Damper()
        self._term = 0

    def step(self, snapshot: NodeSnapshot) -> None:
        if snapshot.raft.term != self._term:
            self._term = snapshot.raft.term
            self._damper = Damper()
        now_s = boottime_s()
        status = CurrentStatus.at(snapshot, now_s)
        found = findings(status, self._features)
        if any(finding.severity == "stale" for finding in found):
            return
        state = self._cluster.view().state
        silent = state.members.keys() - status.heard().keys()
        began, ended = self._damper.observe(found, state.open_findings, silent, now_s, time.time())
        opened = {(each.code, each.member) for each in state.open_findings}
        if len(opened) >= OPEN_LIMIT:
            began = [track for track in began if (track.finding.code, track.finding.member) in opened]
        if began or ended:
            command = NoteFindings(
                began=tuple(
                    _opened(track, is_new=(track.finding.code, track.finding.member) not in opened) for track in began
                ),
                ended=tuple(EndedFinding(t.finding.code, t.finding.member, _time(t.last_unix_s)) for t in ended),
            )
            self._cluster.propose(command, _PROPOSE_LIMIT_S)


def _opened(track: Track, *, is_new: bool) -> OpenFinding:
    finding = track.finding
    began_at = _time(track.first_unix_s if is_new else track.last_unix_s)
    return OpenFinding(finding.code, finding.member, finding.severity, began_at, finding.message)


def _time(unix_s: float) -> str:
    return datetime.fromtimestamp(unix_s, UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")
