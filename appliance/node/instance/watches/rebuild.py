"""Observe a member on its way back: the progress of WAL from the archive, and the evidence for R12a."""

from collections.abc import Mapping
from pathlib import Path

from appliance.cluster.state import ClusterState
from appliance.frozen import replace
from appliance.ha.agent.restore import is_given_up
from appliance.ha.agent.upstream import needs_archive
from appliance.ha.model.disk.copies import sound_members
from appliance.ha.model.disk.rebuild import RebuildSeen
from appliance.ha.model.observation import Observation
from appliance.ha.model.reports import ReportSeen
from appliance.node.instance.watches.wal import WalWatch
from appliance.postgres.util.binaries import Binaries


class RebuildWatch:
    """Used by the control loop only."""

    def __init__(self, binaries: Binaries, data_dir: Path) -> None:
        self.wal = WalWatch(binaries, data_dir)
        self._ready_s: float | None = None
        self._fetched: tuple[int, float] | None = None
        """the furthest position while WAL comes from the archive, and when it was reached"""

    def observe(
        self, state: ClusterState, observation: Observation, reports: Mapping[str, ReportSeen], now_s: float
    ) -> Observation:
        job_asks = observation.job is not None and observation.job.asks
        ready = job_asks or (is_given_up(state, observation) and state.has_source)
        self._ready_s = (self._ready_s or now_s) if ready else None
        end = self.wal.wal_end(now_s, needed=ready)
        if self._ready_s is not None:
            copies = sound_members(state, reports, observation.me.name)
            observation = replace(
                observation, rebuild=RebuildSeen(copies, end, self.wal.problem, now_s - self._ready_s)
            )
        if not needs_archive(observation) or state.election is not None:
            self._fetched = None
            return observation
        lsn = (
            observation.instance.replayed_lsn
            if observation.instance is not None
            else observation.directory.wal_end_lsn or 0
        )
        if self._fetched is None or lsn > self._fetched[0]:
            self._fetched = lsn, now_s
        trouble = (
            "" if "has already been removed" in observation.trouble else observation.trouble
        )  # the operator has nothing to fix
        return replace(observation, fetch_idle_s=now_s - self._fetched[1], trouble=trouble)
