"""Operator requests: frozen values that travel to the Raft leader, which validates them."""

from collections.abc import Mapping
from dataclasses import field
from typing import Literal, Protocol, TypeVar

from appliance.cluster.backup.values import RestorePlan, Target
from appliance.cluster.config_input import changed
from appliance.cluster.declared.values import Drop
from appliance.cluster.json_values import from_json
from appliance.cluster.records import AcceptedLoss, ApiToken, Operation, RestartWish
from appliance.cluster.values import Scalar
from appliance.frozen import frozen
from appliance.ha.model.backup.archive_search import SEARCH_LIMIT_S

TUNE_WAIT_S = 10.0
REPOSITORY_WAIT_S = 180.0
"""Listing a large repository in an object store takes many requests."""


class Request(Protocol):
    """A frozen dataclass with an OperationSpec."""

    @property
    def kind(self) -> str:
        """Identifies the type on the wire, and names the operation if the request becomes one."""


R = TypeVar("R", bound=Request)


def request_of(operation: Operation, request_type: type[R]) -> R | None:
    """Return the stored request. An operation has none before format 4, or if a rule has started it without one."""
    return None if operation.request is None else from_json(request_type, operation.request)


@frozen
class Bootstrap:
    node: str = ""
    """empty: the node that receives the request"""
    cluster: str = ""
    document: Mapping[str, object] = field(default_factory=dict, hash=False)
    """the initial cluster configuration, from that node's node.yml"""
    objection: str = ""
    """why that node cannot use the configuration; empty if it can"""
    stanza: str = ""
    """restore `target` from this stanza instead of running initdb"""
    target: Target = field(default_factory=Target)
    plan: RestorePlan | None = None
    """set by the Raft leader"""
    standby_of: str = ""
    """copy this linked site instead of running initdb"""
    allow_damage: bool = False
    with_config: bool = False
    """apply `document` as a patch to the cluster configuration that is stored with the backup"""
    tune: bool = False
    """add settings that are derived from the hosts to `document`"""
    keep_passwords: bool = False
    """leave the applications' passwords as they are in the backup"""
    repository_time_s: int = 0
    """read a versioned repository as it was at this Unix time; 0: as it is now"""
    kind: Literal["bootstrap"] = "bootstrap"

    @property
    def tests_s(self) -> float:
        """The API waits for this before it knows `tune`, which comes from node.yml."""
        return TUNE_WAIT_S

    @property
    def reads_repository(self) -> bool:
        return bool(self.stanza) or "backup" in self.document


@frozen
class Switchover:
    to: str = ""
    """empty: the best candidate"""
    source: str = ""
    """refuse unless this member is the primary (Patroni's `leader`); empty: any primary"""
    due_unix_s: float | None = None
    """when to start; None: immediately"""
    allow_slot_loss: bool = False
    zone: str = ""
    """instead of `to`: the best candidate in this zone"""
    no_hold: bool = False
    allow_unfit: bool = False
    max_stop_s: float = 0.0
    """refuse if writes are expected to stop for longer; 0: no limit"""
    kind: Literal["switchover"] = "switchover"


@frozen
class Failover:
    to: str
    source: str = ""
    """as in a switchover"""
    allow_data_loss: bool = False
    cluster: str = ""
    """the cluster's name, as typed by the operator who accepts the loss"""
    accepts: AcceptedLoss | None = None
    """the loss that was shown to the operator; None: the loss known when the request arrives"""
    skip_archive: bool = False
    """with `allow_data_loss`: promote without replaying the archive first"""
    kind: Literal["failover"] = "failover"

    @property
    def tests_s(self) -> float:
        return SEARCH_LIMIT_S if self.allow_data_loss else 0.0


@frozen
class Restart:
    whose: RestartWish
    due_unix_s: float | None = None
    max_stop_s: float = 0.0
    """as in a switchover"""
    kind: Literal["restart"] = "restart"


@frozen
class Reinit:
    member: str
    source: str = ""
    """the member to copy from; empty: a standby with the tag clonefrom, else the primary"""
    from_backup: bool = False
    delta: bool = False
    """with `from_backup`: reuse the files of the present directory, which is then not kept"""
    plan: RestorePlan | None = None
    """set by the Raft leader"""
    in_place: bool = False
    """give up the present directory before its replacement exists, whatever it holds (R12a)"""
    kind: Literal["reinit"] = "reinit"

    @property
    def reads_repository(self) -> bool:
        return self.from_backup


@frozen
class Cancel:
    operation: str
    kind: Literal["cancel"] = "cancel"


@frozen
class Pause:
    until_unix_s: float | None = None
    """None: until an operator resumes the cluster"""
    kind: Literal["pause"] = "pause"


@frozen
class Resume:
    kind: Literal["resume"] = "resume"


@frozen
class Maintain:
    member: str
    on: bool
    until_unix_s: float | None = None
    kind: Literal["maintenance"] = "maintenance"


@frozen
class Tag:
    member: str
    tags: Mapping[str, Scalar | None] = field(hash=False)
    """null: use the value from the member's node.yml"""
    kind: Literal["tag"] = "tag"


@frozen
class GiveToken:
    """Register an API token. The request carries only its digest; the secret stays where it was generated."""

    token: ApiToken
    kind: Literal["give_token"] = "give_token"


@frozen
class RevokeToken:
    token: str
    kind: Literal["revoke_token"] = "revoke_token"


@frozen
class Remove:
    member: str
    force: bool = False
    """remove the member even if it is running"""
    kind: Literal["remove"] = "remove"


@frozen
class TransferRaft:
    to: str = ""
    """empty: the voter that has most of the log"""
    kind: Literal["raft_transfer"] = "raft_transfer"


@frozen
class Configure:
    patch: Mapping[str, object] = field(hash=False)
    """a merge patch for the cluster configuration (RFC 7386), or the whole configuration"""
    version: int | None = None
    """refuse unless this version is current; None: any version"""
    whole: bool = False
    drops: tuple[Drop, ...] = ()
    """filled in by the Raft leader"""
    kind: Literal["config"] = "config"

    def document(self, present: Mapping[str, object]) -> Mapping[str, object]:
        """Return the cluster configuration that results from this request."""
        return changed(present, self.patch, whole=self.whole).document


def extra_wait_s(request: Request) -> float:
    """Return the additional time that the Raft leader may need for tests on the members."""
    if isinstance(request, Configure):
        tested = {"postgresql", "backup", "standby_cluster", "citus", "roles", "databases"}
        return 15.0 if request.whole or not tested.isdisjoint(request.patch) else 0.0
    return REPOSITORY_WAIT_S if getattr(request, "reads_repository", False) else getattr(request, "tests_s", 0.0)
