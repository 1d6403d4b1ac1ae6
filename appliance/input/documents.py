"""Parse JSON, TOML, YAML and option values into dictionaries, lists and single values. Parsers are imported late."""

import json
import math
import re
from collections import Counter
from collections.abc import Collection
from typing import Any

from appliance.input.limits import MAX_DEPTH, MAX_VALUES, TOO_DEEP, TOO_MANY, InputError
from appliance.input.scalars import plain_value, whole_characters
from appliance.input.text import decode, paste_error

_QUOTED = re.compile(r"""'([^']|'')*'|"([^"\\]|\\.)*\"""", re.DOTALL)
_STRUCTURED = re.compile(r"^([\[{]|- |[\w-]+:\s)|\n")
_LONG_KEY = re.compile(
    rf"""^[ \t\[]*+(?:(?:[\w-]++|"[^"\n]*+"|'[^'\n]*+')[ \t]*+\.[ \t]*+){{{MAX_DEPTH}}}""", re.MULTILINE
)


def read_json(raw: bytes) -> object:
    """Parse JSON. Duplicate keys, NaN and infinity are refused."""
    text = decode(raw)
    try:
        document = json.loads(text, object_pairs_hook=_unique, parse_constant=_finite, parse_float=_finite)
    except json.JSONDecodeError as error:
        raise InputError(f"invalid JSON at column {error.colno}: {error.msg}", error.lineno) from None
    except RecursionError:
        raise InputError(TOO_DEEP) from None
    except InputError:
        raise
    except ValueError:
        raise InputError("a number has too many digits; put it in quotes") from None
    _check(document)
    return document


def _unique(pairs: list[tuple[str, object]]) -> dict[str, object]:
    found = dict(pairs)
    if len(found) < len(pairs):
        [(key, _)] = Counter(key for key, _ in pairs).most_common(1)
        raise InputError(f"duplicate key {key!r:.80}; remove one")
    return found


def _finite(text: str) -> float:
    if not math.isfinite(number := float(text)):
        raise InputError("a number is infinite or NaN; write a finite number")
    return number


def _check(document: object) -> None:
    """Enforce the limits of depth and count, level by level."""
    level, count = [document], 1
    for _ in range(MAX_DEPTH + 1):
        below: list[object] = []
        for value in level:
            if isinstance(value, str):
                whole_characters(value)
            elif isinstance(value, dict):
                below += [*value, *value.values()]
            elif isinstance(value, list):
                below += value
        level, count = below, count + len(below)
        if count > MAX_VALUES:
            raise InputError(TOO_MANY)
        if not level:
            return
    raise InputError(TOO_DEEP)


def read_toml(raw: bytes) -> dict[str, Any]:
    import tomllib

    text = decode(raw)
    if _LONG_KEY.search(text):  # tomllib needs quadratic time and memory for the parts of a dotted key
        raise InputError(TOO_DEEP)
    try:
        document = tomllib.loads(text)
    except RecursionError:
        raise InputError(TOO_DEEP) from None
    except ValueError as error:
        raise paste_error(text) or InputError(f"invalid TOML: {error}") from None
    _check(document)
    return document


def read_yaml(raw: bytes, *, text_in: Collection[str] = ()) -> object:
    """Parse one YAML or JSON document; None if it is empty. Keys are always text, and values as in `plain_value`.

    In a section whose key is in `text_in`, `true` and `false` are text as well.
    """
    from appliance.input.yaml_tree import build

    return build(decode(raw), text_in)


def read_value(text: str, *, text_in: Collection[str] = ()) -> object:
    """Parse the value of a KEY=VALUE option for a setting that may be a list or a section."""
    bare = whole_characters(text).strip()
    return read_yaml(text.encode(), text_in=text_in) if _STRUCTURED.search(bare) else read_single(bare)


def read_single(text: str, *, booleans: bool = True) -> object:
    """Parse the value of a KEY=VALUE option as typed, unless it is null or wholly in quotes. So `[%p] ` is text."""
    if _QUOTED.fullmatch(whole_characters(text).strip()):
        return read_yaml(text.encode())
    return plain_value(text, booleans=booleans)
