"""Follow the primary's counts of schema changes, as far as this member has replayed them."""

from appliance.ha.model.session_module import SessionModuleSeen
from appliance.status.current import CurrentStatus


class Migrations:
    def __init__(self) -> None:
        self._applied: SessionModuleSeen | None = None
        self._awaited: tuple[SessionModuleSeen, int] | None = None
        """the counts, and the primary's position when they were reported"""

    def applied(self, present: CurrentStatus) -> SessionModuleSeen | None:
        """A reconnect before the replay would let clients prepare their statements for the old tables again."""
        own = present.published.report
        primary = present.heard().get(present.state.leader or "")
        if self._awaited is not None and primary is not None and primary.report.lsn < self._awaited[1]:
            self._awaited = None  # a restore or a failover has given up that position
        if present.state.leader == present.me and own.session_module is not None:
            self._applied = own.session_module
            self._awaited = None
        elif self._awaited is None and primary is not None and primary.report.session_module is not None:
            self._awaited = (primary.report.session_module, primary.report.lsn)
        if self._awaited is not None and (self._awaited[0] == self._applied or own.replayed_lsn >= self._awaited[1]):
            self._applied = self._awaited[0]
            self._awaited = None
        return self._applied
