"""The log commands of joint operations. They are part of the union in appliance.cluster.commands."""

from collections.abc import Mapping
from dataclasses import field
from typing import ClassVar

from appliance.cluster.joint.values import SINCE_FORMAT, Joint
from appliance.cluster.upgrade.values import Built
from appliance.frozen import frozen


@frozen
class BeginJoint:
    since_format: ClassVar[int] = SINCE_FORMAT
    joint: Joint
    command: str
    """starts this cluster's own operation; encoded"""


@frozen
class ReachBarrier:
    """For the barriers that a Citus group's primary observes. An operation's own commands reach the others."""

    since_format: ClassVar[int] = SINCE_FORMAT
    id: str
    barrier: int


@frozen
class ClearBarrier:
    since_format: ClassVar[int] = SINCE_FORMAT
    id: str
    barrier: int
    now_s: float
    timelines: Mapping[str, int] = field(default_factory=dict)
    """of the restored clusters, by name"""
    converted: Built | None = None
    """the leading cluster's"""
    at: str = ""


@frozen
class FailJoint:
    """End the operation. Before the decision, the cluster keeps its data."""

    since_format: ClassVar[int] = SINCE_FORMAT
    id: str
    reached: int
    """as the proposer has read it, so that a late command breaks no later promise"""
    cleared: int
    reason: str
    at: str = ""


JointCommand = BeginJoint | ReachBarrier | ClearBarrier | FailJoint
