"""Read booleans, numbers and units as people spell them, and parameter values as PostgreSQL reads them.

The functions for people return a value that they do not recognize unchanged, so that the setting's parser reports it.
"""

import re

from appliance.cluster.pg_syntax import TIME_UNITS_MS

_TRUTH = {"true": True, "on": True, "yes": True, "1": True, "false": False, "off": False, "no": False, "0": False}
_INTEGER = re.compile(r"[-+]?[0-9][0-9_]{0,30}")
_HEXADECIMAL = re.compile(r"[-+]?0[xX][0-9a-fA-F]{1,16}")
_OCTAL = re.compile(r"[-+]?0[0-7]{1,22}")
_DECIMAL = re.compile(r"[-+]?([0-9][0-9_]{0,30}(\.[0-9]*)?|\.[0-9]+)([eE][-+]?[0-9]{1,2})?")
_QUANTITY = re.compile(r"([0-9.]+) *([A-Za-z]+)")
_UNITS = {
    **{unit.lower(): unit for unit in (*TIME_UNITS_MS, "B")},
    **{unit[0].lower() + rest: unit for unit in ("kB", "MB", "GB", "TB") for rest in ("b", "ib")},
    "sec": "s",
}
_WORDS_MS = {
    name: length_ms
    for names, length_ms in (
        ("ms msec msecs millisecond milliseconds", 1),
        ("s sec secs second seconds", 1000),
        ("m min mins minute minutes", TIME_UNITS_MS["min"]),
        ("h hr hrs hour hours", TIME_UNITS_MS["h"]),
        ("d day days", TIME_UNITS_MS["d"]),
        ("w wk week weeks", 7 * TIME_UNITS_MS["d"]),
        ("y yr year years", 365 * TIME_UNITS_MS["d"]),
    )
    for name in names.split()
}
_TERM = r"([0-9]{1,15}(?:\.[0-9]+)?) ?([a-z]+)(?:,? and |, | )?"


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


def size(value: object) -> object:
    """Read a size, also with a unit of one letter, as in `100M`."""
    return quantity(re.sub(r"(?i)^([0-9.]+ ?[kmgt])$", r"\1B", value) if isinstance(value, str) else value)


def duration(value: object) -> object:
    """Spell `2 hours`, `1h30m`, `01:30:00` or `PT90M` with one of PostgreSQL's units. `1M` is ambiguous."""
    plain = quantity(value)
    if not isinstance(plain, str) or re.fullmatch(r"[0-9.]+(ms|s|min|h|d| ?M)", plain.strip()):
        return plain
    written = re.sub(r"^(an?|one) ", "1 ", " ".join(plain.lower().split()))
    written = re.sub(r"\b([0-9]+):([0-5][0-9]):([0-5][0-9](?:\.[0-9]+)?)$", r"\1h\2m\3s", written)
    written = re.sub(r"^p((?:[0-9]+[ywd])*)(?:t([0-9.hms]+))?$", r"\1\2", written)
    terms = re.findall(_TERM, written)
    if not terms or re.sub(_TERM, "", written) or any(unit not in _WORDS_MS for _, unit in terms):
        return value
    lengths_ms = [_WORDS_MS[unit] for _, unit in terms]
    if lengths_ms != sorted(set(lengths_ms), reverse=True) or re.search(r"y[a-z]* ?[0-9]+ ?m\b", written):
        return value  # in `1m 2d` and `1y6m`, the m is a month
    return duration_text(sum(float(count) * _WORDS_MS[unit] for count, unit in terms) / 1000)


def duration_text(seconds: float) -> str:
    """Write a duration in the largest unit that needs no fraction, to the millisecond."""
    total_ms = round(1000 * seconds)
    longest_first = reversed(TIME_UNITS_MS.items())
    return next((f"{total_ms // ms}{unit}" for unit, ms in longest_first if total_ms and not total_ms % ms), "0s")


def duration_readings(value: object) -> str:
    """Return both readings of an ambiguous duration, or an empty string."""
    written = value.strip() if isinstance(value, str) else ""
    if found := re.fullmatch(r"([0-9]{1,4}):([0-5][0-9])", written):
        return f"{found[1]}h{found[2]}min or {found[1]}min{found[2]}s"
    if found := re.fullmatch(r"([0-9]{1,4}) ?(M|mo|mons?|months?)", written):
        count = int(found[1])
        return f"{count}min or {30 * count}d" if found[2] == "M" else f"{30 * count}d or {31 * count}d"
    return ""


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
