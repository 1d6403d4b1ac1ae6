"""Store a request, and compare it with a later one that has the same ID (docs/decisions/0062)."""

import hashlib
import json
from dataclasses import MISSING, fields, is_dataclass
from typing import Any

from appliance.cluster.codec import encode_command
from appliance.cluster.commands import Command, Requested
from appliance.cluster.json_values import to_json
from appliance.cluster.records import OperationKind, Receipt

OPERATIONS = frozenset(OperationKind)


def digest_of(*given: object) -> str:
    """Digest all fields. Defaults are left out, so that a release with a new option gets the same result."""
    return hashlib.sha256(json.dumps(given, sort_keys=True, default=_without_defaults).encode()).hexdigest()[:32]


def _without_defaults(value: object) -> object:
    if not is_dataclass(value):
        return to_json(value)
    defaults = {f.name: f.default if f.default_factory is MISSING else f.default_factory() for f in fields(value)}
    return {name: getattr(value, name) for name, default in defaults.items() if getattr(value, name) != default}


def with_request(command: Command, name: str, request: Any, digest: str = "") -> Command:
    """Let the command store its request. A field with `repr=False` is secret, and is left out."""
    public = (each.name for each in fields(request) if each.repr and request.kind in OPERATIONS)
    arguments = {key: to_json(getattr(request, key)) for key in public}
    receipt = Receipt(name, request.kind, digest or digest_of(request))
    return Requested(receipt, arguments, encode_command(command).decode())
