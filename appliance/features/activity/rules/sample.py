"""One reading of a server's sessions. The rows are tuples, because a busy server has a thousand of them each second."""

import re
from typing import NamedTuple

from appliance.features.activity.rules.error_kinds import Kind
from appliance.frozen import frozen

CLIENT = "client backend"
AUTOVACUUM = "autovacuum worker"
PREPARED = "prepared transaction"
STARTING = "login"
"""A session that waits for a lock before pg_stat_activity lists it."""
FIRST_USER_OID = 16384
_IO_LOCKS = frozenset({"WALWrite", "BufferIO"})


class Session(NamedTuple):
    pid: int
    """for a prepared transaction, its negated transaction ID"""
    kind: str
    database: str
    role: str
    application: str
    address: str
    state: str
    wait_type: str
    wait_event: str
    query_id: str
    began: int
    """the Unix time at which its transaction began; 0 outside a transaction"""
    xid_age: int
    """how many transaction IDs it holds back from vacuum; -1 without a snapshot or an ID"""
    leader: int
    """of a parallel worker; otherwise 0"""
    is_own: bool
    """a local session of the appliance"""
    is_maintenance: bool
    """VACUUM, ANALYZE, an index build or a table rewrite"""

    @property
    def is_load(self) -> bool:
        return (
            self.state not in {"", "idle", "disabled"} and self.kind not in {"walsender", PREPARED} and not self.is_own
        )

    @property
    def wait_class(self) -> str:
        """Return one of ha.model.load.WAITS."""
        if self.state in {"idle in transaction", "idle in transaction (aborted)"}:
            return "Idle in transaction"
        if self.wait_event == "SyncRep":
            return "Replication"
        if self.wait_type == "IO" or self.wait_event in _IO_LOCKS:
            return "I/O"
        return {"": "CPU", "Lock": "Lock"}.get(self.wait_type, "Other")

    @property
    def wait(self) -> str:
        if self.state.startswith("idle") or self.kind == PREPARED:
            return self.state
        return f"{self.wait_type}:{self.wait_event}" if self.wait_type else "CPU"


class Lock(NamedTuple):
    """A lock on an object that some session waits for."""

    pid: int
    target: str
    kind: str
    mode: str
    granted: bool
    waited_s: float
    relation: int
    """the OID of the locked relation, or of the table of a locked row; 0 if unknown"""


@frozen
class Holder:
    """The connections of one role to one database."""

    database: str
    role: str
    connections: int
    active: int
    idle_in_transaction: int
    application: str
    """the most frequent one, as is the address"""
    address: str


class Counters(NamedTuple):
    database: str
    commits: int
    rollbacks: int
    deadlocks: int
    logins: int = 0
    rows_written: int = 0
    blocks: int = 0
    """accessed, in the cache or on disk"""


class Client(NamedTuple):
    """An application's session, idle or not."""

    pid: int
    database: str
    role: str
    is_working: bool = True
    """it has run a statement in the last period, and is old enough for that one to have failed"""
    has_committed: bool = False
    """its last statement was a COMMIT, or concerned a savepoint"""
    is_aborted: bool = False
    """its transaction has failed, and is not rolled back yet"""


class Failure(NamedTuple):
    """Equal errors of one session in PostgreSQL's log. What the log does not have is empty or 0."""

    database: str
    role: str
    pid: int
    kind: Kind
    message_hash: int
    seen_s: float
    times: float = 1.0


class Logging(NamedTuple):
    """The server's settings that decide what can be known about its requests."""

    prefix: str = ""
    destination: str = "stderr"
    has_collector: bool = False
    verbosity: str = "default"
    min_messages: str = "warning"
    min_error_statement: str = "error"
    language: str = "C"
    tracks_counts: bool = True
    tracks_activities: bool = True
    overrides: str = ""
    """those of these settings that a database or a role changes for the worse"""

    @property
    def is_english(self) -> bool:
        return re.match(r"(C|POSIX|en)([._]|$)|$", self.language) is not None

    @property
    def escapes(self) -> set[str]:
        return set(re.findall(r"%-?\d*(.)", self.prefix))


class Subscription(NamedTuple):
    name: str
    database: str
    enabled: bool
    receives: bool
    errors: int
    disables_on_error: bool


@frozen
class Totals:
    """The figures that are read once for each summary."""

    connections: int
    max_connections: int
    holders: tuple[Holder, ...]
    counters: tuple[Counters, ...]
    subscriptions: tuple[Subscription, ...]
    clients: tuple[Client, ...] = ()
    closed_databases: tuple[str, ...] = ()
    """the templates, of which `postgres` is one, and those that allow no connections"""
    logging: Logging = Logging()
    citus_sessions: tuple[str, ...] = ()
    """the database of each session that maintains a Citus cluster"""


@frozen
class Sample:
    unix_s: float
    sessions: tuple[Session, ...] = ()
    """those that are not idle or have one of `locks`, and the prepared transactions"""
    locks: tuple[Lock, ...] = ()
    in_recovery: bool = False
    sends_feedback: bool = False
    """hot_standby_feedback is on"""
    totals: Totals | None = None

    def age_s(self, session: Session) -> int:
        return max(0, int(self.unix_s) - session.began) if session.began else 0
