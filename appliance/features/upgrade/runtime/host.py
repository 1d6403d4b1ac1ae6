"""This host's programs and jobs for an upgrade. Callable from any thread."""

import json
import select
import subprocess
import threading
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

from appliance.cluster.config import read_policy
from appliance.cluster.json_values import from_json
from appliance.cluster.upgrade.values import UpgradePlan
from appliance.config.model import NodeConfig
from appliance.features.backup.host import site_of
from appliance.features.backup.repository import Repository
from appliance.features.upgrade.jobs.spec import CHECK, MODULE, REHEARSE, RESULT_FILE, UpgradeSpec
from appliance.features.upgrade.rules.messages import CheckUpgrade, UpgradeChecked
from appliance.frozen import replace
from appliance.ha.model.activity import STALL_LIMIT_S
from appliance.ha.model.checks import Check
from appliance.ha.model.upgrade import UpgradeStep
from appliance.node.diagnostics.config_validator import trial_settings
from appliance.postgres.config.settings import version_defaults
from appliance.postgres.datadir.layout import storage_links
from appliance.postgres.jobs.flush import completed_writes
from appliance.postgres.jobs.runner import Job
from appliance.postgres.jobs.upgrade_directory import scratch_directory
from appliance.postgres.util import disk_space
from appliance.postgres.util.binaries import Binaries, find_major
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.process_io import descendants, title
from appliance.postgres.util.stall import Stall

_POLL_S = 0.1
_CHECK_STALL_S = 3600.0
"""The statements and programs of a check end themselves sooner. This covers the job's own process."""


class Host:
    def __init__(self, config: NodeConfig, parameters: Callable[[], Mapping[str, str]]) -> None:
        """`parameters` returns those of node.yml as of the last reload."""
        self.config = config
        self._parameters = parameters
        self._checking = threading.Lock()
        self._found: dict[int, Binaries] = {}

    def programs(self, major: int) -> Binaries:
        """Raise PostgresError if this version is not installed."""
        section, known = self.config.postgresql, self._found.get(major)
        if known is None or not (known.directory / "postgres").exists():
            known = self._found[major] = find_major(major, section.bin_dir, section.bin_dirs)
        return known

    def spec(self, step: str, plan: UpgradePlan) -> UpgradeSpec:
        section, programs = self.config.postgresql, list[Binaries]()
        for major in (plan.old_major, plan.new_major):
            with suppress(PostgresError):  # a job that needs it reports that
                programs.append(self.programs(major))
        standby = self.config.name != plan.primary
        settings = trial_settings(self.config, read_policy(plan.document), self._parameters(), in_recovery=standby)
        parameters = {**version_defaults(plan.new_major), **settings.parameters}
        settings = replace(settings, unix_socket_dir=section.socket_dir, parameters=parameters)
        return UpgradeSpec(step, self.config.name, section.data_dir, settings, plan, section.wal_dir, tuple(programs))

    def run(self, spec: UpgradeSpec, continues: Callable[[str], bool]) -> Any:
        """Run a job and return its result as JSON. `continues` gets its progress. Raises PostgresError and OSError."""
        directory = self.config.state_dir / "upgrade" / ("check" if spec.step in {CHECK, REHEARSE} else "step")
        job = Job.launch(spec.step, MODULE, spec.encode(), directory)
        try:
            stall = _stall(spec, job)
            while (seen := job.poll()).running:
                if not continues(seen.phase):
                    raise PostgresError(f"stopped after {seen.seconds:.0f} s")
                if spec.step in {CHECK, REHEARSE}:
                    _check_space(spec.data_dir)
                if stall is not None and not stall.progresses():
                    raise PostgresError(f"{stall.problem} in phase {seen.phase!r}")
                select.select([descriptor] if (descriptor := job.fileno()) else [], [], [], _POLL_S)
            if not seen.ok:
                raise PostgresError(seen.error or "no reason was given")
        except (PostgresError, OSError):
            job.kill()
            Job.kill_leftovers(directory)  # the servers of pg_upgrade outlive a job that was killed
            raise
        return json.loads((directory / RESULT_FILE).read_bytes())

    def check(self, question: CheckUpgrade, *, needs_session_module: bool = False) -> UpgradeChecked:
        code, plan = "upgrade.programs", question.plan
        if not self._checking.acquire(blocking=False):
            return self._failed("upgrade.running", "the checks of another request are still running; try again later")
        try:
            self._found = {}  # packages may have been updated
            new, policy = self.programs(plan.new_major), read_policy(plan.document)
            if policy.backup.enabled:
                Repository(site_of(self.config, new, policy)).check_version(new.major)
            code, step = ("upgrade.rehearsal", REHEARSE) if question.rehearse else ("upgrade.check", CHECK)
            spec = replace(self.spec(step, plan), keep_current=question.keep_current)
            spec = replace(spec, needs_session_module=needs_session_module)
            result = self.run(spec, lambda _: True)
        except (PostgresError, OSError) as error:
            remove = ["rm", "-rf", "--", str(scratch_directory(self.config.postgresql.data_dir))]
            with suppress(OSError, subprocess.TimeoutExpired):  # a hung disk must not hold back the answer
                subprocess.Popen(remove, stderr=subprocess.DEVNULL).wait(STALL_LIMIT_S)
            return self._failed(code, str(error))
        finally:
            self._checking.release()
        checked: UpgradeChecked = from_json(UpgradeChecked, result)
        return checked

    def _failed(self, code: str, detail: str) -> UpgradeChecked:
        return UpgradeChecked((Check(code, self.config.name, False, detail),))


def _check_space(data_dir: Path) -> None:
    """On a file system that compresses, the estimate before a rehearsal is only a lower bound."""
    space = disk_space.measure(disk_space.nearest(data_dir))
    if space.compresses and not space.spare_bytes:
        raise PostgresError(f"the disk of {data_dir} is nearly full; free some space")


def _stall(spec: UpgradeSpec, job: Job) -> Stall | None:
    """Give up sooner on the steps for which clients wait."""
    if spec.step in {CHECK, REHEARSE}:
        return Stall(job.processes, limit_s=_CHECK_STALL_S)
    if spec.step not in {UpgradeStep.CONVERT, UpgradeStep.CARRY}:
        return None
    devices = [place.stat().st_dev for place in (spec.data_dir, *storage_links(spec.data_dir))]

    def measure() -> object:
        syncs = any("sync --file-system" in title(pid) for pid in descendants(job.pid))
        return job.poll().phase, syncs and completed_writes(devices)

    return Stall(job.processes, measure=measure, limit_s=STALL_LIMIT_S)
