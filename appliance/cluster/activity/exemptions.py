"""Read and write the names of the databases, roles, sequences and subscriptions that have no findings.

The parts of a name are separated by dots, and are case-sensitive. A part with a dot or a double quote in it is written
in double quotes, as in SQL.
"""

import re

from appliance.cluster.config_parsers import ConfigError
from appliance.cluster.pg_syntax import quoted, unquoted

Name = tuple[str, ...]
_QUOTED = r'"(?:[^"]|"")+"'
_PART = rf'{_QUOTED}|[^."]+'
_NAME = re.compile(rf"(?:{_PART})(?:\.(?:{_PART}))*")
_LONGEST_PART = 63


def split_name(text: str) -> Name:
    """Return no parts if the text is not a name."""
    if not _NAME.fullmatch(text):
        return ()
    return tuple(unquoted(part) if part[0] == '"' else part for part in re.findall(_PART, text))


def join_name(parts: Name) -> str:
    return ".".join(quoted(part) if re.search(r'[."]', part) else part for part in parts)


def databases(key: str, value: object) -> tuple[str, ...]:
    return _single_names(key, _texts(key, value, "staging"), "DATABASE")


def roles(key: str, value: object) -> tuple[str, ...]:
    return _single_names(key, _texts(key, value, "reports"), "ROLE")


def _single_names(key: str, texts: list[str], form: str) -> tuple[str, ...]:
    """Such a name has one part, so its dots need no quotes."""
    names = [split_name(text) if re.fullmatch(_QUOTED, text) else (text,) for text in texts]
    return tuple(name for (name,) in _checked(key, texts, names, form))


def sequences(key: str, value: object) -> tuple[Name, ...]:
    texts = _texts(key, value, "shop.public.orders_id_seq")
    return _checked(key, texts, [split_name(text) for text in texts], "DATABASE.SCHEMA.SEQUENCE")


def subscriptions(key: str, value: object) -> tuple[Name, ...]:
    texts = _texts(key, value, "shop.prices")
    return _checked(key, texts, [split_name(text) for text in texts], "DATABASE.SUBSCRIPTION")


def _texts(key: str, value: object, example: str) -> list[str]:
    # A text with a comma is more likely a list without its brackets than one name.
    if isinstance(value, str) and "," not in value:
        return [value]
    if not isinstance(value, list | tuple) or not all(isinstance(each, str) for each in value):
        raise ConfigError(f'{key}: {value!r} is not a list of names; write for example ["{example}"]')
    return list(value)


def _checked(key: str, texts: list[str], names: list[Name], form: str) -> tuple[Name, ...]:
    for text, parts in zip(texts, names, strict=True):
        if len(parts) != len(form.split(".")) or not all(parts) or "\0" in text:
            raise ConfigError(f"{key}: {text!r} is not in the form {form}; put a part with a dot in double quotes")
        if any(len(part) > _LONGEST_PART for part in parts):
            raise ConfigError(f"{key}: {text!r} is too long; a name in PostgreSQL has at most {_LONGEST_PART} bytes")
    return tuple(dict.fromkeys(names))
