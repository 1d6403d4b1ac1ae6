"""Decide the type of a value without quotes."""

import re

from appliance.input.limits import InputError

_NULLS = frozenset({"", "~", "null", "Null", "NULL"})
_INTEGER = re.compile(r"0|-?[1-9][0-9]{0,18}")
_DECIMAL = re.compile(r"-?[0-9]+\.[0-9]+")


def plain_value(text: str, *, booleans: bool = True) -> str | int | float | bool | None:
    """Return a number or a boolean only if it prints as it was typed.

    So `01234`, `1.10`, `12:30`, `NO` and dates stay text. A setting that expects a boolean or a number converts them.
    """
    if text in _NULLS:
        return None
    if booleans and text in {"true", "false"}:
        return text == "true"
    if _INTEGER.fullmatch(text):
        return int(text)
    if _DECIMAL.fullmatch(text) and repr(float(text)) == text:
        return float(text)
    return text


def whole_characters(text: str, line: int | None = None) -> str:
    """Join escaped surrogate pairs. Refuse a lone surrogate, which no file or terminal can take."""
    if text.isascii():
        return text
    try:
        return text.encode("utf-16", "surrogatepass").decode("utf-16")
    except UnicodeDecodeError:
        raise InputError("a value is not valid Unicode; write it in UTF-8", line) from None
