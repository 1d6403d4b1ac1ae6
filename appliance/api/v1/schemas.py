"""Request bodies of `/api/v1`, and the response models that are not in `appliance.status`."""

import re
from collections.abc import Mapping
from datetime import datetime
from typing import Annotated, Literal, Self

from pydantic import (
    AfterValidator,
    AwareDatetime,
    BaseModel,
    BeforeValidator,
    ConfigDict,
    Field,
    StrictBool,
    model_validator,
)
from pydantic_core import PydanticCustomError

from appliance.api.http.body import NAME_LIMIT
from appliance.cluster.backup.values import Target
from appliance.cluster.lsn import parse_lsn
from appliance.cluster.records import AcceptedLoss, Event, Operation, Right
from appliance.cluster.values import NodeRole
from appliance.frozen import frozen, replace
from appliance.ha.election.candidates import Prospect
from appliance.ha.model.checks import Check
from appliance.input.times import TIME_RANGE, is_possible
from appliance.status.cluster import MemberView
from appliance.status.history import ChangeView
from appliance.status.snapshot import HostCheck

KEYS_LIMIT = 32
Name = Annotated[str, Field(max_length=NAME_LIMIT)]
_From = Annotated[Name, Field(alias="from", description="Refuse the request unless this member is the primary.")]
Text = Annotated[str, Field(max_length=1000)]


def _with_minutes(time: object) -> object:
    """Accept a zone without minutes, as PostgreSQL prints it."""
    return f"{time}:00" if isinstance(time, str) and re.search(r":\d\d(\.\d+)?[+-]\d\d$", time) else time


def _in_range(time: datetime) -> datetime:
    if not is_possible(time):
        raise PydanticCustomError("time_out_of_range", TIME_RANGE)
    return time


Moment = Annotated[AwareDatetime, BeforeValidator(_with_minutes), AfterValidator(_in_range)]
_At = Annotated[Moment | None, Field(description="The start time, with a time zone. Null means immediately.")]


class Body(BaseModel):
    # Reject unknown keys: a misspelt `to` must not cause a switchover to an arbitrary member.
    model_config = ConfigDict(frozen=True, extra="forbid")

    @model_validator(mode="before")
    @classmethod
    def _limit_keys(cls, data: object) -> object:
        """Limit the number of keys. Each rejected key costs time, so a body full of them would stall the process."""
        if isinstance(data, dict) and len(data) > KEYS_LIMIT:
            counts = {"count": len(data), "limit": KEYS_LIMIT}
            raise PydanticCustomError("too_many_keys", "too many keys: {count} (limit {limit})", counts)
        return data


class ReasonBody(Body):
    reason: Text = ""


class TargetBody(Body):
    """The point to restore. Give exactly one of `time`, `lsn`, `name` and `latest`."""

    time: Annotated[Moment | None, Field(description="With a time zone.")] = None
    lsn: Annotated[str | None, Field(pattern=r"^[0-9A-Fa-f]{1,8}/[0-9A-Fa-f]{1,8}$")] = None
    name: Annotated[str | None, Field(pattern=r"^[^\x00-\x1f]{1,63}$", description="A restore point.")] = None
    latest: Annotated[StrictBool, Field(description="The last archived commit.")] = False
    timeline: Annotated[int | None, Field(strict=True, ge=1, lt=1 << 32, description="Null means the current one.")] = (
        None
    )
    backup: Annotated[Name, Field(description="The label of the backup to start from. Empty selects one.")] = ""

    @model_validator(mode="after")
    def _one_target(self) -> Self:
        if sum((self.time is not None, self.lsn is not None, self.name is not None, self.latest)) != 1:
            raise PydanticCustomError("one_target", "give exactly one of time, lsn, name and latest")
        return self

    def value(self) -> Target:
        target = Target(timeline=self.timeline or 0, backup=self.backup)
        if self.time is not None:
            return replace(target, kind="time", unix_s=self.time.timestamp())
        if self.lsn is not None:
            return replace(target, kind="lsn", lsn=parse_lsn(self.lsn))
        return target if self.name is None else replace(target, kind="name", name=self.name)


