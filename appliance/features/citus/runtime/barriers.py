"""A primary's steps in a restore or an upgrade of all groups (R30)."""

from appliance.cluster.citus.groups import awaits_cleanup
from appliance.cluster.citus.values import COORDINATOR
from appliance.cluster.joint.commands import ReachBarrier
from appliance.cluster.joint.roles import due_barrier
from appliance.cluster.joint.values import DRAINED, QUIET, SETTLED
from appliance.features.citus.rules.rows import are_synced
from appliance.features.citus.runtime import catalog
from appliance.features.citus.runtime.duty import Duty, Round, Shared
from appliance.features.citus.runtime.session import APPLICATION
from appliance.node.leader.coordinator import Watch
from appliance.node.routing.targets import drain_timeout_s
from appliance.node.runtime.clock import boottime_s
from appliance.postgres.client import citus_upgrade
from appliance.postgres.config.settings import HELD, SUPERUSER
from appliance.postgres.util.errors import PostgresError

_IDLE_S = 60.0
_BUSY_S = 0.05
_RECOVER_EVERY_S = 1.0
_END_CLIENTS = """
SELECT CASE WHEN wait_event IS DISTINCT FROM 'SyncRep' AND ($2 OR state = 'idle' AND client_dn IS NULL)
  THEN pg_terminate_backend(pid) END
FROM pg_stat_activity LEFT JOIN pg_stat_ssl USING (pid)
WHERE datname = current_database() AND backend_type = 'client backend' AND pid <> pg_backend_pid()
  AND NOT (usename = current_user AND client_addr IS NULL)
  AND NOT (client_dn IS NOT NULL AND (application_name = $1 OR starts_with(application_name, 'citus_')))
"""
"""PgBouncer has a certificate, and closes its own connections. R27 spares a commit that waits for its standby."""
_PREPARED = "SELECT FROM pg_prepared_xacts WHERE starts_with(gid, 'citus_')"
_UNREACHABLE = "SELECT FROM run_command_on_all_nodes('SELECT 1') WHERE NOT success"


class Barriers(Duty):
    name = "complete a step of a restore or an upgrade"

    def __init__(self, shared: Shared) -> None:
        super().__init__(shared)
        self._age, self._discarded, self._recovered_s = Watch(), (0, 0), 0.0

    def step(self, now: Round, _failures: list[str]) -> float:
        state, joint, due = now.state, now.state.joint, due_barrier(now.state)
        if joint is None or not joint.holds_clients:
            if state.upgrades and state.upgrade is None and self._discarded != (state.upgrades, now.epoch):
                for database in now.databases:
                    self.sessions[database].ask(citus_upgrade.DISCARD)
                self._discarded = state.upgrades, now.epoch
            self.sessions.close()
            return _IDLE_S
        waited_s = self._age.age_s((joint.standing.id, joint.standing.cleared), boottime_s())
        if due and all([self._is_ready(now, database, due, waited_s) for database in now.policy.databases]):  # noqa: C419
            for database in now.policy.databases if due == QUIET else ():
                self.sessions[database].ask(citus_upgrade.SAVE)
            self.shared.propose(ReachBarrier(joint.standing.id, due))
        elif min(waited_s, boottime_s() - self._recovered_s) > _RECOVER_EVERY_S and not state.frozen:
            self._recovered_s = boottime_s()  # another group may wait for the parts that this one has started
            self.shared.run_soon("recovery")
        return _BUSY_S

    def _is_ready(self, now: Round, database: str, barrier: int, waited_s: float) -> bool:
        session = self.sessions[database]
        if barrier == SETTLED:
            return self._is_connected(now, database) and not session.ask(_PREPARED)
        if catalog.moves_shards(session):
            raise PostgresError("a shard is being moved; see `appliance citus status`")
        if session.column("SELECT current_setting($1, true)", HELD) != ["all" if barrier == DRAINED else SUPERUSER]:
            return False
        drain_s = drain_timeout_s(now.state, self.shared.config.pgbouncer)
        is_late = barrier == QUIET or waited_s > max(now.policy.cooldown_s, drain_s)
        return not session.ask(_END_CLIENTS, APPLICATION, is_late) and not (barrier == QUIET and session.ask(_PREPARED))

    def _is_connected(self, now: Round, database: str) -> bool:
        """A standby rejects the superuser, so only the new primaries answer."""
        if awaits_cleanup(now.state) or now.state.citus.facts.epoch != now.epoch:
            return False
        session = self.sessions[database]
        synced = now.policy.group != COORDINATOR or are_synced(catalog.node_rows(session))
        return synced and not session.ask(_UNREACHABLE)
