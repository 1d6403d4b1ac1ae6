"""The log commands of a major upgrade. They are part of the union in appliance.cluster.commands."""

from typing import ClassVar

from appliance.cluster.records import Order
from appliance.cluster.upgrade.values import Built, Current, Stage, Stopped, UpgradePlan
from appliance.cluster.values import SyncSet
from appliance.frozen import frozen


@frozen
class BeginUpgrade:
    id: str
    plan: UpgradePlan
    epoch: int
    config_version: int
    """the epoch and configuration with which the plan was checked"""
    order: Order


@frozen
class AdvanceUpgrade:
    """Complete `stage`, which must be the current one. CARRY and ROLLBACK have their own commands."""

    number: int
    stage: Stage
    detail: str = ""
    now_s: float = 0.0
    converted: Built | None = None
    """completes CONVERT"""
    at: str = ""


@frozen
class FailUpgrade:
    """Give up `stage`, which must be the current one. Before the switch, that ends the upgrade."""

    number: int
    stage: Stage
    reason: str
    at: str = ""


@frozen
class SwitchGeneration:
    """Make the converted directory and its carried copies the only ones that count."""

    number: int
    carried: tuple[Built, ...]
    kept: Stopped | None
    wanted: SyncSet
    at: str = ""


@frozen
class BeginRollback:
    id: str
    """the operation; the Raft leader passes the upgrade's own if the new version does not start"""
    number: int
    allow_data_loss: bool
    order: Order


@frozen
class RestoreGeneration:
    """Make the kept member's directory the only one that counts."""

    number: int
    kept: Stopped
    now_s: float = 0.0
    at: str = ""


@frozen
class BeginFinish:
    id: str
    number: int
    order: Order


@frozen
class BeginCurrentUpgrade(BeginUpgrade):
    since_format: ClassVar[int] = 3


@frozen
class ChangeCurrent:
    """Record a step of the primary or the kept member, unless anything that it has read has changed since."""

    since_format: ClassVar[int] = 3
    number: int
    operation: str
    stage: Stage
    epoch: int
    before: Current
    after: Current


@frozen
class EndSubscriptions:
    since_format: ClassVar[int] = 3
    generation: int
    problem: str = ""
    at: str = ""


UpgradeCommand = (
    BeginCurrentUpgrade
    | ChangeCurrent
    | EndSubscriptions
    | BeginUpgrade
    | AdvanceUpgrade
    | FailUpgrade
    | SwitchGeneration
    | BeginRollback
    | RestoreGeneration
    | BeginFinish
)
