"""Hide secrets from readers without scope `admin`.

The `hidden_*` functions hide by class: commands, connection strings, custom parameters and the options of pg_hba lines
are hidden whole, whatever they contain. The `redacted*` functions search other text for keywords such as `password=`.
"""

import re
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from appliance.cluster.records import Event
from appliance.frozen import replace

HIDDEN = "[HIDDEN]"
_WORD = r"(?:pass(?:word|wd|phrase)?|secrets?|token|credential|(?:access|secret|api)[_-]?key)"
_VALUE = r"""(?:(?<=")[^"\\\n]+|(?<=')[^'\n]+|[^\s"'\\,;}\]]+)"""
_SECRET = re.compile(
    rf"""({_WORD}["']?\s*[=:]\s*(?:\\?["'])?|{_WORD}\s+')(?!null|{re.escape(HIDDEN)}){_VALUE}""", re.IGNORECASE
)
_IN_URL = re.compile(r"(://[^:/@\s]+:)[^@\s]+(@)")
_SECRET_NAME = re.compile(rf"(?:{_WORD}|ssl_passphrase_command)$", re.IGNORECASE)

_CLASS = r"(?:\w*command|\w*conninfo|\w+(?:\.\w+)+)"
"""The names of parameters that are commands, connection strings or custom parameters."""
_PARAMETERS = re.compile(r"(?:^|\.)parameters\w*\.(.+)")
_SECRET_KEY = re.compile(
    r"(?:command|conninfo|pre_promote|before_stop|post_bootstrap|bootstrap\.restore|callbacks\.on_\w+|webhooks\.urls)$"
    r"|^postgresql\.environment\."
)
_IN_MESSAGES = tuple(
    re.compile(pattern, re.IGNORECASE | re.MULTILINE)
    for pattern in (
        r"(The failed archive command was: ).*",
        r"(Failed process was running: ).*",
        r"(invalid connection string syntax: ).*",
        rf'(parameter "{_CLASS}"(?::| changed to) ").*(?=")',
        r'(command ").*(?=")',
        r"(Connection matched .*?=).*",
        rf"^([# \t]*{_CLASS}[ \t]*=[ \t]*).*",
    )
)
"""The places where PostgreSQL's messages and configuration files quote such a value."""
_LOG_FIELDS = {"callback.ended": {"command", "said"}, "cluster.event": {"before", "after"}, "webhook.failed": {"url"}}
"""A script can print anything, and members that run 0.1.0 log the other fields whole."""


def is_secret(key: str) -> bool:
    """Return whether a setting is hidden whole. `key` is dotted, as in `postgresql.parameters.archive_command`."""
    parameter = _PARAMETERS.search(key)
    return (parameter is not None and "." in parameter[1]) or _SECRET_KEY.search(key.lower()) is not None


def hidden_setting(key: str, value: Any) -> Any:
    """Hide the secrets in a setting, keeping its structure. Pass an empty key for a whole document."""
    if isinstance(value, Mapping):
        return {name: hidden_setting(f"{key}.{name}" if key else str(name), below) for name, below in value.items()}
    if key.startswith("roles.") and key.endswith(".parameters") and isinstance(value, str):
        return HIDDEN  # an event has them as one text
    if key.startswith(("roles.", "databases.")) and ".parameters." not in key:  # the rest are names and keywords
        return value
    if is_secret(key):
        return value if value is None or value == "" else HIDDEN
    if isinstance(value, list | tuple):
        return [hidden_setting(key, item) for item in value]
    if isinstance(value, str) and "pg_hba" in key and "=" in value:
        return f"{value.partition('=')[0]}={HIDDEN}"
    return redacted_setting(key, value)


def hidden_parameter(name: str, value: str) -> str:
    shown: str = hidden_setting(f"parameters.{name}", value)
    return shown


def hidden_event(event: Event) -> Event:
    if not (event.before or event.after):
        return event
    return replace(event, before=hidden_setting("", event.before), after=hidden_setting("", event.after))


def hidden_message(text: str) -> str:
    """Hide the values that PostgreSQL quotes in a message, a log or a configuration file."""
    for pattern in _IN_MESSAGES:
        text = pattern.sub(rf"\1{HIDDEN}", text)
    return text


def hidden_log_fields(event: str, fields: Mapping[str, str]) -> Mapping[str, str]:
    return {name: HIDDEN if name in _LOG_FIELDS.get(event, ()) else text for name, text in fields.items()}


def hidden_values(document: Mapping[str, object], above: str = "") -> Iterator[str]:
    """Yield the texts of a document that `hidden_setting` does not show as they are."""
    for name, value in document.items():
        key = f"{above}{name}"
        if isinstance(value, Mapping):
            yield from hidden_values(value, f"{key}.")
        else:
            items = value if isinstance(value, list | tuple) else (value,)
            yield from (item for item in items if isinstance(item, str) and hidden_setting(key, item) != item)


def restored(given: Any, present: Any, key: str = "") -> Any:
    """Replace each placeholder that was written back unchanged with the present value that it stands for.

    Any other placeholder stays, and the Raft leader refuses it.
    """
    if isinstance(given, Mapping) and isinstance(present, Mapping):
        above = f"{key}." if key else ""
        known = {**{str(name).lower(): value for name, value in present.items()}, **present}  # clients may fold names
        return {name: restored(value, known.get(name), f"{above}{name}") for name, value in given.items()}
    if HIDDEN in repr(given) and given == hidden_setting(key, present):
        return present
    if isinstance(given, list) and isinstance(present, list):  # an edited list, such as pg_hba
        shown = [hidden_setting(key, item) for item in present]
        return [present[shown.index(item)] if shown.count(item) == 1 else item for item in given]
    return given


def redacted(text: str, secrets: Iterable[str] = ()) -> str:
    """Hide the given secrets and anything that looks like one."""
    for secret in sorted(secrets, key=len, reverse=True):
        text = text.replace(secret, HIDDEN)
    return _IN_URL.sub(rf"\1{HIDDEN}\2", _SECRET.sub(rf"\1{HIDDEN}", text))


def redacted_setting(name: str, value: Any) -> Any:
    """Redact a setting by keyword. Events store the result, so it must never change (docs/decisions/0013)."""
    if isinstance(value, Mapping):
        return {key: redacted_setting(str(key), below) for key, below in value.items()}
    if isinstance(value, list | tuple):
        return [redacted_setting(name, item) for item in value]
    if not isinstance(value, str):
        return value
    return HIDDEN if _SECRET_NAME.search(name) else redacted(value)


def is_redacted(document: Mapping[str, object]) -> bool:
    """Return whether the document has redacted values, which would overwrite the secrets if it were applied."""
    return HIDDEN in repr(document)
