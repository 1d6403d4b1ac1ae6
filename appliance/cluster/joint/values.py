"""A cluster's part in a joint operation. The *leading* cluster is the Citus coordinator or the primary site."""

from enum import StrEnum

from appliance.cluster.upgrade.values import Built
from appliance.frozen import frozen

SINCE_FORMAT = 3
WAITING = "joint.waiting"

# The barriers, in order. No cluster passes one before all have reached it. An operation skips those that it lacks.
READY = 1
"""the work that needs no stop is done"""
DRAINED = 2
"""a Citus group has no clients"""
QUIET = 3
"""it has no prepared transactions, and has saved its metadata for pg_upgrade"""
DECISION = 4
"""the data can be replaced; once this is cleared, they are"""
STARTED = 5
"""the new version runs behind its connection gate"""
SETTLED = 6
"""a Citus group can serve clients"""
DONE = 7


class JointKind(StrEnum):
    RESTORE = "restore"
    UPGRADE = "upgrade"
    ROLLBACK = "rollback"
    FINISH = "finish"


@frozen
class Standing:
    """The part that crosses the link. It only moves forward, so an old copy is a lower bound."""

    id: str
    """of the operation, the same in all clusters"""
    reached: int = 0
    cleared: int = 0
    problem: str = ""
    """why the operation has failed in this cluster"""
    timeline: int = 0
    """that a restore continues on"""
    converted: Built | None = None
    """from the decision of an upgrade on"""

    @property
    def aborted(self) -> bool:
        return bool(self.problem) and self.cleared < DECISION

    @property
    def waiting(self) -> bool:
        return self.cleared < self.reached and not self.aborted


@frozen
class Joint:
    kind: JointKind
    standing: Standing
    leads: bool
    links: tuple[str, ...]
    """to all other clusters if this one leads, and otherwise to the leading one"""
    since_s: float
    """the Unix time of the start or of the last cleared barrier; safety does not depend on it"""
    keeps_back: bool = False
    """the leading cluster keeps a member for a rollback of the upgrade"""
    held: str = ""
    """the encoded command that replaces the data, until the decision"""
    ended: bool = False

    @property
    def holds_clients(self) -> bool:
        """Whether a Citus group rejects new clients."""
        first = READY if self.kind is JointKind.UPGRADE else DECISION
        return not self.ended and first <= self.standing.cleared < SETTLED
