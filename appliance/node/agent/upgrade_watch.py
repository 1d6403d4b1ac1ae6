"""Observe this member's part in a major upgrade, and change to the programs of the version that its data has."""

from collections.abc import Callable

from appliance.cluster.state import ClusterState
from appliance.frozen import replace
from appliance.ha.model.upgrade import UpgradeSeen
from appliance.node.instance.manager import LocalPostgres
from appliance.node.instance.upgrade_steps import UpgradeSteps
from appliance.node.routing.router import Router


class UpgradeWatch:
    """Used by the control loop only."""

    def __init__(
        self, steps: UpgradeSteps, local: LocalPostgres, router: Router, drained: Callable[[ClusterState], bool]
    ) -> None:
        self._steps = steps
        self._local = local
        self._router = router
        self._drained = drained

    def observe(self, state: ClusterState) -> UpgradeSeen | None:
        seen = self._steps.observe()
        binaries = self._steps.programs(state, self._local.binaries)
        if binaries is not self._local.binaries:
            self._local.use(binaries)
            self._router.use(binaries)
        if seen is None:
            return None
        upgrade = state.upgrade
        is_kept = upgrade is not None and upgrade.plan.kept == self._local.config.name
        subscribes = bool(is_kept and upgrade and upgrade.current and upgrade.current.running)
        return replace(seen, subscribes=subscribes, drained=state.catches_up and self._drained(state))
