"""Observe whether the commit wait module is in force (R5b)."""

from collections.abc import Mapping
from pathlib import Path

from appliance.frozen import replace
from appliance.ha.model.commit_wait import CommitWait
from appliance.ha.model.observation import Pending
from appliance.node.instance.preloaded_module import PreloadedModule
from appliance.postgres.client.status_query import ServerStatus
from appliance.postgres.config import modules
from appliance.postgres.util.binaries import Binaries


class CommitWaitModule(PreloadedModule):
    def __init__(self, state_dir: Path) -> None:
        super().__init__(modules.COMMIT_WAIT, state_dir)
        self.seen: CommitWait | None = None
        self.pending: Mapping[str, Pending] = {}

    def forget_primary(self) -> None:
        self.seen = self.seen and replace(self.seen, epoch=0)

    def observe_files(self, binaries: Binaries) -> None:
        """While PostgreSQL does not answer, keep what is known of its last run, and check only the installation."""
        self.check(binaries, at_once=bool(self.problem))
        self.seen = replace(self.seen or CommitWait(), problem=self.problem)

    def observe(self, answer: ServerStatus, binaries: Binaries, epoch: int) -> None:
        """`epoch` is this member's as the elected primary, or 0."""
        parameters = {parameter.name for parameter in answer.fixed}
        loaded = modules.COMMIT_WAIT_PARAMETER in parameters
        has_read_lease = modules.READ_LEASE_PARAMETER in parameters
        self.check(binaries, at_once=not loaded)
        in_force = loaded and self.loaded_has_passed
        last_epoch = self.seen.epoch if self.seen is not None else 0
        protected_epoch = last_epoch if answer.in_recovery else epoch * bool(in_force)
        self.seen = CommitWait(in_force, protected_epoch, self.problem, has_read_lease)
        self.pending = {}
        if not self.wanted and loaded:
            self.pending = {"commit_wait": Pending("on", "off")}
        elif not self.wanted or self.problem:
            return
        elif in_force is False:
            self.pending = {"commit_wait": Pending("off", "on")}
        elif not has_read_lease and self._installed_revision >= modules.READ_LEASE_REVISION:
            self.pending = {"commit_wait": Pending("without the read lease", "on")}
