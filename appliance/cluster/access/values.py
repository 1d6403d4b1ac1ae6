"""What the cluster state records about access. Keys are public, and are stored as digests."""

from collections.abc import Mapping
from dataclasses import field

from appliance.cluster.records import ApiToken
from appliance.frozen import frozen

SINCE_FORMAT = 5


@frozen
class MemberKey:
    key: str
    """the SHA-256 of the public key in the member's certificate, hexadecimal"""
    identity: str = ""
    """the public key with which its host announces a new certificate key; empty until the node has started"""
    ca: str = ""
    """the name of the CA whose private key the host has; empty if it has none"""


@frozen
class RevokedKey:
    member: str
    binding: MemberKey
    at: str
    host_left: bool
    """The host was removed or replaced. Otherwise it only got a new key."""
    had_passwords: bool = False


@frozen
class Access:
    """All fields are empty before format 5."""

    keys: Mapping[str, MemberKey] = field(default_factory=dict)
    """by member"""
    last_known_keys: Mapping[str, MemberKey] = field(default_factory=dict)
    """the bindings that a quorum recovery has dropped, until their members are bound again or removed"""
    revoked_keys: tuple[RevokedKey, ...] = ()
    """newest last"""
    revoked_tokens: tuple[ApiToken, ...] = ()
    """newest last; kept so that the audit log can name a revoked token that is still in use"""
    unchecked_epoch: int = 0
    """the epoch of a restore or a rollback whose roles may still have access that was withdrawn; otherwise 0"""
    roles_summary: str = ""
    """what the last such check has changed"""
    passwords_kept: bool = False
    """the cluster was restored with --keep-passwords, so its roles have passwords that no member has stored"""