AllowDamage = Annotated[StrictBool, Field(description="Accept a damaged backup, or an unusable database.")]


class FromBackupBody(Body):
    stanza: Annotated[str, Field(pattern=r"^[A-Za-z0-9][A-Za-z0-9._-]{0,127}$", description="It is only read.")]
    target: TargetBody
    allow_damage: AllowDamage = False
    with_config: Annotated[StrictBool, Field(description="Also restore the cluster configuration.")] = True
    keep_passwords: Annotated[
        StrictBool, Field(description="Leave the applications' passwords as they are in the backup.")
    ] = False
    repo_target_time: Annotated[
        Moment | None,
        Field(description="Read a versioned bucket as it was at this time."),
    ] = None


class BootstrapBody(ReasonBody):
    from_backup: Annotated[FromBackupBody | None, Field(description="Restore a backup instead of running initdb.")] = (
        None
    )
    standby_of: Annotated[Name, Field(description="Copy this linked site instead of running initdb.")] = ""


_MaxStop = Annotated[
    float, Field(strict=True, ge=0, le=86400, description="Refuse a longer or unknown write stop. 0 means no limit.")
]


class SwitchoverBody(ReasonBody):
    to: Annotated[Name, Field(description="The new primary. Empty selects the best candidate.")] = ""
    source: _From = ""
    at: _At = None
    allow_slot_loss: Annotated[bool, Field(description="Accept a new primary that lacks logical slots.")] = False
    allow_unfit: Annotated[bool, Field(description="Accept that the member in `to` has a fault.")] = False
    no_hold: Annotated[bool, Field(description="In a Citus worker: the coordinator holds no statements.")] = False
    zone: Annotated[Name, Field(description="Instead of `to`: promote the best candidate in this zone.")] = ""
    max_stop_s: _MaxStop = 0.0


class RestartBody(ReasonBody):
    members: Annotated[
        tuple[Name, ...], Field(max_length=100, description="Empty means all members that run PostgreSQL.")
    ] = ()
    role: Annotated[
        Literal["", "primary", "standby", "standby_leader"], Field(description="Restart only members with this role.")
    ] = ""
    pending: Annotated[bool, Field(description="Restart only members with a pending restart.")] = False
    below_version: Annotated[
        int, Field(ge=0, description="Restart only members older than this PostgreSQL version, such as 160004.")
    ] = 0
    rolling: Annotated[bool, Field(description="Switch over instead of restarting the primary in place.")] = False
    timeout_s: Annotated[
        float, Field(ge=0, le=86400, description="The timeout per member. 0 waits while the member progresses.")
    ] = 0.0
    max_stop_s: _MaxStop = 0.0
    at: _At = None


class ReinitBody(ReasonBody):
    member: Annotated[Name, Field(min_length=1, description="The standby to reinitialize.")]
    source: Annotated[
        Name,
        Field(
            alias="from",
            description="The source of the base backup: a member, or `backup` for the repository. Empty selects by"
            " tags, or else the primary.",
        ),
    ] = ""
    delta: Annotated[StrictBool, Field(description="With `backup`: reuse the old files instead of keeping them.")] = (
        False
    )
    in_place: Annotated[StrictBool, Field(description="Give up the old directory first, whatever it holds.")] = False


class FailoverBody(ReasonBody):
    to: Annotated[Name, Field(min_length=1, description="The new primary.")]
    source: _From = ""
    allow_data_loss: Annotated[
        bool,
        Field(
            description=(
                "Promote this member even if it lacks acknowledged commits or lags too far, within the limits of"
                " `accepts`."
            )
        ),
    ] = False
    cluster: Annotated[Name, Field(description="The cluster name. Required with `allow_data_loss`.")] = ""
    skip_archive: Annotated[
        StrictBool, Field(description="With `allow_data_loss`: give up the archived WAL instead of replaying it first.")
    ] = False
    accepts: Annotated[
        AcceptedLoss | None,
        Field(
            description=(
                "The value of `prospect.accepts` from a dry run. The default is the loss known when the request"
                " arrives."
            )
        ),
    ] = None


