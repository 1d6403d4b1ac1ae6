"""Finish the distributed transactions that this group has started and a failure has left prepared (R27)."""

from contextlib import closing

from appliance.cluster.citus.groups import is_listed
from appliance.cluster.citus.values import COORDINATOR
from appliance.config.model import NodeConfig
from appliance.features.citus.runtime import catalog, locks
from appliance.features.citus.runtime.duty import Duty, Round
from appliance.features.citus.runtime.session import Session
from appliance.postgres.client.primary_session import LIMIT_S

_EVERY_S = 10.0
_STALL_S = 120.0
_DELETED = "SELECT DISTINCT groupid FROM pg_dist_transaction WHERE xmax = $1::xid8::xid"
_REPLICATED = """
SELECT groupid FROM run_command_on_all_nodes($$SELECT pg_catalog.pg_logical_emit_message(true, 'appliance', '')$$)
JOIN pg_dist_node USING (nodeid) WHERE success
"""


class Recovery(Duty):
    name = "recover prepared transactions"

    def step(self, now: Round, failures: list[str]) -> float:
        """A worker that is not added yet calls itself group 0, and a removed one's number may be in use again."""
        for database in now.databases if now.policy.group == COORDINATOR or is_listed(now.state) else ():
            with self.sessions.attempt(f"database {database}", failures):
                session = self.sessions[database]
                if catalog.local_group(session) != now.policy.group:
                    continue
                if count := _recover(self.shared.config, session):
                    self.shared.events.emit("citus.recovered", database=database, transactions=count)
        return _EVERY_S


def _recover(config: NodeConfig, session: Session) -> int:
    """Return the number of finished parts. Records are deleted only once their group has completed a later commit.

    A cancelled COMMIT PREPARED does not wait for the standby, so a failover can make its part prepared again.
    """
    locks.begin(session, LIMIT_S)
    count = int(session.ask_long("SELECT recover_prepared_transactions()", stall_s=_STALL_S)[0][0])
    groups = set[str]()
    if transaction := session.column("SELECT pg_current_xact_id_if_assigned()")[0]:
        with closing(Session(config, session.database)) as other:  # it still sees the deleted records
            groups = {*other.column(_DELETED, transaction)}
    session.ask("COMMIT" if not groups or groups <= {*session.column(_REPLICATED)} else "ROLLBACK")
    return count
