"""The messages between nodes for an upgrade."""

from collections.abc import Mapping
from dataclasses import field

from appliance.cluster.upgrade.values import UpgradePlan
from appliance.frozen import frozen
from appliance.ha.model.checks import Check

TRIAL_LIMIT_S = 30.0
CHECK_LIMIT_S = 300.0
REHEARSAL_LIMIT_S = 3600.0
EXAMINE_LIMIT_S = CHECK_LIMIT_S + REHEARSAL_LIMIT_S + 30.0


@frozen
class CheckUpgrade:
    plan: UpgradePlan
    rehearse: bool = False
    keep_current: bool = False

    @property
    def limit_s(self) -> float:
        return REHEARSAL_LIMIT_S if self.rehearse else CHECK_LIMIT_S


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
    counts: Mapping[str, str] = field(default_factory=dict)
    tables: int = 0
    """in the database"""


@frozen
class KeptMatched:
    reason: str = ""
    """why it does not match"""
