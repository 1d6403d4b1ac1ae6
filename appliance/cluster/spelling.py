"""Read booleans, numbers and units as people spell them, and parameter values as PostgreSQL reads them.

The functions for people return a value that they do not recognize unchanged, so that the setting's parser reports it.
"""

import re

_TRUTH = {"true": True, "on": True, "yes": True, "1": True, "false": False, "off": False, "no": False, "0": False}
_INTEGER = re.compile(r"[-+]?[0-9][0-9_]{0,30}")
_HEXADECIMAL = re.compile(r"[-+]?0[xX][0-9a-fA-F]{1,16}")
_OCTAL = re.compile(r"[-+]?0[0-7]{1,22}")
_DECIMAL = re.compile(r"[-+]?([0-9][0-9_]{0,30}(\.[0-9]*)?|\.[0-9]+)([eE][-+]?[0-9]{1,2})?")
_QUANTITY = re.compile(r"([0-9.]+) *([A-Za-z]+)")
_UNITS = {
    **{unit.lower(): unit for unit in ("ms", "s", "min", "h", "d", "B", "kB", "MB", "GB", "TB")},
    "kib": "kB",
    "mib": "MB",
    "gib": "GB",
    "tib": "TB",
    "sec": "s",
}


def truth(value: object) -> object:
    return _TRUTH.get(str(value).strip().lower(), value) if isinstance(value, str | int) else value


def number(value: object) -> object:
    text = value.strip() if isinstance(value, str) else ""
    if _HEXADECIMAL.fullmatch(text):
        return int(text, 16)
    if _INTEGER.fullmatch(text):
        return int(text.replace("_", ""))
    return float(text.replace("_", "")) if _DECIMAL.fullmatch(text) else value


def quantity(value: object) -> object:
    """Spell the unit of `1gb` or `5 S` as PostgreSQL does, or read a bare number."""
    found = _QUANTITY.fullmatch(value.strip()) if isinstance(value, str) else None
    return found[1] + _UNITS[found[2].lower()] if found and found[2].lower() in _UNITS else number(value)


def word(value: object) -> object:
    return value.strip().lower() if isinstance(value, str) else value


def text(value: object) -> object:
    """Return a number as text. The reader makes numbers only of what prints as it was typed."""
    return str(value) if isinstance(value, int | float) and not isinstance(value, bool) else value


def pg_boolean(value: str) -> bool | None:
    """Any unambiguous prefix counts: https://www.postgresql.org/docs/current/config-setting.html"""
    meant = {found for name, found in _TRUTH.items() if name.startswith(value.lower())}
    return meant.pop() if len(meant) == 1 else None


def pg_integer(value: str) -> int | None:
    """Read an integer parameter without a unit. A leading zero means octal, and a fraction is rounded."""
    bare = value.strip()
    if _OCTAL.fullmatch(bare):
        return int(bare, 8)
    found = number(bare)
    return round(found) if isinstance(found, int | float) and "_" not in bare else None
