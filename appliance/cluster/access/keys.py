"""Bind members to their keys, and revoke the keys of hosts that have left (docs/safety/access.md)."""

from enum import Enum, auto

from appliance.cluster.access.commands import BindKey
from appliance.cluster.access.values import Access, MemberKey, RevokedKey
from appliance.cluster.state import ClusterState
from appliance.cluster.values import NodeRole
from appliance.frozen import replace

REVOKED_KEPT = 128
"""For the keys of hosts that have left, and again for other keys, so that new keys never displace the former."""


class KeyStatus(Enum):
    BOUND = auto()
    REVOKED = auto()
    OTHER = auto()
    """the name is bound to another key, or belongs to a removed member"""
    UNBOUND = auto()
    """no key is recorded for the name"""


def key_status(state: ClusterState, member: str, key: str) -> KeyStatus:
    bound = state.access.keys.get(member)
    if bound is not None and bound.key == key:
        return KeyStatus.BOUND
    if revocation(state, key) is not None:
        return KeyStatus.REVOKED
    if bound is not None or member in state.removed:
        return KeyStatus.OTHER
    return KeyStatus.UNBOUND


def revocation(state: ClusterState, key: str) -> RevokedKey | None:
    return next((each for each in state.access.revoked_keys if each.binding.key == key), None)


def keys_of_former_hosts(state: ClusterState) -> tuple[str, ...]:
    return tuple(each.binding.key for each in state.access.revoked_keys if each.host_left)


def bind(state: ClusterState, command: BindKey) -> ClusterState | str:
    name = command.member
    new = command.binding
    old = state.access.keys.get(name)
    if name in state.removed:
        return f"member.removed: {name} was removed from the cluster"
    if command.replaces_host and old is not None and old.key == new.key and not new.identity:
        return state  # a repeated join, which must not discard the identity
    same_identity = old is not None and old.identity == new.identity != ""
    is_revoked = revocation(state, new.key) is not None
    # A host may return to one of its own earlier keys.
    if is_revoked and not same_identity:
        return f"key.revoked: this key of {name} is revoked; issue a certificate with a new key"
    same_host = old is None or old.key == new.key or same_identity
    if not (same_host or command.replaces_host):
        return f"key.other: {name} is bound to another key; run `appliance members add {name}` and join again"
    last = old or state.access.last_known_keys.get(name)
    if last is not None and last.key != new.key:
        state = _revoked(state, name, last, command.at, host_left=not (last.identity == new.identity != ""))
    revoked = tuple(each for each in state.access.revoked_keys if each.binding.key != new.key)
    access = _unbound(state.access, name)
    return replace(state, access=replace(access, keys={**access.keys, name: new}, revoked_keys=revoked))


def revoke(state: ClusterState, member: str, at: str) -> ClusterState:
    """Revoke the key of a member that is about to be removed."""
    old = state.access.keys.get(member) or state.access.last_known_keys.get(member)
    return state if old is None else _revoked(state, member, old, at, host_left=True)


def _revoked(state: ClusterState, member: str, old: MemberKey, at: str, *, host_left: bool) -> ClusterState:
    known = state.members.get(member)
    had_passwords = known is not None and known.role is not NodeRole.WITNESS
    revoked = (*state.access.revoked_keys, RevokedKey(member, old, at, host_left, had_passwords))
    forgotten = [each for each in revoked if each.host_left == host_left][:-REVOKED_KEPT]
    kept = tuple(each for each in revoked if each not in forgotten)
    return replace(state, access=replace(_unbound(state.access, member), revoked_keys=kept))


def _unbound(access: Access, member: str) -> Access:
    keys = {name: each for name, each in access.keys.items() if name != member}
    last_known = {name: each for name, each in access.last_known_keys.items() if name != member}
    return replace(access, keys=keys, last_known_keys=last_known)
