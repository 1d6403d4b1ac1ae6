"""Record a request in the audit log if it is a change, or if it is denied."""

import json
import re
import secrets
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from urllib.parse import parse_qs

from starlette.datastructures import Headers
from starlette.types import Message, Scope, Send

from appliance.api.http.body import read_body
from appliance.cluster import config_input
from appliance.cluster.redaction import HIDDEN, redacted, restored
from appliance.frozen import replace
from appliance.input import InputError
from appliance.status.audit import AuditRecord, Outcome
from appliance.status.config_changes import changes

Recorder = Callable[[AuditRecord], None]
"""Never blocks."""

_PUBLIC_FIELDS = frozenset(
    {
        "action", "at", "candidate", "database", "for", "from", "kind", "label", "leader", "member", "members", "name",
        "peer", "reason", "right", "role", "roles", "scheduled_at", "since", "source", "step", "tables", "target", "to",
        "until", "valid_for", "zone",
    }
)  # fmt: skip
"""The text of any other field is hidden, so that a new field cannot leak a secret."""
_SETTINGS = ("/config", "/api/v1/config")
_LIKE_A_SECRET = re.compile(r"pga\w*_[\w-]+|[\w=+-]{32,}", re.ASCII)
_NO_SECRET = re.compile(r"[a-z_-]+|\d{8}-\d{6}F_\d{8}-\d{6}[DI]", re.ASCII)
"""The name of a setting, which has no capital letters, or the label of a backup that builds on a full one."""
_TRUE = frozenset({"1", "on", "t", "true", "y", "yes"})
_TEXT_LIMIT = 200
_FIELDS_LIMIT = 40
_DETAILS_LIMIT_BYTES = 2000
_PROBLEM_LIMIT_BYTES = 64 << 10


class AuditedRequest:
    """Follows one request on the event loop."""

    def __init__(
        self, record: Recorder, scope: Scope, requester: str, *, identified: bool, ignored_token: bool
    ) -> None:
        """`ignored_token`: the client has sent a token that is not valid, which an open route does not mind."""
        self._record = record
        self._scope = scope
        self._ignored_token = ignored_token
        action = f"{scope['method'][:16]} {_text(scope['path'])}"
        self._entry = AuditRecord(requester, action, "started", identified=identified)
        self._changes = ""
        self._status = 0
        self._ended = False

    def begin_change(self, body: bytes, config: Mapping[str, object]) -> None:
        """Record an authorized change before it is carried out, so that a crash cannot hide it.

        `config` is the current cluster configuration.
        """
        query = parse_qs(self._scope["query_string"].decode("ascii", "replace"))
        details = dict(_fitting(_details(self._scope["path"], body)))
        if self._scope["path"] in _SETTINGS and (changed := _changed(self._scope["method"], body, config)) is not None:
            details["settings"] = _listed([_text(key) for key, _, _ in changed], ", ") or "none changed"
            self._changes = _listed([f"{_text(key)}: {_text(old)} -> {_text(new)}" for key, old, new in changed], "; ")
        if "reason" in query:
            details["reason"] = _text(query["reason"][-1])
        self._entry = replace(self._entry, details=details)
        # Patroni's routes have no dry run, and ignore the parameter.
        is_dry_run = self._scope["path"].startswith("/api/") and query.get("dry_run", [""])[-1].lower() in _TRUE
        if not is_dry_run:
            self._entry = replace(self._entry, id=secrets.token_hex(8))
            self._record(self._entry)

    def watching(self, send: Send) -> Send:
        async def sending(message: Message) -> None:
            if message["type"] == "http.response.start":
                self._status = message["status"]
                location = Headers(raw=message["headers"]).get("location", "")
                self._entry = replace(self._entry, operation=location.partition("/operations/")[2])
            else:
                self.end(message.get("body", b""))
            await send(message)

        return sending

    def end(self, body: bytes = b"") -> None:
        if self._ended:
            return
        self._ended = True
        status = self._status
        code = _reason_code(body) if status >= 400 else ""
        if self._changes and _outcome(status, code) == "accepted":
            # Only now is it known that each value is in a valid place, where a secret is recognized.
            self._entry = replace(self._entry, details={**self._entry.details, "changes": self._changes})
        if self._entry.id:
            self._record(replace(self._entry, outcome=_outcome(status, code), status=status, code=code))
        elif status in {401, 403} or self._ignored_token:
            self._record(replace(self._entry, outcome="denied", status=status, code=code or "access.denied"))


def _outcome(status: int, code: str) -> Outcome:
    if status in {401, 403}:
        return "denied"
    if status == 0 or (status >= 500 and code != "quorum.none"):
        return "unknown"
    return "accepted" if status < 400 else "refused"


def _reason_code(body: bytes) -> str:
    with suppress(ValueError, KeyError, TypeError):
        return str(json.loads(body[:_PROBLEM_LIMIT_BYTES])["code"])
    return ""


def _details(path: str, body: bytes) -> Iterator[tuple[str, str]]:
    try:
        document = read_body(body) if body else {}
    except InputError:
        return
    if not isinstance(document, Mapping):
        return
    if path in _SETTINGS:
        yield "settings", _listed([_text(key) for key in _keys(document)], ", ")
        return
    for name, value in list(document.items())[:_FIELDS_LIMIT]:
        if value not in ("", None, [], {}) and value is not False:
            is_public = name in _PUBLIC_FIELDS or isinstance(value, bool | int | float)
            written = value if isinstance(value, str) else json.dumps(value)
            yield _text(name), (_text(written) if is_public else HIDDEN)


def _changed(method: str, body: bytes, config: Mapping[str, object]) -> list[list[str]] | None:
    """Return the differences, without secrets: a PUT repeats every setting. Return None for a malformed request."""
    with suppress(InputError, ValueError, TypeError, AttributeError, LookupError, RecursionError):
        if isinstance(document := read_body(body), Mapping):
            given = restored(config_input.unwrapped(document), config)
            wanted = config_input.changed(config, given, whole=method == "PUT").document
            return changes(config, wanted, hide_secrets=True)
    return None


def _listed(items: list[str], separator: str) -> str:
    kept = items[:_FIELDS_LIMIT]
    while len(json.dumps(kept)) > _DETAILS_LIMIT_BYTES - 20:
        kept.pop()
    more = f" and {len(items) - len(kept)} more" if len(kept) < len(items) else ""
    return separator.join(kept) + more


def _fitting(details: Iterator[tuple[str, str]]) -> Iterator[tuple[str, str]]:
    left_bytes = _DETAILS_LIMIT_BYTES
    for name, value in details:
        if (size := len(json.dumps([name, value[:_TEXT_LIMIT]]))) <= left_bytes:
            left_bytes -= size
            yield name, value[:_DETAILS_LIMIT_BYTES]


def _keys(document: Mapping[str, object], above: str = "") -> Iterator[str]:
    for key, value in document.items():
        if isinstance(value, Mapping) and value and above.count(".") < 2:
            yield from _keys(value, f"{above}{key}.")
        else:
            yield f"{above}{key}"


def _text(text: str) -> str:
    """Also hide a secret that was pasted into the wrong place."""

    def hide(found: re.Match[str]) -> str:
        return found[0] if _NO_SECRET.fullmatch(found[0]) else HIDDEN

    return _LIKE_A_SECRET.sub(hide, redacted(text[: 4 * _TEXT_LIMIT]))[:_TEXT_LIMIT]
