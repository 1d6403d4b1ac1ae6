"""The log commands that bind keys and end the check of roles."""

from typing import ClassVar

from appliance.cluster.access.values import SINCE_FORMAT, MemberKey
from appliance.frozen import frozen


@frozen
class BindKey:
    since_format: ClassVar[int] = SINCE_FORMAT
    member: str
    binding: MemberKey
    at: str
    replaces_host: bool = False
    """The proposer has checked a join token. Otherwise the key or the identity must be the bound one."""


@frozen
class RolesChecked:
    """The primary has withdrawn again what the restore or rollback of `epoch` had brought back."""

    since_format: ClassVar[int] = SINCE_FORMAT
    epoch: int
    summary: str
    """the changes in words; empty if there were none"""
    at: str


AccessCommand = BindKey | RolesChecked
