"""A member's progress in a major upgrade, as it observes and reports it (R22)."""

from collections.abc import Mapping
from dataclasses import field
from enum import StrEnum

from appliance.cluster.upgrade.values import Built, Stopped
from appliance.frozen import frozen


class UpgradeStep(StrEnum):
    PREPARE = "prepare"
    CONVERT = "convert"
    """run pg_upgrade and pack the bundle"""
    CARRY = "carry"
    """build a standby's new directory from the bundle"""
    INSTALL = "install"
    SET_ASIDE = "set_aside"
    """keep a directory that cannot be upgraded as the replaced one, so that the member is cloned"""
    CITUS = "citus"
    """restore its metadata, which pg_upgrade leaves out"""
    ANALYZE = "analyze"
    """gather minimal statistics"""
    REMOVE_OLD = "remove_old"
    TEND = "tend"
    """gather full statistics and update extensions"""
    DISCARD = "discard"
    """remove the files of an upgrade that has ended, and undo a conversion that was not installed"""


@frozen
class UpgradeRecord:
    """It is stored beside the data directory, before a step begins and after it has succeeded."""

    number: int
    recovery: int = 0
    source: str = ""
    """the ID of the member's data directory when the upgrade began"""
    begun: frozenset[UpgradeStep] = frozenset()
    done: frozenset[UpgradeStep] = frozenset()
    built: Built | None = None

    @property
    def linked(self) -> bool:
        """Whether a directory of the new version may share files with the old one."""
        return not self.begun.isdisjoint((UpgradeStep.CONVERT, UpgradeStep.CARRY))

    @property
    def replaced(self) -> bool:
        """Whether the old directory has left its place."""
        return not self.done.isdisjoint((UpgradeStep.INSTALL, UpgradeStep.SET_ASIDE))


@frozen
class UpgradeSeen:
    record: UpgradeRecord
    major: int = 0
    """of the data directory; 0 if there is none"""
    step: UpgradeStep | None = None
    """the last one that this node process started"""
    running: bool = False
    progress: str = ""
    error: str = ""
    """of the last attempt at `step`"""
    failed: Mapping[str, str] = field(default_factory=dict, hash=False)
    """the error of each step that has failed repeatedly in this node process"""
    stopped: Stopped | None = None
    """only in reports: the data directory, if PostgreSQL is shut down cleanly"""
    subscribes: bool = False
    """this is the kept member, and may run its private server"""
    drained: bool = False
    """the poolers are paused for a lossless rollback"""
    kept_lag_bytes: int | None = None
    """only in the primary's reports: how far a current kept member is behind; None while it is not connected"""
    kept_bytes_per_s: int = 0
    """the rate at which that member applies WAL; 0: unknown"""

    @property
    def converts(self) -> bool:
        """Whether pg_upgrade may have changed the old directory that is still in place."""
        return UpgradeStep.CONVERT in self.record.begun and UpgradeStep.INSTALL not in self.record.done

    def runs(self, step: UpgradeStep) -> bool:
        return self.running and self.step is step

    def failure(self, step: UpgradeStep) -> str:
        """Return why the step has failed for good, or an empty string. pg_upgrade cannot be run a second time."""
        if step in self.record.done or self.runs(step):
            return ""
        if step is UpgradeStep.CONVERT and step in self.record.begun:
            return self.error or "the node process was restarted"
        return self.failed.get(step, "")
