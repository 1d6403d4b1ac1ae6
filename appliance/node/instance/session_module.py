"""Observe whether the session module is loaded, and what it reports."""

import math
from collections.abc import Mapping
from pathlib import Path

from appliance.ha.model.observation import Pending
from appliance.ha.model.session_module import PINS_SINCE_REVISION, SessionModuleSeen
from appliance.node.instance.preloaded_module import PreloadedModule
from appliance.node.runtime.clock import boottime_s
from appliance.postgres.client.status_query import ServerStatus
from appliance.postgres.config import modules
from appliance.postgres.util.binaries import Binaries

_SCHEMA_CHANGES_S = 3.0


class SessionModule(PreloadedModule):
    def __init__(self, state_dir: Path) -> None:
        super().__init__(modules.SESSIONS, state_dir)
        self.seen: SessionModuleSeen | None = None
        self.pending: Mapping[str, Pending] = {}
        self._installed_revision = 0
        self._schema_changes = 0
        self._schema_changed_s = -math.inf

    def observe(self, answer: ServerStatus, *, has_poolers: bool) -> None:
        """Read no file. Without poolers, no restart is asked for, and the module arrives with the next one."""
        count, *_ = answer.session_module.split() or [""]
        loaded = count.isascii() and count.isdecimal()
        revision = int(answer.session_module_revision) if answer.session_module_revision.isdecimal() else 1
        self._follow_schema_changes(int(count) if loaded else 0, revision)
        self.seen = SessionModuleSeen(
            loaded=loaded,
            problem=self.problem,
            schema_changes=self._schema_changes,
            revision=revision if loaded else 0,
        )
        self.pending = {}
        if not has_poolers or not self.wanted or self.problem:
            return
        if not loaded:
            self.pending = {"pooled_sessions": Pending("off", "on")}
        elif revision < self._installed_revision:
            change = Pending(f"module revision {revision}", f"module revision {self._installed_revision}")
            self.pending = {"pooled_sessions": change}

    def _follow_schema_changes(self, count: int, revision: int) -> None:
        """Pass a change on at most once in a few seconds: each wakes all members, and replaces server connections.

        An older module relies on the prompt reconnect for correct results.
        """
        now_s = boottime_s()
        is_due = revision < PINS_SINCE_REVISION or now_s - self._schema_changed_s >= _SCHEMA_CHANGES_S
        if count != self._schema_changes and is_due:
            self._schema_changes = count
            self._schema_changed_s = now_s

    def _inspect(self, binaries: Binaries) -> None:
        super()._inspect(binaries)
        self._installed_revision = 0 if self._path is None else modules.revision_of(self._path)
