"""The router token: one line with the members' addresses, the CAs and a secret."""

import base64
import json
import zlib
from collections.abc import Mapping
from dataclasses import field

from appliance.cluster.json_values import from_json, to_json
from appliance.features.router.messages import Site
from appliance.frozen import frozen

_PREFIX = "pgar1_"
_LIMIT_BYTES = 256 << 10


@frozen
class Token:
    id: str
    secret: str = field(repr=False)
    cluster: str
    sites: Mapping[str, Site]

    def encode(self) -> str:
        packed = zlib.compress(json.dumps(to_json(self)).encode())
        return _PREFIX + base64.urlsafe_b64encode(packed).decode().rstrip("=")


def decode(line: str) -> Token:
    """Parse a token. Raises ValueError with a message that does not repeat it."""
    text, reader = "".join(line.split()).removeprefix("\ufeff").removeprefix(_PREFIX), zlib.decompressobj()
    try:
        packed = base64.b64decode(text + "=" * (-len(text) % 4), altchars=b"-_", validate=True)
        token: Token | None = from_json(Token, json.loads(reader.decompress(packed, _LIMIT_BYTES)))
    except (ValueError, TypeError, RecursionError, zlib.error):
        token = None
    if token is None or not reader.eof or token.cluster not in token.sites:
        raise ValueError("this is not a router token, or it is damaged; copy its whole line")
    return token


def why_outdated(token: Token, sites: Mapping[str, Site]) -> str:
    """Return why a router with only this token could miss the primary; empty if it would find it."""
    for name, site in sorted(sites.items()):
        if (known := token.sites.get(name)) is None:
            return f"the token is older than the link to {name}"
        if _raft_addresses(site).isdisjoint(_raft_addresses(known)):
            return f"the token names no current member of {name}"
        if _certificates(site).isdisjoint(_certificates(known)):
            return f"the token lacks the current CA of {name}"
    return ""


def _raft_addresses(site: Site) -> set[str]:
    return {place.raft for place in site.members.values()}


def _certificates(site: Site) -> set[str]:
    return set(map(str.strip, site.member_ca.split("-----END CERTIFICATE-----"))) - {""}
