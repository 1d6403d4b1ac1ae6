"""The record as a file and as a message. A damaged record is no record: it would take access away at random."""

import json
import zlib
from typing import Any

from appliance.cluster.json_values import from_json, to_json
from appliance.features.withdrawals.rules import EXISTS, MEMBER, OPTIONS, Record
from appliance.postgres.config.settings import SUPERUSER


def encode(record: Record) -> str:
    document = to_json(record)
    return json.dumps({**document, "checksum": _checksum(document)})


def decode(raw: bytes) -> Record:
    """Raise ValueError if the record is damaged. Release 0.5.0 writes no checksum."""
    try:
        document = json.loads(raw)
    except RecursionError as error:
        raise ValueError("the record is nested too deeply") from error
    record: Record = from_json(Record, document)
    checksum = document.pop("checksum", None)
    if checksum is not None and checksum != _checksum(document):
        raise ValueError("the record does not match its checksum")
    for fact in record.roles.facts | record.rewound:
        is_membership = len(fact) > 1 and (fact[1] == MEMBER or fact[1] in OPTIONS)
        if len(fact) != (3 if is_membership else 2):
            raise ValueError("the record has a malformed entry")
    if (SUPERUSER, EXISTS) not in record.roles.facts:
        raise ValueError("the record lacks the superuser, which every cluster has")
    return record


def _checksum(document: Any) -> int:
    return zlib.crc32(json.dumps(document, sort_keys=True).encode())
