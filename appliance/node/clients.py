"""Send clients to the members that may serve them, and move them away before a planned stop."""

from appliance.cluster.joint.roles import drains
from appliance.cluster.state import ClusterState
from appliance.node.features.scheduler import Scheduler
from appliance.node.gateway import NodeGateway
from appliance.node.routing.drain import SessionDrain
from appliance.node.routing.router import Router
from appliance.status.snapshot import NodeSnapshot


class Clients:
    """Used by the control loop only."""

    def __init__(self, router: Router, sessions: SessionDrain, features: Scheduler, gateway: NodeGateway) -> None:
        self._router = router
        self._sessions = sessions
        self._features = features
        self._gateway = gateway

    def route(self, snapshot: NodeSnapshot) -> None:
        """Update the virtual IPs, this member's PgBouncer and the answers of the health checks."""
        self._router.see(snapshot)
        self._sessions.see(snapshot)
        state = snapshot.state
        if state.primary == snapshot.node and (drains(state) or state.catches_up):  # clients leave without a stop
            self.drained(state)
        self._gateway.publish(snapshot)

    def drained(self, state: ClusterState) -> bool:
        """Pause the members' poolers and the routers at the same time, and close the clients that no pause holds."""
        poolers_paused = self._router.drained(state)
        routers_paused = not self._features.delays_stop(state)
        paused = poolers_paused and routers_paused
        return self._sessions.drained(state, paused=paused) and paused
