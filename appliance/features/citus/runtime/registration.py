"""On the coordinator's primary: add groups, keep the rows of secondaries, and advance a removal."""

from typing import assert_never

from appliance.cluster.addresses import join_address
from appliance.cluster.citus.values import COORDINATOR
from appliance.cluster.joint.roles import drains
from appliance.features.citus.rules.rows import Add, Drop, Move, are_synced, other_steps, registration
from appliance.features.citus.runtime import catalog, removal
from appliance.features.citus.runtime.duty import Duty, Round
from appliance.features.citus.runtime.session import Session
from appliance.postgres.util.errors import PostgresError

_EVERY_S = 5.0
_BUSY_S = 0.5
_ADD_STALL_S = 3600.0
"""Citus copies the definition of every distributed object to a new worker."""
_RESTART_SYNC = """
SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE application_name = 'Citus Metadata Sync Daemon'
  AND datname = current_database() AND backend_start < pg_conf_load_time()
"""
"""It never reloads its settings, so it would keep trying without the certificate that a new primary gets later."""
_REPEAT_GRANTS = """
SELECT format('GRANT %s ON DATABASE %I TO %I', privilege_type, datname, coalesce(rolname, 'public'))
FROM pg_database, aclexplode(coalesce(datacl, acldefault('d', datdba))) LEFT JOIN pg_authid ON pg_authid.oid = grantee
WHERE datname = current_database() AND grantee <> datdba AND coalesce(rolname, '') NOT LIKE 'appliance\\_%'
"""
"""Citus sends a GRANT to the workers, but does not copy earlier ones to a new worker, whose database admits no role."""


class Registration(Duty):
    name = "register the groups"

    def step(self, now: Round, failures: list[str]) -> float:
        switching = (seen.up and seen.card.citus and seen.card.citus.switchover for seen in now.links.values())
        if now.policy.group != COORDINATOR or any(switching) or drains(now.state):
            return _EVERY_S
        waits_s = [self._converge(now, database, failures) for database in now.databases]
        if now.state.citus.removal is not None:
            with self.sessions.attempt(f"removing {now.state.links[now.state.citus.removal.link].peer}", failures):
                removal.advance(self.shared, self.sessions, now, now.state.citus.removal)
            waits_s.append(_BUSY_S)
        return min(waits_s, default=_EVERY_S)

    def _converge(self, now: Round, database: str, failures: list[str]) -> float:
        rows, wanted = catalog.node_rows(self.sessions[database]), now.wanted(database)
        if not are_synced(rows):
            self.sessions[database].ask(_RESTART_SYNC)
        for step in other_steps(rows, wanted):
            row = step if isinstance(step, Add) else step.row
            with self.sessions.attempt(f"the {row.role} of group {row.group} in database {database}", failures):
                if isinstance(step, Add) and step.role == "primary":
                    self._expect_nothing_to_drop(now, step.group)
                self.sessions[database].ask("SET lock_timeout = '1s'")  # other sessions queue behind this one
                event, address = _perform(self.sessions[database], step)
                self.shared.events.emit(event, database=database, group=row.group, role=row.role, address=address)
                self.shared.rows_changed()
                return 0.0
        return _EVERY_S if all(registration(rows, *each) == "current" for each in wanted.items()) else _BUSY_S

    def _expect_nothing_to_drop(self, now: Round, group: int) -> None:
        """Repeat the check of `citus add`: a restore of the coordinator alone can lose a group's rows."""
        card = now.cards[group].citus
        if card is None or not card.facts.has_data:
            return
        # A registered group has its tables in other databases, and this one is new.
        rows = (row for database in now.databases for row in catalog.node_rows(self.sessions[database]))
        if not any(row.group == group for row in rows):
            raise PostgresError(
                "the group has Citus tables that the coordinator does not know, which Citus would drop; restore the"
                " coordinator to a time when it had the group, or save and drop these tables"
            )


def _perform(session: Session, step: Move | Add | Drop) -> tuple[str, str]:
    match step:
        case Move(row, to):
            session.ask("SELECT citus_update_node($1, $2, $3)", row.id, *to)
            return "citus.row_moved", join_address(*to)
        case Drop(row):
            session.ask("SELECT citus_remove_node($1, $2)", *row.address)
            return "citus.row_removed", join_address(*row.address)
        case Add(group, role, address):
            if (group, role) == (COORDINATOR, "primary"):
                session.ask("SELECT citus_set_coordinator_host($1, $2)", *address)
            else:
                session.ask_long("SELECT citus_add_node($1, $2, $3, $4)", *address, group, role, stall_s=_ADD_STALL_S)
            if group != COORDINATOR and role == "primary":
                for grant in session.column(_REPEAT_GRANTS):
                    session.ask(grant)
            return "citus.row_added", join_address(*address)
        case _:
            assert_never(step)
