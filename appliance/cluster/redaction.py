"""Texts and documents without what looks like a secret. By their words alone: one that nothing names is not found."""

import re
from collections.abc import Iterable, Mapping
from typing import Any

HIDDEN = "[HIDDEN]"
_WORD = r"(?:pass(?:word|wd|phrase)?|secrets?|token|credential|(?:access|secret|api)[_-]?key)"
_VALUE = r"""(?:(?<=")[^"\\\n]+|(?<=')[^'\n]+|[^\s"'\\,;}\]]+)"""
_SECRET = re.compile(
    rf"""({_WORD}["']?\s*[=:]\s*(?:\\?["'])?|{_WORD}\s+')(?!null|{re.escape(HIDDEN)}){_VALUE}""", re.IGNORECASE
)
_IN_URL = re.compile(r"(://[^:/@\s]+:)[^@\s]+(@)")
_SECRET_NAME = re.compile(rf"(?:{_WORD}|ssl_passphrase_command)$", re.IGNORECASE)


def redacted(text: str, secrets: Iterable[str] = ()) -> str:
    """Without these secrets, and without what looks like one."""
    for secret in sorted(secrets, key=len, reverse=True):
        text = text.replace(secret, HIDDEN)
    return _IN_URL.sub(rf"\1{HIDDEN}\2", _SECRET.sub(rf"\1{HIDDEN}", text))


def redacted_setting(name: str, value: Any) -> Any:
    """The value of a setting in the same shape, with all that is below it; a whole document has no name."""
    if isinstance(value, Mapping):
        return {key: redacted_setting(str(key), below) for key, below in value.items()}
    if isinstance(value, list | tuple):
        return [redacted_setting(name, item) for item in value]
    if not isinstance(value, str):
        return value
    return HIDDEN if _SECRET_NAME.search(name) else redacted(value)


def is_redacted(document: Mapping[str, object]) -> bool:
    """Written back, it would replace the secrets."""
    return HIDDEN in repr(document)