class InviteBody(Body):
    name: Annotated[
        str,
        Field(
            pattern=r"^[A-Za-z0-9][A-Za-z0-9._-]{0,62}$",
            description="The name of the new node, or of the member to replace.",
        ),
    ]
    role: NodeRole = NodeRole.DATA
    valid_for: Annotated[Text, Field(description="How long the join token is valid, such as `1h`.")] = "1h"


@frozen
class Invited:
    """A join token for one node. It is shown once and can be used once."""

    member: str
    role: NodeRole
    token: str
    expires_at: str


class RestBody(ReasonBody):
    """The duration and reason of a pause or of maintenance."""

    for_: Annotated[
        str,
        Field(
            alias="for",
            max_length=40,
            description="End automatically after this time, such as `30min`. Empty means never.",
        ),
    ] = ""


class TagsBody(ReasonBody):
    tags: Annotated[
        dict[Name, str | int | float | bool | None],
        Field(description="The tags to set. Null restores the value from the member's node.yml."),
    ]


class TokenBody(Body):
    name: Annotated[
        str,
        Field(
            pattern=r"^[A-Za-z0-9][A-Za-z0-9._-]{0,62}$",
            description="The token's name, which is recorded in the history.",
        ),
    ]
    right: Annotated[Right, Field(description="The token's scope: read, operate or admin.")] = Right.READ
    valid_for: Annotated[
        str, Field(max_length=40, description="The lifetime, such as `90d`. Empty means until revoked.")
    ] = ""


@frozen
class TokenView:
    id: str
    name: str
    right: Right
    at: str
    requester: str
    expires_at: str | None
    """null if the token is valid until revoked"""
    token: str | None = None
    """the secret, shown only at creation"""


@frozen
class Tokens:
    tokens: tuple[TokenView, ...]


class TransferBody(Body):
    to: Annotated[Name, Field(description="The new Raft leader. Empty selects the most up-to-date voter.")] = ""


class RemovalBody(ReasonBody):
    member: Annotated[Name, Field(min_length=1, description="The member to remove.")]
    force: Annotated[bool, Field(description="Remove the member even if its PostgreSQL is running.")] = False


@frozen
class ConfigView:
    """The cluster configuration. Settings that are not listed have their defaults."""

    version: int
    document: Mapping[str, object]
    at: str = ""
    """when this version took effect"""
    requester: str = ""
    reason: str = ""


@frozen
class ConfigHistory:
    """Versions of the cluster configuration, with the current one last."""

    versions: tuple[ConfigView, ...]


@frozen
class Transferred:
    message: str


@frozen
class Removed:
    member: str
    message: str


@frozen
class DryRun:
    """The result of a successful dry run. Nothing was changed."""

    message: str
    checks: tuple[Check, ...]
    prospect: Prospect | None = None
    """the data that a failover with `allow_data_loss` would lose"""


@frozen
class Bootstrapping:
    id: str
    initialised: bool
    """the cluster is initialized and its primary accepts writes"""
    message: str


@frozen
class Members:
    members: tuple[MemberView, ...]


@frozen
class Operations:
    operations: tuple[Operation, ...]
    """oldest first, as started"""


@frozen
class HostView:
    """One node's host checks, as shown by `appliance doctor`."""

    node: str
    version: str
    checks: tuple[HostCheck, ...]


@frozen
class Events:
    events: tuple[Event, ...]
    """oldest first"""


@frozen
class History:
    history: tuple[ChangeView, ...]
    """oldest first"""
