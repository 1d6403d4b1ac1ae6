"""The observations of a Citus group's primary, and the status that the groups exchange. None of it is stored."""

from appliance.frozen import frozen

JOB_ENDED = frozenset({"finished", "cancelled", "failed"})


@frozen
class NodeRow:
    """A row of pg_dist_node."""

    database: str
    id: int
    group: int
    role: str
    """primary or secondary; other for a row that an operator keeps in another node cluster"""
    host: str
    port: int
    active: bool = True
    synced: bool = True
    takes_shards: bool = True
    shards: int = 0
    """placements on a primary, without those of reference tables"""

    @property
    def address(self) -> tuple[str, int]:
        return self.host, self.port


@frozen
class RebalanceJob:
    """The last one in a database."""

    database: str
    id: int
    state: str
    """as in pg_dist_background_job"""
    tasks: int
    done: int
    error: str = ""
    """of a task that has failed, and may be retried"""

    @property
    def running(self) -> bool:
        return self.state not in JOB_ENDED


@frozen
class CitusReport:
    rows: tuple[NodeRow, ...] = ()
    """on the coordinator only"""
    jobs: tuple[RebalanceJob, ...] = ()
    oldest_prepared_s: int = 0


@frozen
class HoldSeen:
    """The coordinator's answer to a worker's primary that is about to switch over."""

    operation: str
    held: bool
    detail: str


@frozen
class GroupMember:
    name: str
    host: str
    port: int | None
    """of PostgreSQL; null on a witness"""
    api_url: str
    role: str = "unknown"
    state: str = "unknown"
    """this and `role` as in the group's own status"""


@frozen
class GroupView:
    group: int
    name: str
    link: str = "unknown"
    """between the group and the coordinator: up, down or unknown; none for the coordinator and an unlinked worker"""
    health: str = "unknown"
    """the group's own verdict about its cluster"""
    problem: str = ""
    """its first finding"""
    primary: str | None = None
    """as last heard"""
    secondary: str | None = None
    epoch: int = 0
    members: tuple[GroupMember, ...] = ()
    postgresql: int = 0
    citus: str = ""
    trusts_all: bool = False
    """its primary has loaded the current members and CAs of all groups"""
    registration: str = "unknown"
    """its rows on the coordinator: current, missing, outdated, inactive, syncing or unknown"""
    rows: tuple[NodeRow, ...] = ()
    shards: int | None = None
    oldest_prepared_s: int | None = None
    """the age of the oldest transaction that Citus has prepared on its primary; 0: none"""
    removal: str = ""
    """draining, cancelling or unlinking"""
    application_health: str = "unknown"
    """the group's verdict about its sessions and data"""
    application_code: str = ""
    application_problem: str = ""
    """both from its most severe finding about them"""
