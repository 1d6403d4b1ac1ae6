"""Observe whether the session module is loaded, and what it reports."""

from collections.abc import Mapping
from pathlib import Path

from appliance.ha.model.observation import Pending
from appliance.ha.model.pooling.session_module import SessionModuleSeen
from appliance.node.instance.preloaded_module import PreloadedModule
from appliance.postgres.client.status_query import ServerStatus
from appliance.postgres.config import modules


class SessionModule(PreloadedModule):
    def __init__(self, state_dir: Path) -> None:
        super().__init__(modules.SESSIONS, state_dir)
        self.seen: SessionModuleSeen | None = None
        self.pending: Mapping[str, Pending] = {}

    def observe(self, answer: ServerStatus, *, has_poolers: bool) -> None:
        """Read no file. Without poolers, no restart is asked for, and the module arrives with the next one."""
        loaded = answer.session_module[:1].isdecimal()
        revision = int(answer.session_module_revision) if answer.session_module_revision.isdecimal() else 1
        self.seen = SessionModuleSeen(loaded, self.problem, revision if loaded else 0)
        self.pending = {}
        if not has_poolers or not self.wanted or self.problem:
            return
        if not loaded:
            self.pending = {"pooled_sessions": Pending("off", "on")}
        elif revision < self._installed_revision:
            change = Pending(f"module revision {revision}", f"module revision {self._installed_revision}")
            self.pending = {"pooled_sessions": change}
