"""The actions that replace this member's data directory with data from the repository."""

from dataclasses import dataclass

from appliance.cluster.backup.values import RestorePlan
from appliance.ha.model.actions import FeatureAction


@dataclass(frozen=True, slots=True)
class RestoreFirst(FeatureAction):
    """Create the first data directory of a new cluster, as a job."""

    plan: RestorePlan


@dataclass(frozen=True, slots=True)
class RestoreStandby(FeatureAction):
    """Create a standby's data directory, as a job."""

    plan: RestorePlan
    delta: bool
    keep_present: bool
    """as for a clone (R12)"""


@dataclass(frozen=True, slots=True)
class InstallRestored(FeatureAction):
    """Replace the data directory with the restored one that has this ID, as a job (R19)."""

    incarnation: str
