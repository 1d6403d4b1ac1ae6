"""Observe whether the session module is loaded, and what it reports."""

from collections.abc import Mapping
from pathlib import Path

from appliance.ha.model.observation import Pending
from appliance.ha.model.session_module import SessionModuleSeen
from appliance.node.instance.preloaded_module import PreloadedModule
from appliance.postgres.client.status_query import ServerStatus
from appliance.postgres.config import modules


class SessionModule(PreloadedModule):
    def __init__(self, state_dir: Path) -> None:
        # It is left out one start earlier than the commit wait module, so that its failure cannot cost that one.
        super().__init__(modules.SESSIONS, state_dir, skipped_after={2, 3})
        self.seen: SessionModuleSeen | None = None
        self.pending: Mapping[str, Pending] = {}

    def observe(self, answer: ServerStatus, *, has_poolers: bool) -> None:
        """Read no file. Without poolers, no restart is asked for, and the module arrives with the next one."""
        count, *uses = answer.session_module.split() or [""]
        loaded = count.isascii() and count.isdecimal()
        self.seen = SessionModuleSeen(loaded, self.problem, int(count) if loaded else 0, tuple(uses))
        needs_restart = has_poolers and self.wanted and not loaded and not self.problem
        self.pending = {"pooled_sessions": Pending("off", "on")} if needs_restart else {}
