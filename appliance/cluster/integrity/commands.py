"""The log commands of `verify` and `repair`."""

from collections.abc import Mapping
from typing import ClassVar

from appliance.cluster.backup.values import Attempt
from appliance.cluster.integrity.values import MemberDamage, Scope
from appliance.cluster.records import OperationKind, Order
from appliance.frozen import frozen


@frozen
class BeginPageCheck:
    since_format: ClassVar[int] = 3
    id: str
    kind: OperationKind
    scope: Scope
    order: Order
    occasion: str = ""


@frozen
class NoteDamage:
    since_format: ClassVar[int] = 3
    id: str
    epoch: int
    members: Mapping[str, MemberDamage]
    now_s: float
    at: str = ""
    spread: tuple[str, ...] = ()


@frozen
class EndPageCheck:
    since_format: ClassVar[int] = 3
    id: str
    epoch: int
    attempt: Attempt
    complete: bool = False
    amcheck: str | None = None
    """None if pg_amcheck has no result"""
    at: str = ""


IntegrityCommand = BeginPageCheck | NoteDamage | EndPageCheck
