"""The messages between nodes for an upgrade."""

import math
from collections.abc import Mapping
from dataclasses import field

from appliance.cluster.upgrade.values import UpgradePlan
from appliance.frozen import frozen
from appliance.ha.model.checks import Check

TRIAL_LIMIT_S = 30.0
EXAMINE_LIMIT_S = 7 * 86400.0
"""Only the connection of a request has this timeout. The members end checks that stand still."""


@frozen
class CheckUpgrade:
    plan: UpgradePlan
    rehearse: bool = False
    keep_current: bool = False

    @property
    def limit_s(self) -> float:
        return math.inf


@frozen
class UpgradeChecked:
    checks: tuple[Check, ...] = ()
    version: str = ""
    """of the new programs"""
    subscribes: bool = False
    seconds: float = 0.0
    """how long pg_upgrade is expected to take"""


@frozen
class AskBundle:
    """Asks for a piece of the bundle. The response is its bytes, and is empty if the member does not have them."""

    offset: int


@frozen
class MatchKept:
    """Asks a current kept member to set these sequences, and to check these row counts."""

    database: str
    sequences: tuple[tuple[str, ...], ...]
    """the arguments of setval()"""
    digested: tuple[str, ...] = ()
    """the relations whose digests it returns"""


@frozen
class CopyToKept:
    """A piece of a relation's rows. An empty piece is the last one, and replaces the kept member's rows."""

    database: str
    relation: str
    digest: str
    offset: int
    data: str
    """in Base64"""


@frozen
class KeptMatched:
    reason: str = ""
    """why it does not match"""
    digests: Mapping[str, str] = field(default_factory=dict)


@frozen
class CheckRollback:
    """Asks the primary to try a lossless rollback's steps while it serves, or the kept member for its last error."""

    @property
    def limit_s(self) -> float:
        return TRIAL_LIMIT_S / 2
