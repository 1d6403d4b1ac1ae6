"""Scoped tokens for the HTTP API. The cluster state stores only a digest of each secret."""

from hashlib import sha256
from hmac import compare_digest

from appliance.cluster.commands import AddApiToken, DropApiToken
from appliance.cluster.records import ApiToken
from appliance.cluster.state import ClusterState
from appliance.frozen import replace

TOKENS_LIMIT = 100
_PREFIX = "pga"
"""Lets secret scanners recognize a token in a repository."""


def add(state: ClusterState, command: AddApiToken) -> ClusterState | str:
    token, kept = command.token, tuple(t for t in state.api_tokens if not _expired(t, command.now_unix_s))
    if not (token.id and token.name and token.digest):
        return "token.incomplete: an API token needs an ID, a name and a digest"
    if any(token.id == other.id or token.name == other.name for other in kept):
        return f"token.exists: an API token named {token.name!r} already exists; revoke it or choose another name"
    if len(kept) >= TOKENS_LIMIT:
        return f"token.too_many: the limit of {TOKENS_LIMIT} API tokens is reached; revoke unused tokens"
    return replace(state, api_tokens=(*kept, token))


def drop(state: ClusterState, command: DropApiToken) -> ClusterState | str:
    kept = tuple(token for token in state.api_tokens if token.id != command.id)
    if len(kept) == len(state.api_tokens):
        return f"token.unknown: API token {command.id} does not exist"
    return replace(state, api_tokens=kept)


def told(token: ApiToken, secret: str) -> str:
    """Return the token string that is shown once to its owner."""
    return f"{_PREFIX}_{token.id}_{secret}"


def digest(secret: str) -> str:
    """Hash a secret. It has at least 192 random bits, so a slower hash would not make it harder to guess."""
    return sha256(secret.encode()).hexdigest()


def owner(state: ClusterState, shown: str, now_unix_s: float) -> ApiToken | None:
    """Return the record for a presented token string, or None if it is invalid or expired."""
    found = _record(state.api_tokens, shown)
    return None if found is None or _expired(found, now_unix_s) else found


def former_owner(state: ClusterState, presented: str) -> ApiToken | None:
    """Return the record for a token string even if it has expired or was recently revoked."""
    return _record((*state.api_tokens, *state.access.revoked_tokens), presented)


def _record(tokens: tuple[ApiToken, ...], presented: str) -> ApiToken | None:
    prefix, _, rest = presented.partition("_")
    name, _, secret = rest.partition("_")
    found = next((token for token in tokens if token.id == name), None)
    if prefix != _PREFIX or found is None:
        return None
    return found if compare_digest(found.digest, digest(secret)) else None


def _expired(token: ApiToken, now_unix_s: float) -> bool:
    return token.expires_unix_s is not None and not token.expires_unix_s > now_unix_s
