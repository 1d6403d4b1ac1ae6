"""The closed list of messages on a link. They are JSON; unknown fields are ignored, as sites are upgraded apart."""

import json
from collections.abc import Mapping
from dataclasses import field
from typing import Any

from appliance.cluster.json_values import from_json, to_json
from appliance.cluster.links.values import Card
from appliance.frozen import frozen
from appliance.ha.leader.operator_request import OperatorAnswer, OperatorRequest
from appliance.ha.model.linked.citus import HoldSeen
from appliance.ha.model.linked.link_messages import Answer, Watch

VERSION = 1
"""Raised only for a change that an older peer would misread. A release also speaks the version before its own."""


class LinkError(Exception):
    """The peer cannot be reached, has refused, or has sent something unreadable. The message gives the reason."""


@frozen
class Accept:
    """Present a token's secret. This is the only message that needs no certificate."""

    secret: str = field(repr=False)
    card: Card
    dry_run: bool = False


@frozen
class AskPasswords:
    pass


@frozen
class Passwords:
    credentials: Mapping[str, object] = field(repr=False)


@frozen
class AskSwitchover:
    """Forward an operator's request from the standby site."""

    id: str
    to: str
    requester: str
    reason: str
    dry_run: bool
    allow_unfit: bool = False
    allow_slot_loss: bool = False


@frozen
class AskHold:
    """Ask the Citus coordinator's primary to hold statements during the switchover that the card names."""

    card: Card
    reads: bool
    cooldown_s: float
    timeout_s: float


@frozen
class AskJoint:
    """Ask for the checks of the receiver's part in a joint operation. Needs the capability `joint`."""

    request: OperatorRequest


@frozen
class AskBundlePiece:
    """Ask a member of the primary site for its upgrade's catalogs. Needs the capability `joint`."""

    offset: int


@frozen
class BundlePiece:
    base64: str = field(repr=False)


@frozen
class Declined:
    reason: str
    final: bool = False
    """another member would decline too"""


_KINDS: Mapping[str, type] = {
    kind.__name__: kind
    for kind in (
        Accept,
        Watch,
        Answer,
        AskPasswords,
        Passwords,
        AskSwitchover,
        OperatorAnswer,
        AskHold,
        HoldSeen,
        AskJoint,
        AskBundlePiece,
        BundlePiece,
        Declined,
    )
}


def encode(message: object) -> bytes:
    return json.dumps({"version": VERSION, "type": type(message).__name__, "body": to_json(message)}).encode()


def decode(raw: bytes) -> Any:
    """Raises LinkError."""
    try:
        document = json.loads(raw)
        json.dumps(document, ensure_ascii=False, allow_nan=False).encode()  # the API must be able to show it
        if document["version"] != VERSION:
            raise LinkError(f"the peer uses link version {document['version']!r:.20}, not {VERSION}: upgrade the older")
        return from_json(_KINDS[document["type"]], document["body"])
    except (ValueError, KeyError, TypeError, OverflowError, RecursionError) as error:
        raise LinkError(f"the peer has sent an unreadable message: {error!s:.200}") from error
