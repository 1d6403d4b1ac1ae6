"""Authenticate requests by unix socket user (root or the node's user), token, or client certificate.

`http.open` in node.yml says which reads need none. The middleware authenticates before it reads a body.
"""

import base64
import os
from hmac import compare_digest
from typing import Literal

from starlette.datastructures import Headers
from starlette.types import Scope

from appliance.api.http.peer import PEER_CERTIFICATE, PEER_LOGIN, PEER_UID, ClientCertificate
from appliance.cluster.access.keys import KeyStatus, key_status
from appliance.cluster.api_tokens import former_owner, owner
from appliance.cluster.config import policy_in_force
from appliance.cluster.records import Right
from appliance.cluster.state import ClusterState
from appliance.frozen import frozen
from appliance.status.audit import USER_HEADER, with_person


@frozen
class Admission:
    """The settings of the `http` section that decide which requests are served."""

    open: Literal["all", "monitoring", "health", "none"] = "all"
    rate_limit: int = 0
    allowlist: tuple[str, ...] = ()
    allowlist_include_members: bool = False


@frozen
class Requester:
    name: str
    """a description for the history"""
    right: Right


def sees_secrets(identity: Requester | None) -> bool:
    return identity is not None and identity.right.includes(Right.ADMIN)


def requester(scope: Scope, token: str, state: ClusterState, now_unix_s: float) -> Requester | None:
    """Return the authenticated requester, or None. `token` is this node's own token; an empty one never matches."""
    headers = Headers(scope=scope)
    if "origin" in headers and not headers.get("authorization", "").lower().startswith("bearer "):
        return None  # browsers send certificates and passwords automatically, even for another site's page
    uid = scope.get("state", {}).get(PEER_UID)
    if uid is not None and uid in {0, os.geteuid()}:
        name = with_person(
            f"uid {uid} on the unix socket", scope["state"].get(PEER_LOGIN), headers.get(USER_HEADER, "")
        )
        return Requester(name, Right.ADMIN)
    shown = _credential(headers.get("authorization", ""))
    address = _address(scope)
    certificate = scope.get("state", {}).get(PEER_CERTIFICATE)
    if certificate is not None and _is_administrator(certificate, state, now_unix_s):
        return Requester(f"certificate of {certificate.name} from {address}", Right.ADMIN)
    if token and compare_digest(shown.encode(), token.encode()):
        return Requester(f"token from {address}", Right.ADMIN)
    found = owner(state, shown, now_unix_s)
    return None if found is None else Requester(f"{found.name} from {address}", found.right)


def _is_administrator(certificate: ClientCertificate, state: ClusterState, now_unix_s: float) -> bool:
    if not certificate.name or now_unix_s > certificate.expires_unix_s:
        return False
    status = key_status(state, certificate.name, certificate.key)
    last_known = state.access.last_known_keys.get(certificate.name)
    is_member = certificate.name in state.members and (last_known is None or last_known.key == certificate.key)
    accepts_any = state.initialised and policy_in_force(state).api_certificates == "any"
    return status is KeyStatus.BOUND or (status is KeyStatus.UNBOUND and (accepts_any or is_member))


def has_token(scope: Scope) -> bool:
    return bool(_credential(Headers(scope=scope).get("authorization", "")))


def describe_unauthenticated(scope: Scope, state: ClusterState) -> tuple[str, bool]:
    """Describe a client for which `requester` has returned None, and return whether it is known who that is.

    The description contains nothing of an unknown token.
    """
    token, peer = _credential(Headers(scope=scope).get("authorization", "")), scope.get("state", {})
    if (former := former_owner(state, token)) is not None:
        what = f"{'expired' if former in state.api_tokens else 'revoked'} token {former.name}"
    elif token:
        what = "invalid token"
    elif (certificate := peer.get(PEER_CERTIFICATE)) is not None:
        what = f"unaccepted certificate of {certificate.name}"
    elif peer.get(PEER_UID) is not None:
        what = f"uid {peer[PEER_UID]}"
    else:
        what = "no credential"
    return f"{what} from {_address(scope)}", former is not None or peer.get(PEER_UID) is not None


def _address(scope: Scope) -> str:
    client = scope.get("client")
    return str(client[0]) if client else "the unix socket"


def _credential(header: str) -> str:
    """Return the bearer token, or the HTTP Basic password for tools that support nothing else."""
    scheme, _, value = header.partition(" ")
    match scheme.lower():
        case "bearer":
            return value.strip()
        case "basic":
            return _basic_password(value.strip())
        case _:
            return ""


def _basic_password(value: str) -> str:
    try:
        return base64.b64decode(value, validate=True).decode().partition(":")[2]
    except ValueError:
        return ""
