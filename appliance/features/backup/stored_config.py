"""The cluster configuration as an annotation of a backup. No I/O."""

import base64
import json
import zlib
from collections.abc import Mapping

from appliance.cluster.config import merged
from appliance.cluster.redaction import HIDDEN, hidden_setting

CONFIG_NOTE = "appliance-config"
_OF_LINKS = frozenset({"standby_cluster", "site_failover"})
"""A new cluster follows no source and has no link."""
_LIMIT_BYTES = 1 << 20


def encode(document: Mapping[str, object], *, with_secrets: bool) -> str:
    stored = document if with_secrets else hidden_setting("", document)
    return base64.b64encode(zlib.compress(json.dumps(stored, separators=(",", ":")).encode())).decode()


def restored(note: str, patch: Mapping[str, object]) -> tuple[dict[str, object], list[str]]:
    """Return the patched configuration, and the keys that lack their secret values. Raises ValueError."""
    if not note:
        raise ValueError("has no cluster configuration; set pg_hba in bootstrap.config, and pass --without-config")
    try:
        stored = json.loads(zlib.decompressobj().decompress(base64.b64decode(note), _LIMIT_BYTES))
        document = {key: value for key, value in stored.items() if key not in _OF_LINKS}
    except (ValueError, zlib.error, AttributeError):
        raise ValueError("has an unreadable cluster configuration; name a --backup, or pass --without-config") from None
    omitted: list[str] = []
    document = _without_hidden(merged(document, patch), "", omitted)
    if rules := [key for key in omitted if "pg_hba" in key]:  # the default rules might admit more clients
        raise ValueError(f"is not encrypted, so it lacks the options of {rules[0]}; set that in bootstrap.config")
    return document, omitted


def _without_hidden(section: Mapping[str, object], above: str, omitted: list[str]) -> dict[str, object]:
    kept: dict[str, object] = {}
    for key, value in section.items():
        if isinstance(value, Mapping):
            kept[key] = _without_hidden(value, f"{above}{key}.", omitted)
        elif HIDDEN in repr(value):
            omitted.append(above + key)
        else:
            kept[key] = value
    return kept
