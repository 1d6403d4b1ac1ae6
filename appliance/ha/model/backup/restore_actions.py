"""The actions that replace this member's data directory with data from the repository."""

from typing import ClassVar

from appliance.cluster.backup.values import RestorePlan
from appliance.frozen import frozen
from appliance.ha.model.actions import FeatureAction


@frozen
class RestoreFirst(FeatureAction):
    """Create the first data directory of a new cluster, as a job."""

    plan: RestorePlan


@frozen
class RestoreStandby(FeatureAction):
    """Create a standby's data directory, as a job."""

    held_in_pause: ClassVar[bool] = True
    plan: RestorePlan | None
    """None: the newest sound backup"""
    delta: bool
    keep_present: bool
    """as for a clone (R12)"""


@frozen
class InstallRestored(FeatureAction):
    """Replace the data directory with the restored one that has this ID, as a job (R19)."""

    incarnation: str
